//! Lists the actions of every front end, from sources that a new action has to change.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use twinkeep_gateway::json::descriptor;
use twinkeep_proto::v1::method::{self, Method};

macro_rules! source {
    ($path:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../", $path))
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Api {
    Grpc,
    Json,
    Aws,
    Vault,
    Alibaba,
    Instance,
}

pub(super) struct Action {
    pub(super) api: Api,
    /// For Vault, the method and the path's pattern.
    pub(super) name: String,
    /// The main RPC behind the action.
    pub(super) rpc: Method,
    pub(super) schema: Schema,
}

pub(super) enum Schema {
    /// The request and the response.
    Messages(MessageDescriptor, MessageDescriptor),
    Parameters(Vec<&'static str>),
}

pub(super) static ACTIONS: LazyLock<Vec<Action>> = LazyLock::new(|| {
    let native = |api, rpc: &Method| {
        let schema = Schema::Messages(descriptor(*rpc).input(), descriptor(*rpc).output());
        Action { api, name: rpc.name.to_owned(), rpc: *rpc, schema }
    };
    let mut all: Vec<_> = method::ALL.iter().map(|rpc| native(Api::Grpc, rpc)).collect();
    all.extend(
        method::ALL.iter().filter(|rpc| !rpc.server_streaming).map(|rpc| native(Api::Json, rpc)),
    );
    all.extend(documented(Api::Aws, source!("docs/reference/aws-actions.md")));
    all.extend(documented(Api::Vault, source!("docs/reference/vault-paths.md")));
    all.extend(documented(Api::Alibaba, source!("docs/reference/alibaba-actions.md")));
    all.extend(instance_api());
    all
});

fn rpc(name: &str) -> Method {
    *method::ALL.iter().find(|rpc| rpc.name == name).unwrap_or_else(|| panic!("no RPC `{name}`"))
}

/// Reads a reference page that is generated from the gateway's table.
fn documented(api: Api, page: &'static str) -> impl Iterator<Item = Action> {
    let first = |list: &'static str| list.split(", ").next().unwrap();
    page.lines().filter(|line| line.contains("| `")).filter_map(move |line| {
        let cells: Vec<_> = line.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        let (name, mut names, parameters, rpcs) = match cells[..] {
            [_, name, parameters, rpcs, _] => (name.to_owned(), Vec::new(), parameters, rpcs),
            [_, methods, path, parameters, rpcs, _] => {
                let arguments = path.split('/').filter(|part| part.starts_with([':', '*']));
                (
                    format!("{} {path}", first(methods)),
                    arguments.chain(["namespace"]).collect(),
                    parameters,
                    rpcs,
                )
            }
            _ => return None,
        };
        names.extend(parameters.split_terminator(", "));
        Some(Action { api, name, rpc: rpc(first(rpcs)), schema: Schema::Parameters(names) })
    })
}

/// Reads the match arms that dispatch the instance API. `_` stands for both forms of a call.
fn instance_api() -> Vec<Action> {
    let (messages, mut actions) = (instance_messages(), Vec::new());
    let lines = source!("crates/frontends/gateway/src/alibaba/instance/calls/mod.rs").lines();
    let arms = lines.filter(|line| line.contains(") => "));
    for (plain, rest) in arms.filter_map(|arm| arm.trim().strip_prefix("(\"")?.split_once("\", ")) {
        let advance = rest.starts_with('_').then(|| format!("Advance{plain}"));
        for name in advance.into_iter().chain([plain.to_owned()]) {
            let message = |suffix| {
                let names = [&name, name.trim_end_matches("WithoutPlaintext"), plain];
                names
                    .iter()
                    .find_map(|name| messages.get_message_by_name(&format!("{name}{suffix}")))
                    .unwrap()
            };
            let schema = Schema::Messages(message("Request"), message("Response"));
            actions.push(Action { api: Api::Instance, name, rpc: rpc(plain), schema });
        }
    }
    actions
}

/// Builds descriptors from the lines of the proto file, such as `bytes aad = 4;`.
fn instance_messages() -> DescriptorPool {
    let field = |line: &str| {
        let (declaration, number) = line.strip_suffix(';')?.split_once(" = ")?;
        let mut words = declaration.rsplit(' ');
        let (name, kind) = (words.next()?, words.next()?.to_uppercase());
        Some(FieldDescriptorProto {
            name: Some(name.to_owned()),
            number: number.parse().ok(),
            r#type: Type::from_str_name(&format!("TYPE_{kind}")).map(Into::into),
            ..Default::default()
        })
    };
    let proto = source!("crates/frontends/gateway/proto/alibaba_instance.proto");
    let message_type = proto.split("\nmessage ").skip(1).map(|text| DescriptorProto {
        name: text.split(' ').next().map(str::to_owned),
        field: text.lines().filter_map(field).collect(),
        ..Default::default()
    });
    let file = FileDescriptorProto { message_type: message_type.collect(), ..Default::default() };
    DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file: vec![file] }).unwrap()
}
