//! Policies in JSON, in the style of Alibaba Cloud RAM and AWS IAM, and the ready-made ones.
//!
//! Parsing is strict. An element that is unknown, repeated or empty is an error, because ignoring
//! it could widen access.

use std::fmt;
use std::marker::PhantomData;
use std::net::IpAddr;

use serde::Deserialize;
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};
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
/// The template whose resources must be transit keys.
const TRANSIT_ADMIN: &str = "transit-admin";
/// With only its version changed, an IAM policy would allow more than it does in AWS.
const IAM_POLICY: &str = "Version: this is an AWS IAM policy, which must be translated. Actions \
                          here are Twinkeep's RPCs, so `kms:*` and `kms:Get*` also read secrets, \
                          and a Deny can cover less than in AWS. Name each RPC, use the Resource \
                          `key/*` instead of `*`, and then set Version to \"1\"";

/// The ready-made policies and their actions.
pub const TEMPLATES: [(&str, &[Permission]); 9] = {
    use Permission as P;
    [
        (
            "encrypt-only",
            &[
                P::Encrypt,
                P::GenerateDataKey,
                P::GenerateDataKeyWithoutPlaintext,
                P::GetPublicKey,
                P::DescribeKey,
            ],
        ),
        ("decrypt-only", &[P::Decrypt, P::DescribeKey]),
        ("sign-only", &[P::Sign, P::GenerateMac, P::GetPublicKey, P::DescribeKey]),
        ("verify-only", &[P::Verify, P::VerifyMac, P::GetPublicKey, P::DescribeKey]),
        ("rewrap-only", &[P::Rewrap]),
        (
            TRANSIT_ADMIN,
            &[
                P::CreateKey,
                P::CreateAlias,
                P::DescribeKey,
                P::GetPublicKey,
                P::ListAliases,
                P::RotateKey,
                P::UpdateRotationPolicy,
                P::SetMinKeyVersions,
                P::SetDeletionProtection,
                P::ScheduleKeyDeletion,
                P::DeleteAlias,
            ],
        ),
        ("secret-writer", &[P::CreateSecret, P::PutSecretValue]),
        ("secret-reader", &[P::GetSecretValue, P::DescribeSecret, P::ListSecrets]),
        (
            "secret-admin",
            &[
                P::CreateSecret,
                P::PutSecretValue,
                P::GetSecretValue,
                P::DescribeSecret,
                P::ListSecrets,
                P::UpdateSecret,
                P::UpdateSecretVersionStage,
                P::DeleteSecret,
                P::RestoreSecret,
                P::RotateSecret,
                P::UpdateSecretRotationPolicy,
            ],
        ),
    ]
};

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

/// One string, or a list that is not empty.
#[derive(Default)]
pub(super) struct List(pub(super) Vec<String>);

impl<'de> Deserialize<'de> for List {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Strings;
        impl<'de> Visitor<'de> for Strings {
            type Value = List;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or a list of strings")
            }

            fn visit_str<E>(self, text: &str) -> Result<List, E> {
                Ok(List(vec![text.to_owned()]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<List, A::Error> {
                let items = Vec::deserialize(de::value::SeqAccessDeserializer::new(items))?;
                if items.is_empty() {
                    Err(de::Error::custom("the list is empty"))
                } else {
                    Ok(List(items))
                }
            }
        }
        deserializer.deserialize_any(Strings)
    }
}

/// An object in which no name occurs twice.
#[derive(Default)]
pub(super) struct Pairs<V>(pub(super) Vec<(String, V)>);

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Pairs<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members<V>(PhantomData<V>);
        impl<'de, V: Deserialize<'de>> Visitor<'de> for Members<V> {
            type Value = Pairs<V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Pairs<V>, A::Error> {
                let mut pairs: Vec<(String, V)> = Vec::new();
                while let Some((name, value)) = members.next_entry::<String, V>()? {
                    if pairs.iter().any(|(known, _)| *known == name) {
                        return Err(de::Error::custom(format!(
                            "`{name}` occurs twice; combine the two"
                        )));
                    }
                    pairs.push((name, value));
                }
                Ok(Pairs(pairs))
            }
        }
        deserializer.deserialize_map(Members(PhantomData))
    }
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

/// Expands a ready-made policy.
///
/// # Errors
/// As [`parse`].
pub fn template(
    name: &str,
    resources: &[String],
    principals: &[String],
    kind: Kind,
) -> Result<Policy, String> {
    let names = || TEMPLATES.map(|(name, _)| name).join(", ");
    let (name, actions) = TEMPLATES
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .ok_or_else(|| format!("choose one of {}", names()))?;
    let is_transit = |text: &String| {
        matches!(text.parse(), Ok(ResourcePattern { kind: ResourceKind::Transit(_), .. }))
    };
    let all = match (*name, kind) {
        (TRANSIT_ADMIN, Kind::Caller(_)) if resources.iter().all(is_transit) => "transit/*",
        (TRANSIT_ADMIN, _) => {
            return Err(format!(
                "attach {name} to a caller, with resources of the form `transit/PATTERN`"
            ));
        }
        _ => "*",
    };
    let statement = Written {
        sid: (*name).to_owned(),
        effect: Effect::Allow.to_string(),
        principal: List(principals.to_vec()),
        action: List(
            actions.iter().map(|permission| format!("kms:{}", permission.action())).collect(),
        ),
        resource: List(if resources.is_empty() {
            vec![all.to_owned()]
        } else {
            resources.to_vec()
        }),
        ..Written::default()
    };
    policy(vec![statement], kind).map_err(printable)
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

/// Writes a policy in its canonical form, which [`parse`] reads back.
#[must_use]
pub fn render(policy: &Policy) -> String {
    json!({
        "Version": "1",
        "Statement": policy.statements().iter().map(render_statement).collect::<Vec<_>>(),
    })
    .to_string()
}

/// Writes one statement.
pub fn render_statement(statement: &Statement) -> Value {
    let mut conditions = Map::new();
    for Condition { test, negated } in &statement.conditions {
        let not = if *negated { "Not" } else { "" };
        let of = |key: String, values: &Values| {
            let (operator, values) = render_values(values, *negated, key == CONTEXT_KEYS);
            (operator, key, values)
        };
        let (operator, key, values) = match test {
            Test::Tag(name, values) => of(format!("{TAG}{name}"), values),
            Test::Context(name, values) => of(format!("{CONTEXT}{name}"), values),
            Test::ContextKeys(values) => of(CONTEXT_KEYS.to_owned(), values),
            Test::Caller(names) => of("caller".to_owned(), &Values::Like(names.clone())),
            Test::Principal(arns) | Test::PrincipalArn(arns) => {
                let key = if matches!(test, Test::Principal(_)) { "principal" } else { "arn" };
                let resources = arns.iter().map(|arn| arn.resource.clone()).collect();
                of(key.to_owned(), &Values::Like(resources))
            }
            Test::Account(accounts) => of("account".to_owned(), &Values::Like(accounts.clone())),
            Test::Destination(ids) => of(
                DESTINATION.to_owned(),
                &Values::Equals(ids.iter().map(ToString::to_string).collect()),
            ),
            Test::Vault(acl) => {
                let rules = acl.written_rules().collect();
                conditions.insert(format!("{VAULT}{}:{}", acl.engine, acl.mount), rules);
                continue;
            }
            Test::Source(ranges) => (
                format!("{not}IpAddress"),
                SOURCE.to_owned(),
                ranges.iter().map(Cidr::to_string).collect(),
            ),
        };
        conditions.entry(operator).or_insert_with(|| json!({}))[key] = values;
    }
    let members: [(&str, Option<Value>); 6] = [
        ("Sid", (!statement.sid.is_empty()).then(|| json!(statement.sid))),
        ("Effect", Some(json!(statement.effect.as_str()))),
        (
            "Principal",
            (!statement.principals.is_empty())
                .then(|| statement.principals.iter().map(Glob::as_str).collect()),
        ),
        (
            "Action",
            Some(
                statement.actions.iter().map(|action| format!("kms:{}", action.as_str())).collect(),
            ),
        ),
        ("Resource", Some(statement.resources.iter().map(ResourcePattern::to_string).collect())),
        ("Condition", (!conditions.is_empty()).then_some(Value::Object(conditions))),
    ];
    members.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns the operator and the values of a comparison. Null, IfExists and the operators on sets
/// come only from AWS key policies.
fn render_values(values: &Values, negated: bool, is_set: bool) -> (String, Value) {
    let (comparison, list) = match values {
        Values::Any => return ("Null".to_owned(), json!([negated.to_string()])),
        Values::Equals(texts) | Values::OtherThan(texts) => ("Equals", json!(texts)),
        Values::Like(globs) | Values::Unlike(globs) => {
            ("Like", globs.iter().map(Glob::as_str).collect())
        }
    };
    let is_complement = matches!(values, Values::OtherThan(_) | Values::Unlike(_));
    let not = if negated == is_complement { "" } else { "Not" };
    let operator = match (is_set, is_complement, negated) {
        (false, false, _) => format!("String{not}{comparison}"),
        (false, true, true) => format!("String{comparison}IfExists"),
        (_, _, true) => format!("ForAllValues:String{not}{comparison}"),
        (_, _, false) => format!("ForAnyValue:String{not}{comparison}"),
    };
    (operator, list)
}
