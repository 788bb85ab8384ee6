//! The table of methods with their permissions.

use std::fmt::Write as _;

use protox::prost_reflect::{DescriptorPool, MethodDescriptor, Value};

use crate::PUBLIC;

const HEAD: &str = r#"use super::Permission;

/// One call of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Method {
    /// Its place in [`ALL`]. Nothing stored or sent: it may change with every version.
    pub index: usize,
    /// The path of its requests: `/twinkeep.v1.KeyService/CreateKey`.
    pub path: &'static str,
    /// The service, without its package: `KeyService`.
    pub service: &'static str,
    /// The call: `CreateKey`.
    pub name: &'static str,
    /// What a caller must be allowed to do.
    pub permission: Permission,
    /// Whether the request is a stream.
    pub client_streaming: bool,
    /// Whether the answer is a stream.
    pub server_streaming: bool,
    /// Whether the response has a field marked `secret`.
    pub returns_secret: bool,
    /// Whether its `retry` option is that of a change. Batches and streams have no such option.
    pub is_write: bool,
    /// Whether it is served while the node's disk may be an old copy.
    pub allows_unconfirmed_disk: bool,
    /// How approval rules treat it.
    pub approval: ApprovalMode,
    /// The `twinkeep` command that makes it. A batch has none of its own.
    pub cli: Option<&'static str>,
    /// Whether it only reads metadata.
    pub is_routine: bool,
}

/// How approval rules treat a call. The options in the proto files give the reasons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApprovalMode {
    /// It is a read, or has `approval_exempt`.
    Exempt,
    /// It has `approval_exempt_if`.
    ExemptIf,
    /// It has `approval_narrow`.
    Narrow,
    /// It is any other write.
    Gated,
}
"#;

/// Returns the methods of all services of a package.
pub(crate) fn all(pool: &DescriptorPool, package: &str) -> Vec<MethodDescriptor> {
    let of_package = pool.services().filter(|service| service.package_name() == package);
    of_package.flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
}

/// Writes the table, or says which method lacks an option.
pub(crate) fn source(pool: &DescriptorPool, package: &str) -> Result<String, String> {
    let methods = all(pool, package);
    let with_secrets = crate::redaction::messages(pool, package);
    let mut out = HEAD.to_owned();
    let mut all = String::new();
    for (index, method) in methods.iter().enumerate() {
        let (constant, service) =
            (constant(method.name()), method.parent_service().name().to_owned());
        let (name, permission) = (method.name(), declared(method, "permission")?);
        let path = format!("/{package}.{service}/{name}");
        let (asking, answering) = (method.is_client_streaming(), method.is_server_streaming());
        let returns_secret = with_secrets.contains(&method.output());
        let (options, retry) = (method.options(), declared(method, "retry"));
        let is_write = retry.as_ref().is_ok_and(|retry| retry != "Read" && retry != "Crypto");
        let approval = if is_write { approval_mode(method) } else { "Exempt" };
        let allows_unconfirmed_disk = crate::flag(&options, "allows_unconfirmed_disk");
        let cli = cli(method)?;
        let is_routine = crate::option(&options, "routine")
            .map_or(retry.as_deref() == Ok("Read"), |value| value == Value::Bool(true));
        write!(
            out,
            "\n/// `{service}.{name}`.
pub const {constant}: Method = Method {{
    index: {index},
    path: \"{path}\",
    service: \"{service}\",
    name: \"{name}\",
    permission: Permission::{permission},
    client_streaming: {asking},
    server_streaming: {answering},
    returns_secret: {returns_secret},
    is_write: {is_write},
    allows_unconfirmed_disk: {allows_unconfirmed_disk},
    approval: ApprovalMode::{approval},
    cli: {cli:?},
    is_routine: {is_routine},
}};
"
        )
        .expect("a string grows");
        writeln!(all, "    {constant},").expect("a string grows");
    }
    write!(out, "\n/// All calls of the package.\npub const ALL: &[Method] = &[\n{all}];\n")
        .expect("a string grows");
    Ok(out)
}

/// Returns a write's `ApprovalMode`. An option counts only if it gives a reason.
fn approval_mode(method: &MethodDescriptor) -> &'static str {
    let modes = [
        ("approval_narrow", "Narrow"),
        ("approval_exempt_if", "ExemptIf"),
        ("approval_exempt", "Exempt"),
    ];
    modes.into_iter().find(|(name, _)| has_reason(method, name)).map_or("Gated", |(_, mode)| mode)
}

fn cli(method: &MethodDescriptor) -> Result<Option<String>, String> {
    let command = crate::text(&method.options(), "cli");
    if command.is_none() && !has_reason(method, "cli_exempt") && !method.name().ends_with("Batch") {
        return Err(format!("{} declares no `option (cli)`", method.full_name()));
    }
    Ok(command)
}

fn has_reason(method: &MethodDescriptor, name: &str) -> bool {
    crate::text(&method.options(), name).is_some_and(|reason| !reason.is_empty())
}

/// Returns the value of a method's enum option as a Rust variant: `CreateKey` for
/// `PERMISSION_CREATE_KEY`.
pub(crate) fn declared(method: &MethodDescriptor, name: &str) -> Result<String, String> {
    let Some(Value::EnumNumber(number @ 1..)) = crate::option(&method.options(), name) else {
        return Err(format!("{} declares no `option ({name})`", method.full_name()));
    };
    let extension = method.parent_pool().get_extension_by_name(&format!("{PUBLIC}.{name}"));
    let (set, value) = extension
        .and_then(|extension| extension.kind().as_enum().cloned())
        .and_then(|set| Some((set.clone(), set.get_value(number)?)))
        .ok_or_else(|| format!("{}: unknown {name}", method.full_name()))?;
    let bare = value.name().trim_start_matches(&format!("{}_", constant(set.name())));
    Ok(bare.split('_').map(capitalised).collect())
}

fn capitalised(word: &str) -> String {
    let (first, rest) = word.split_at(1);
    first.to_owned() + &rest.to_lowercase()
}

/// `KeyService.CreateKey` is `CREATE_KEY`: the names of calls are unique in the package.
pub(crate) fn constant(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(letter.to_ascii_uppercase());
    }
    out
}
