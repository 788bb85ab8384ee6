//! Policies in JSON, in the style of Alibaba Cloud RAM and AWS IAM.
//!
//! Parsing is strict. An element that is unknown, repeated or empty is an error, because ignoring
//! it could widen access.

mod json;
mod render;
mod templates;

use std::net::IpAddr;

use serde::Deserialize;
use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;
use twinkeep_core::mount::{MountEngine, MountPath};
use twinkeep_core::name::CallerName;
use twinkeep_core::network::Cidr;
use twinkeep_core::policy::{
    Capability, Class, Condition, Effect, Glob, Policy, ResourceKind, ResourcePattern, Statement,
    Test, Values, VaultAcl, touches,
};
use twinkeep_core::tag::TagKey;
use twinkeep_files::input::decode_str;
use twinkeep_files::text::plain;

pub(super) use self::json::{List, Pairs};
pub use self::render::{render, render_statement};
pub use self::templates::{TEMPLATES, template};

/// Most bytes of a document.
pub const BYTES_MAX: usize = 32 << 10;
/// Most statements of a policy.
pub const STATEMENTS_MAX: usize = 100;
/// Most principals, actions, resources and condition values of a policy, together.
pub const VALUES_MAX: usize = 1000;
/// Most callers that a key's or secret's policy allows. Setting it rewrites the binding of each.
const GRANTEES_MAX: usize = 64;
/// Most bytes of one such value.
pub(super) const VALUE_BYTES_MAX: usize = 300;

const TAG: &str = "kms:tag/";
pub(super) const CONTEXT: &str = "kms:EncryptionContext:";
pub(super) const CONTEXT_KEYS: &str = "kms:EncryptionContextKeys";
const SOURCE: &str = "acs:SourceIp";
const DESTINATION: &str = "kms:DestinationInstance";
/// Starts the operator `Vault:ENGINE:MOUNT`, whose keys are paths and whose values are
/// capabilities.
const VAULT: &str = "Vault:";
/// With only its version changed, an IAM policy would allow more than it does in AWS.
const IAM_POLICY: &str = "Version: this is an AWS IAM policy, which must be translated. Actions \
                          here are Twinkeep's RPCs, so `kms:*` and `kms:Get*` also read secrets, \
                          and a Deny can cover less than in AWS. Name each RPC, use the Resource \
                          `key/*` instead of `*`, and then set Version to \"1\"";

/// The kind of resource that a policy is attached to, which limits its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A caller, in an instance or in [`InstanceId::CLUSTER`].
    Caller(InstanceId),
    /// A key.
    Key,
    /// A secret.
    Secret,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "PascalCase",
    expecting = "an object with Version and Statement"
)]
struct Document {
    version: Option<String>,
    statement: Vec<Written>,
}

#[derive(Default, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "PascalCase",
    expecting = "a statement with Effect and Action"
)]
struct Written {
    #[serde(default)]
    sid: String,
    effect: String,
    #[serde(default)]
    principal: List,
    action: List,
    #[serde(default)]
    resource: List,
    #[serde(default)]
    condition: Pairs<Pairs<List>>,
}

/// Parses a document.
///
/// # Errors
/// The place and kind of the first mistake, safe to print.
pub fn parse(text: &str, kind: Kind) -> Result<Policy, String> {
    let read = || {
        if text.len() > BYTES_MAX {
            return Err(format!(
                "it has {} bytes, and the limit is {BYTES_MAX}; shorten it, or move statements to \
                 a caller's policy with another name",
                text.len()
            ));
        }
        let mut json = serde_json::Deserializer::from_str(decode_str(text));
        let document: Document =
            serde_path_to_error::deserialize(&mut json).map_err(|error| error.to_string())?;
        json.end().map_err(|error| error.to_string())?;
        match (document.version.as_deref(), kind) {
            (None | Some("1"), _) => policy(document.statement, kind),
            (Some("2012-10-17" | "2008-10-17"), Kind::Caller(_)) => Err(IAM_POLICY.to_owned()),
            _ => Err("Version: write \"1\"".to_owned()),
        }
    };
    read().map_err(printable)
}

/// Shortens a message about a document, and removes its control characters.
#[must_use]
pub fn printable(problem: String) -> String {
    plain(&problem.chars().take(600).collect::<String>())
}

fn policy(statements: Vec<Written>, kind: Kind) -> Result<Policy, String> {
    let lists = statements.iter().flat_map(|one| {
        let tests = one.condition.0.iter().flat_map(|(_, tests)| &tests.0);
        [&one.principal, &one.action, &one.resource]
            .into_iter()
            .chain(tests.map(|(_, values)| values))
    });
    check_counts(statements.len(), lists)?;
    let read = |(index, written)| {
        statement(written, kind).map_err(|problem| format!("Statement[{index}].{problem}"))
    };
    within_limits(statements.into_iter().enumerate().map(read).collect::<Result<_, _>>()?)
}

/// Checks the limits of a document, given the number of its statements and their lists of values.
pub(super) fn check_counts<'a>(
    statements: usize,
    lists: impl Iterator<Item = &'a List>,
) -> Result<(), String> {
    if !(1..=STATEMENTS_MAX).contains(&statements) {
        return Err(format!("Statement: a policy has 1 to {STATEMENTS_MAX} statements"));
    }
    let mut values = lists.flat_map(|list| &list.0).enumerate();
    if values.any(|(index, value)| index >= VALUES_MAX || value.len() > VALUE_BYTES_MAX) {
        return Err(format!(
            "a policy has at most {VALUES_MAX} values, of at most {VALUE_BYTES_MAX} bytes each"
        ));
    }
    Ok(())
}

/// Checks the limits of the stored form.
pub(super) fn within_limits(statements: Vec<Statement>) -> Result<Policy, String> {
    let policy = Policy::new(statements);
    if policy.grantees().collect::<std::collections::BTreeSet<_>>().len() > GRANTEES_MAX {
        return Err(format!(
            "Principal: a policy allows at most {GRANTEES_MAX} callers; attach policies to the \
             callers instead"
        ));
    }
    // A policy that is read back must be accepted when it is sent again.
    if render(&policy).len() > BYTES_MAX {
        return Err(format!(
            "its canonical form is over the limit of {BYTES_MAX} bytes; shorten it, or move \
             statements to a caller's policy with another name"
        ));
    }
    Ok(policy)
}

fn statement(written: Written, kind: Kind) -> Result<Statement, String> {
    let Written { sid, effect, principal, action, resource, condition } = written;
    if sid.len() > 128 || !sid.chars().all(|c| c.is_ascii_alphanumeric() || " _.-".contains(c)) {
        return Err("Sid: at most 128 letters, digits, spaces and `_ . -`".to_owned());
    }
    let effect = *Effect::ALL
        .iter()
        .find(|known| known.as_str().eq_ignore_ascii_case(&effect))
        .ok_or("Effect: write Allow or Deny")?;
    let principals =
        principals(principal.0, effect, kind).map_err(|problem| format!("Principal: {problem}"))?;
    let resources =
        resources(&resource.0, kind).map_err(|problem| format!("Resource: {problem}"))?;
    let is_global =
        kind == Kind::Caller(InstanceId::CLUSTER) && resources.contains(&ResourcePattern::ALL);
    let names_login_role =
        resources.iter().any(|one| matches!(one.kind, ResourceKind::LoginRole(_)));
    let read = |text: &String| {
        self::action(text, effect, kind, is_global, names_login_role)
            .map_err(|problem| format!("Action: `{text}` {problem}"))
    };
    let actions = action.0.iter().map(read).collect::<Result<_, _>>()?;
    let mut conditions = Vec::new();
    for (operator, tests) in condition.0 {
        if tests.0.is_empty() {
            return Err(format!("Condition.{operator}: the object is empty"));
        }
        if let Some(mount) = operator.strip_prefix(VAULT) {
            let acl = match (kind, effect) {
                (Kind::Caller(_), Effect::Allow) => vault_acl(mount, tests),
                _ => Err("only an Allow in a caller's policy takes this operator".to_owned()),
            };
            let acl = acl.map_err(|problem| format!("Condition.{operator}: {problem}"))?;
            conditions.push(Condition { test: Test::Vault(acl), negated: false });
            continue;
        }
        for (key, values) in tests.0 {
            conditions.push(
                self::condition(&operator, &key, values.0)
                    .map_err(|problem| format!("Condition.{operator}.{key}: {problem}"))?,
            );
        }
    }
    let statement = Statement { sid, effect, principals, actions, resources, conditions };
    let permissions = statement.permissions();
    let has = |class| {
        Permission::ALL
            .iter()
            .any(|permission| permission.class() == class && permissions.contains(*permission))
    };
    let fits = |resource: &ResourcePattern| match resource.kind {
        ResourceKind::All => true,
        ResourceKind::Secret(_) => has(Class::Secret),
        ResourceKind::LoginRole(_) => {
            Permission::ALL.iter().any(|one| one.is_delegable() && permissions.contains(*one))
        }
        ResourceKind::Keys
        | ResourceKind::Key(_)
        | ResourceKind::Alias(_)
        | ResourceKind::Transit(_) => has(Class::Key),
    };
    if !statement.resources.iter().any(fits) {
        return Err("Resource: the statement could never match; actions on secrets take \
                    `secret/`, those on keys `key/` or `alias/`, and those on secret ids \
                    `login-role/`"
            .to_owned());
    }
    Ok(statement)
}

fn principals(names: Vec<String>, effect: Effect, kind: Kind) -> Result<Vec<Glob>, String> {
    match (kind, names.is_empty()) {
        (Kind::Caller(_), false) => {
            return Err("a caller's policy applies to that caller; leave it out".to_owned());
        }
        (Kind::Key | Kind::Secret, true) => {
            return Err("name the callers that the statement applies to".to_owned());
        }
        _ => {}
    }
    let read = |name: String| {
        if effect == Effect::Allow && name.contains('*') {
            return Err("an Allow names each caller in full; patterns are for Deny".to_owned());
        }
        name.replace('*', "x")
            .parse::<CallerName>()
            .map(|_| Glob::new(name))
            .map_err(|error| error.to_string())
    };
    names.into_iter().map(read).collect()
}

fn resources(texts: &[String], kind: Kind) -> Result<Vec<ResourcePattern>, String> {
    let patterns: Vec<ResourcePattern> =
        texts.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    let is_elsewhere = |scope| {
        scope != InstanceId::CLUSTER
            && patterns.iter().any(|pattern| pattern.instance.is_some_and(|id| id != scope))
    };
    match kind {
        Kind::Caller(_) if patterns.is_empty() => {
            Err("name the resources, or write \"*\" for all".to_owned())
        }
        Kind::Caller(scope) if is_elsewhere(scope) => {
            Err("a policy in one instance cannot name another instance".to_owned())
        }
        Kind::Caller(_) => Ok(patterns),
        _ if patterns.iter().all(|pattern| *pattern == ResourcePattern::ALL) => {
            Ok(vec![ResourcePattern::ALL])
        }
        _ => Err("a key's or secret's policy applies to that key or secret; write \"*\", or \
                  leave it out"
            .to_owned()),
    }
}

/// Reads an action pattern, which must match something that the statement can affect.
fn action(
    text: &str,
    effect: Effect,
    kind: Kind,
    is_global: bool,
    names_login_role: bool,
) -> Result<Glob, &'static str> {
    let pattern = Glob::new(text.strip_prefix("kms:").unwrap_or(text));
    let lower = pattern.to_lowercase();
    let matched: Vec<_> = Permission::ALL
        .iter()
        .filter(|permission| lower.matches(&permission.action().to_ascii_lowercase()))
        .collect();
    let has = |class| matched.iter().any(|permission| permission.class() == class);
    let is_delegable = matched.iter().any(|permission| permission.is_delegable());
    match (kind, effect) {
        _ if matched.is_empty() => {
            Err("matches no action; actions are named like RPCs, as in kms:Decrypt")
        }
        (Kind::Key, _) if !has(Class::Key) => Err("is no action on a key"),
        (Kind::Secret, _) if !has(Class::Secret) => Err("is no action on a secret"),
        _ if has(Class::Key) || has(Class::Secret) => Ok(pattern),
        (_, Effect::Allow) if has(Class::Basic) => Ok(pattern),
        _ if is_delegable && names_login_role => Ok(pattern),
        _ if is_delegable && !(is_global && effect == Effect::Deny) => {
            Err("is on secret ids, and takes the Resource `login-role/MOUNT/NAME`")
        }
        (_, Effect::Allow) => {
            Err("is administrative, and only a role can allow it; see `twinkeep access grant`")
        }
        (_, Effect::Deny) if is_global => Ok(pattern),
        (_, Effect::Deny) => Err("is not on a key or secret, so only a cluster-wide policy with \
                                  the Resource \"*\" can deny it"),
    }
}

fn condition(operator: &str, key: &str, texts: Vec<String>) -> Result<Condition, String> {
    if key == DESTINATION {
        if !matches!(operator, "StringEquals" | "StringNotEquals") {
            return Err("this key takes StringEquals or StringNotEquals".to_owned());
        }
        let ids: Result<_, _> = texts.iter().map(|text| text.parse()).collect();
        let ids =
            ids.map_err(|_| "give instance ids, because a name can move to another tenant")?;
        return Ok(Condition { test: Test::Destination(ids), negated: operator.contains("Not") });
    }
    let values = match operator {
        "StringEquals" | "StringNotEquals" => Values::Equals(texts),
        "StringLike" | "StringNotLike" => Values::Like(texts.into_iter().map(Glob::new).collect()),
        "IpAddress" | "NotIpAddress" if key == SOURCE => {
            let ranges = texts.iter().map(|text| range(text)).collect::<Result<_, _>>()?;
            return Ok(Condition { test: Test::Source(ranges), negated: operator.contains("Not") });
        }
        "IpAddress" | "NotIpAddress" => {
            return Err(format!("this operator takes the key {SOURCE}"));
        }
        _ => {
            return Err("the operators are StringEquals, StringNotEquals, StringLike, \
                        StringNotLike, IpAddress and NotIpAddress"
                .to_owned());
        }
    };
    let test = match (key.strip_prefix(TAG), key.strip_prefix(CONTEXT)) {
        (Some(tag), _) => Test::Tag(
            tag.parse::<TagKey>().map_err(|error| error.to_string())?.as_str().to_owned(),
            values,
        ),
        (_, Some(name)) if (1..=VALUE_BYTES_MAX).contains(&name.len()) => {
            Test::Context(name.to_owned(), values)
        }
        _ => {
            return Err(format!(
                "this operator takes the keys {TAG}NAME, {CONTEXT}NAME and {DESTINATION}"
            ));
        }
    };
    Ok(Condition { test, negated: operator.contains("Not") })
}

fn vault_acl(operand: &str, rules: Pairs<List>) -> Result<VaultAcl, String> {
    let (engine, mount) = operand
        .split_once(':')
        .filter(|(_, mount)| mount.trim_matches('/') == *mount)
        .ok_or("write Vault:ENGINE:MOUNT, such as Vault:kv:secret")?;
    let rule = |(path, List(names)): (String, List)| {
        if path.len() > VALUE_BYTES_MAX
            || path.starts_with('/')
            || path.contains("+*")
            || path.contains("{{")
        {
            return Err(format!(
                "a path has at most {VALUE_BYTES_MAX} bytes, and no leading `/`, `+*` or template"
            ));
        }
        let granted: Result<_, _> = names
            .iter()
            .filter(|_| names != ["deny"])
            .map(|name| name.parse::<Capability>())
            .collect();
        Ok((path, granted.map_err(|error| format!("{error}, or only deny"))?))
    };
    let acl = VaultAcl {
        mount: mount.parse::<MountPath>()?,
        engine: engine.parse::<MountEngine>().map_err(|error| error.to_string())?,
        rules: rules.0.into_iter().map(rule).collect::<Result<_, String>>()?,
    };
    match acl.rules.keys().find(|pattern| !touches(pattern, mount)) {
        Some(pattern) => Err(format!(
            "`{pattern}` is outside the mount {mount}, so it would have no effect; move it to the \
             statement of its own mount"
        )),
        None => Ok(acl),
    }
}

/// Reads a CIDR, or one address.
pub fn range(text: &str) -> Result<Cidr, String> {
    match text.trim().parse::<IpAddr>() {
        Ok(address) => ipnet::IpNet::from(address.to_canonical()).to_string().parse(),
        Err(_) => text.parse(),
    }
}
