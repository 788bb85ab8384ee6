//! Files that are generated from the protos. `TWINKEEP_BLESS=1 cargo test -p twinkeep-gateway`
//! rewrites them.

#![expect(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]

use std::collections::BTreeMap;
use std::path::Path;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};
use twinkeep_gateway::alibaba::openapi::{ACTIONS, UNSUPPORTED};
use twinkeep_gateway::json::descriptor;
use twinkeep_gateway::openapi::{comment, document};
use twinkeep_proto::v1::method;

fn check(file: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(file);
    if std::env::var_os("TWINKEEP_BLESS").is_some() {
        std::fs::write(&path, generated).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        stored == generated,
        "{file} is outdated: run `TWINKEEP_BLESS=1 cargo test -p twinkeep-gateway`"
    );
}

fn methods() -> impl Iterator<Item = MethodDescriptor> {
    method::ALL.iter().map(|method| descriptor(*method))
}

/// Returns an enum option of a method without its prefix.
fn option(method: &MethodDescriptor, name: &str) -> String {
    let extension =
        method.parent_pool().get_extension_by_name(&format!("twinkeep.v1.{name}")).unwrap();
    let number = method.options().get_extension(&extension).as_enum_number().unwrap();
    let value = extension.kind().as_enum().unwrap().get_value(number).unwrap();
    value.name().split_once('_').unwrap().1.to_owned()
}

/// Returns the group of the service config that a method belongs to, if gRPC may retry it.
///
/// Generic clients may not send an idempotency token. A change is therefore retried only if it
/// takes access away, or is listed here.
fn retry_group(method: &MethodDescriptor) -> Option<&'static str> {
    let has = |field: &str| method.output().get_field_by_name(field).is_some();
    // A repeated change of a tag, an alias or a secret's value could undo a later one.
    let is_edit = has("pending_node_ids")
        && matches!(method.parent_service().name(), "KeyService" | "SecretService");
    let revokes = has("effective_everywhere") && !is_edit;
    match (method.parent_service().name(), method.name(), &*option(method, "retry")) {
        (_, "CreateKey" | "RotateKey", _) | ("DataKeyService", ..) => Some("slow"),
        (_, "UpdateKeyDescription" | "CreateInstance", _) => Some("change"),
        (_, _, "WITH_TOKEN") if revokes => Some("revocation"),
        // Reads of the other services describe the responding node.
        ("KeyService" | "InstanceService", _, "READ") => Some("read"),
        _ => None,
    }
}

#[test]
fn grpc_service_config_is_current() {
    let policy = |attempts, (first, longest, factor), timeout: Option<&str>, codes: &[&str]| {
        let mut policy = json!({
            "maxAttempts": attempts, "initialBackoff": first, "maxBackoff": longest,
            "backoffMultiplier": factor,
            "retryableStatusCodes": codes,
        });
        timeout.into_iter().for_each(|timeout| policy["perAttemptRecvTimeout"] = timeout.into());
        policy
    };
    let (quick, patient, crypto) =
        (("0.02s", "0.2s", 2), ("0.1s", "1s", 3), "twinkeep.v1.CryptoService");
    let mut configs = vec![
        json!({
            "name": [{ "service": crypto }],
            "waitForReady": true,
            "retryPolicy":
                policy(5, quick, Some("0.5s"), &["UNAVAILABLE", "ABORTED", "RESOURCE_EXHAUSTED"]),
        }),
        json!({ "name": [{ "service": crypto, "method": "CryptoStream" }], "waitForReady": true }),
    ];
    for (group, attempts, backoff, timeout) in [
        ("slow", 5, patient, None),
        ("change", 5, patient, Some("2s")),
        ("revocation", 5, patient, Some("6s")),
        ("read", 4, quick, Some("0.5s")),
    ] {
        let members = methods().filter(|method| retry_group(method) == Some(group));
        let names: Vec<_> = members
            .map(|method| {
                json!({
                    "service": method.parent_service().full_name(), "method": method.name(),
                })
            })
            .collect();
        configs.push(json!({
            "name": names,
            "waitForReady": true,
            "retryPolicy": policy(attempts, backoff, timeout, &["UNAVAILABLE"]),
        }));
    }
    let config = json!({
        "loadBalancingConfig": [{ "round_robin": {} }],
        "healthCheckConfig": { "serviceName": crypto },
        "retryThrottling": { "maxTokens": 1000, "tokenRatio": 0.1 },
        "methodConfig": configs,
    });
    check("deploy/clients/grpc-service-config.json", &format!("{config:#}\n"));
}

/// Fields that mean the same in every message. The reference explains them once.
const COMMON: [&str; 7] = [
    "min_state_index",
    "state_index",
    "state_age_ms",
    "durability",
    "idempotency_token",
    "effective_everywhere",
    "pending_in",
];

/// Writes the fields of a message as a list, and collects the types that they use.
fn fields(message: &MessageDescriptor, types: &mut BTreeMap<String, Kind>) -> String {
    let (common, own): (Vec<_>, Vec<_>) =
        message.fields().partition(|field| COMMON.contains(&field.name()));
    let mut line = |field: &FieldDescriptor| {
        let kind = field.kind();
        let name = kind
            .as_message()
            .map(|found| found.name())
            .or(kind.as_enum().map(|found| found.name()));
        let shown = name.map_or_else(
            || format!("{kind:?}"),
            |name| format!("[{name}](types.md#{})", name.to_lowercase()),
        );
        types.extend(name.map(|name| (name.to_owned(), kind.clone())));
        let list = if field.is_list() { "list of " } else { "" };
        format!(
            "- `{}` ({list}{shown}): {}\n",
            field.name(),
            comment(&field.parent_file(), field.path())
        )
    };
    let mut text: String = own.iter().map(&mut line).collect();
    if !common.is_empty() {
        text += &format!(
            "- {}\n",
            common.iter().map(|field| format!("`{}`", field.name())).collect::<Vec<_>>().join(", ")
        );
    }
    text
}

/// Returns the start of a page in `docs/reference/api`.
fn page_header(title: &str, summary: &str) -> String {
    format!(
        "# {title}\n\n<!-- Generated by `TWINKEEP_BLESS=1 cargo test -p twinkeep-gateway`. \
         -->\n\n{summary}\n\nFields without a description are [common to all \
         calls](../api.md#common-fields).\n"
    )
}

/// Returns the section of one RPC, and collects the types that it uses.
fn method_section(method: &MethodDescriptor, types: &mut BTreeMap<String, Kind>) -> String {
    let mut text = format!(
        "\n## {}\n\n{}\n\nPermission: `{}`.",
        method.name(),
        comment(&method.parent_file(), method.path()),
        option(method, "permission")
    );
    text += if method.is_server_streaming() { " Streaming; gRPC only.\n" } else { "\n" };
    if !method.is_client_streaming() {
        text += &format!(
            "\nRequest:\n{}\nResponse:\n{}",
            fields(&method.input(), types),
            fields(&method.output(), types)
        );
    }
    text
}

#[test]
fn api_reference_is_current() {
    let mut index = include_str!("api-introduction.md").to_owned();
    let mut types = BTreeMap::new();
    let documented: Vec<_> = methods().filter(|method| !method.name().ends_with("Batch")).collect();
    for members in documented.chunk_by(|a, b| a.parent_service() == b.parent_service()) {
        let service = members[0].parent_service();
        let name = service.name();
        let mut page = page_header(name, &comment(&service.parent_file(), service.path()));
        page.extend(members.iter().map(|method| method_section(method, &mut types)));
        check(&format!("docs/reference/api/{name}.md"), &page);
        let rpcs: Vec<_> = members.iter().map(MethodDescriptor::name).collect();
        index += &format!("| [{name}](api/{name}.md) | {} |\n", rpcs.join(", "));
    }
    check("docs/reference/api.md", &index);
    check("docs/reference/api/types.md", &types_page(types));
}

/// Returns the page that describes `types`, the types that they use, and those of common fields.
fn types_page(mut types: BTreeMap<String, Kind>) -> String {
    let pool = descriptor(method::ENCRYPT).parent_pool().clone();
    types.extend(["ErrorReason", "Durability"].map(|name| {
        (
            name.to_owned(),
            Kind::Enum(pool.get_enum_by_name(&format!("twinkeep.v1.{name}")).unwrap()),
        )
    }));
    types.insert(
        "PendingZone".to_owned(),
        Kind::Message(pool.get_message_by_name("twinkeep.v1.PendingZone").unwrap()),
    );
    let mut sections = BTreeMap::new();
    while let Some((name, kind)) = types.pop_first() {
        sections.entry(name).or_insert_with(|| match kind {
            Kind::Message(message) => format!(
                "{}\n\n{}",
                comment(&message.parent_file(), message.path()),
                fields(&message, &mut types)
            ),
            Kind::Enum(set) => {
                let values = set.values().skip(1).map(|value| {
                    format!("- `{}`: {}\n", value.name(), comment(&set.parent_file(), value.path()))
                });
                format!(
                    "{}\n\n{}",
                    comment(&set.parent_file(), set.path()),
                    values.collect::<String>()
                )
            }
            _ => unreachable!("only named types are collected"),
        });
    }
    let mut text = page_header("Types", "The messages and enums in requests and responses.");
    text.extend(
        sections.iter().map(|(name, section)| format!("\n## {name}\n\n{}\n", section.trim_end())),
    );
    text
}

#[test]
fn openapi_file_is_current_and_marks_required_fields() {
    let document = document();
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["EncryptRequest"]["required"], json!(["keyId", "plaintext"]));
    assert_eq!(schemas["DecryptRequest"]["required"], json!(["ciphertext"]));
    assert_eq!(schemas["GetSecretValueRequest"]["required"], json!(["name"]));
    assert!(schemas["ListKeysRequest"]["required"].is_null());
    for (name, schema) in schemas.as_object().unwrap() {
        for field in schema["required"].as_array().into_iter().flatten() {
            assert!(schema["properties"][field.as_str().unwrap()].is_object(), "{name}.{field}");
        }
    }
    let text = serde_json::to_string_pretty(&document).unwrap() + "\n";
    check("deploy/clients/openapi.json", &text);
}

#[test]
fn openapi_document_has_every_unary_rpc_and_no_dangling_reference() {
    fn walk(root: &Value, value: &Value) {
        if let Some(target) = value.get("$ref").and_then(Value::as_str) {
            assert!(root.pointer(&target[1..]).is_some_and(Value::is_object), "{target}");
        }
        let children = value.as_object().into_iter().flat_map(|object| object.values());
        children.chain(value.as_array().into_iter().flatten()).for_each(|child| walk(root, child));
    }
    let document = document();
    walk(&document, &document);
    for method in method::ALL {
        let is_unary = !method.client_streaming && !method.server_streaming;
        assert_eq!(
            document["paths"][format!("/v1/{}", method.name)]["post"].is_object(),
            is_unary,
            "{}",
            method.name
        );
    }
    assert_eq!(
        document["components"]["schemas"]["EncryptRequest"]["properties"]["plaintext"]["format"],
        "byte"
    );
}

#[test]
fn table_of_vault_paths_is_current() {
    use twinkeep_gateway::vault::{SECTIONS, Verb};
    let mut page = String::from(
        "# Vault API paths\n\n<!-- Generated by `TWINKEEP_BLESS=1 cargo test -p \
         twinkeep-gateway`. -->\n\nPaths follow `/v1/`. `transit`, `secret` (KV version 2) and \
         `kv` (version 1) stand for any mount of their engine. `:x` is one segment, `:x?` an \
         optional one, and `*x`\nseveral. Some values of the listed parameters are refused; see \
         the [differences](vault.md#differences-from-vault). Other\nparameters are ignored with a \
         warning, as in Vault. A refused path returns 400, and an unknown one \
         404.\n\n`sys/health`, `sys/seal-status`, `sys/leader` and `sys/init` can be read without \
         a token.\n",
    );
    for section in &SECTIONS {
        let prefix = section.prefix;
        page += &format!(
            "\n## {prefix}\n\n| method | path | parameters | [RPCs](api.md) that it may call \
             |\n|---|---|---|---|\n"
        );
        for route in section.routes {
            let method = match route.verb {
                Verb::Read => "GET",
                Verb::List => "LIST",
                Verb::Write => "POST, PUT",
                Verb::Patch => "PATCH",
                Verb::Delete => "DELETE",
            };
            let (params, rpcs) = (route.params.replace(' ', ", "), route.rpcs.join(", "));
            page += &format!("| {method} | `{prefix}/{}` | {params} | {rpcs} |\n", route.path);
        }
        if !section.refused.is_empty() {
            page += "\n| refused path | reason or alternative |\n|---|---|\n";
        }
        for refused in section.refused {
            page += &format!("| `{prefix}/{}` | {} |\n", refused.path, refused.reason);
        }
    }
    check("docs/reference/vault-paths.md", &page);
}

#[test]
fn table_of_aws_actions_is_current() {
    use twinkeep_gateway::aws::{ACTIONS, REFUSED};
    let mut page = format!(
        "# AWS KMS actions\n\n<!-- Generated by `TWINKEEP_BLESS=1 cargo test -p \
         twinkeep-gateway`. -->\n\nTwinkeep supports {} actions of AWS KMS, and [three of \
         STS](../guides/aws-roles.md). An action needs the permission of each RPC that it\ncalls. \
         Other parameters are refused. See also the [differences from \
         AWS](aws.md#differences-from-aws).\n\n## Supported\n\n| action | parameters | \
         [RPCs](api.md) that it may call |\n|---|---|---|\n",
        ACTIONS.len(),
    );
    for action in ACTIONS {
        assert!(action.rpcs.iter().all(|rpc| method::ALL.iter().any(|known| known.name == *rpc)));
        let (params, rpcs) = (action.params.replace(' ', ", "), action.rpcs.join(", "));
        page += &format!("| `{}` | {params} | {rpcs} |\n", action.name);
    }
    page += "\n## Refused\n\nThese fail with `UnsupportedOperationException`.\n\n| actions | \
             reason |\n|---|---|\n";
    page.extend(REFUSED.map(|(names, why)| format!("| {} | {why} |\n", names.replace(' ', ", "))));
    check("docs/reference/aws-actions.md", &page);
}

#[test]
fn table_of_alibaba_actions_is_current() {
    let mut page = format!(
        "# Alibaba OpenAPI actions\n\n<!-- Generated by `TWINKEEP_BLESS=1 cargo test -p \
         twinkeep-gateway`. -->\n\nTwinkeep supports {} of the {} actions of \
         `alibabacloud-kms20160120` 3.3.1. Other actions and parameters fail \
         with\n`UnsupportedOperation`. See also the \
         [differences](../guides/alibaba.md#differences-from-alibaba-cloud).\n\n## Supported\n\n| \
         action | parameters | [RPCs](api.md) that it may call |\n|---|---|---|\n",
        ACTIONS.len(),
        ACTIONS.len() + UNSUPPORTED.len()
    );
    for action in ACTIONS {
        assert!(action.rpcs.iter().all(|rpc| method::ALL.iter().any(|known| known.name == *rpc)));
        let (params, rpcs) = (action.params.replace(' ', ", "), action.rpcs.join(", "));
        page += &format!("| `{}` | {params} | {rpcs} |\n", action.name);
    }
    page += "\n## Not supported\n\n| action | reason |\n|---|---|\n";
    page.extend(UNSUPPORTED.iter().map(|(name, why)| format!("| `{name}` | {why} |\n")));
    check("docs/reference/alibaba-actions.md", &page);
}
