//! The table of methods with their permissions.

use std::fmt::Write as _;

use protox::prost_reflect::{DescriptorPool, MethodDescriptor, Value};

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

/// Writes the table, or says which method declares no permission.
pub(crate) fn source(pool: &DescriptorPool, package: &str) -> Result<String, String> {
    let of_package = pool.services().filter(|service| service.package_name() == package);
    let methods: Vec<_> =
        of_package.flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    let with_secrets = crate::redaction::messages(pool, package)?;
    let unconfirmed_disk = crate::option(pool, "allows_unconfirmed_disk")?;
    let mut out = HEAD.to_owned();
    let mut all = String::new();
    for (index, method) in methods.iter().enumerate() {
        let (constant, service) =
            (constant(method.name()), method.parent_service().name().to_owned());
        let (name, permission) = (method.name(), declared(pool, method, "permission")?);
        let path = format!("/{package}.{service}/{name}");
        let (asking, answering) = (method.is_client_streaming(), method.is_server_streaming());
        let returns_secret = with_secrets.contains(&method.output());
        let is_write =
            declared(pool, method, "retry").is_ok_and(|retry| retry != "Read" && retry != "Crypto");
        let approval = if is_write { approval_mode(pool, method)? } else { "Exempt" };
        let allows_unconfirmed_disk =
            method.options().get_extension(&unconfirmed_disk).as_bool() == Some(true);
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
fn approval_mode(pool: &DescriptorPool, method: &MethodDescriptor) -> Result<&'static str, String> {
    let options = method.options();
    for (name, mode) in [
        ("approval_narrow", "Narrow"),
        ("approval_exempt_if", "ExemptIf"),
        ("approval_exempt", "Exempt"),
    ] {
        let reason = options.get_extension(&crate::option(pool, name)?);
        if reason.as_str().is_some_and(|reason| !reason.is_empty()) {
            return Ok(mode);
        }
    }
    Ok("Gated")
}

/// Returns the value of a method's enum option as a Rust variant: `CreateKey` for
/// `PERMISSION_CREATE_KEY`.
pub(crate) fn declared(
    pool: &DescriptorPool,
    method: &MethodDescriptor,
    name: &str,
) -> Result<String, String> {
    let option = crate::option(pool, name)?;
    let options = method.options();
    let number = match options.get_extension(&option).as_ref() {
        Value::EnumNumber(number) if *number != 0 => *number,
        _ => return Err(format!("{} declares no `option ({name})`", method.full_name())),
    };
    let kind = option.kind();
    let (set, value) = kind
        .as_enum()
        .and_then(|set| Some((set, set.get_value(number)?)))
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
