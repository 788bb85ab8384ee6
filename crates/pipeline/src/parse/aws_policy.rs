//! Translates an AWS key policy into statements, and keeps its text.
//!
//! Whatever has no translation is refused. `docs/reference/policies.md` lists the differences.

use serde::Deserialize;
use serde_json::Value;
use twinkeep_core::arn::Account;
use twinkeep_core::policy::{Glob, Policy};
use twinkeep_pki::input::without_bom;
use twinkeep_pki::json::check_unique_keys;

use super::policy_document::{
    self, BYTES_MAX, CONTEXT, Kind, List, Pairs, SOURCE, TAG, VALUES_MAX, Written,
};

const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

/// AWS actions that are permissions of the same name.
const SAME_ACTIONS: &str = "Encrypt Decrypt GenerateDataKey GenerateDataKeyWithoutPlaintext \
    GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext Sign Verify GenerateMac VerifyMac \
    GetPublicKey DeriveSharedSecret Encapsulate Decapsulate DescribeKey EnableKey DisableKey \
    UpdateKeyDescription ScheduleKeyDeletion CancelKeyDeletion CreateAlias UpdateAlias DeleteAlias";

/// Each other AWS action, its permission, and an action that must be named with it because the
/// permission covers both.
const OTHER_ACTIONS: [(&str, &str, Option<&str>); 13] = [
    ("ReEncryptFrom", "ReEncrypt", Some("ReEncryptTo")),
    ("ReEncryptTo", "ReEncrypt", Some("ReEncryptFrom")),
    ("EnableKeyRotation", "UpdateRotationPolicy", Some("DisableKeyRotation")),
    ("DisableKeyRotation", "UpdateRotationPolicy", Some("EnableKeyRotation")),
    ("GetKeyRotationStatus", "DescribeKey", Some("DescribeKey")),
    ("GetKeyLastUsage", "DescribeKey", Some("DescribeKey")),
    ("ListKeyRotations", "DescribeKey", Some("DescribeKey")),
    ("ListResourceTags", "DescribeKey", Some("DescribeKey")),
    ("RotateKeyOnDemand", "RotateKey", None),
    ("TagResource", "TagKey", None),
    ("UntagResource", "UntagKey", None),
    ("ImportKeyMaterial", "ImportKey", None),
    ("DeleteImportedKeyMaterial", "DeleteKeyMaterial", None),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document {
    #[serde(rename = "Version")]
    _version: String,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: Vec<Statement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Statement {
    #[serde(default)]
    sid: String,
    effect: Effect,
    principal: Value,
    action: List,
    resource: List,
    #[serde(default)]
    condition: Pairs<Pairs<List>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum Effect {
    Allow,
    Deny,
}

/// Returns the policy that AWS gives a new key. It leaves access to roles and callers' policies.
#[must_use]
pub fn default_document(account: Account) -> Value {
    serde_json::json!({
        "Version": VERSIONS[0],
        "Id": "key-default-1",
        "Statement": [{
            "Sid": "Enable IAM User Permissions",
            "Effect": "Allow",
            "Principal": {"AWS": format!("arn:aws:iam::{account}:root")},
            "Action": "kms:*",
            "Resource": "*",
        }],
    })
}

/// Parses a key's policy, in AWS's format or in Twinkeep's. `arn` is `None` for a key that does not
/// exist yet.
///
/// # Errors
/// The place and kind of the first mistake, safe to print.
pub fn parse(text: &str, account: Account, arn: Option<&str>) -> Result<Policy, String> {
    let text = without_bom(text);
    let json = (text.len() <= BYTES_MAX).then(|| serde_json::from_str::<Value>(text).ok());
    match json.flatten() {
        Some(json) if VERSIONS.iter().any(|version| json["Version"] == *version) => {
            translate(text, json, account, arn).map_err(policy_document::printable)
        }
        _ => policy_document::parse(text, Kind::Key),
    }
}

fn translate(
    text: &str,
    mut json: Value,
    account: Account,
    arn: Option<&str>,
) -> Result<Policy, String> {
    check_unique_keys(text.as_bytes(), str::to_owned).map_err(|error| error.to_string())?;
    if let Some(single @ Value::Object(_)) = json.get_mut("Statement") {
        *single = Value::Array(vec![single.take()]);
    }
    let document: Document =
        serde_path_to_error::deserialize(json).map_err(|error| error.to_string())?;
    if document.statement.iter().map(|one| one.action.0.len()).sum::<usize>() > VALUES_MAX {
        return Err(format!("a policy has at most {VALUES_MAX} values; combine actions with `*`"));
    }
    let (mut statements, mut defers_to_roles) = (Vec::new(), false);
    for (index, statement) in document.statement.into_iter().enumerate() {
        let (written, allows_account) = self::statement(statement, account, arn)
            .map_err(|problem| format!("Statement[{index}].{problem}"))?;
        statements.push(written);
        defers_to_roles |= allows_account;
    }
    // Without it, AWS ignores IAM policies. Roles cannot be turned off for a key.
    if !defers_to_roles {
        return Err(format!(
            "Statement: roles always apply to a key, so one statement must allow kms:* to \
             arn:aws:iam::{account}:root without a condition; restrict access with Deny"
        ));
    }
    Ok(policy_document::policy(statements, Kind::Key)?.with_source(text.to_owned()))
}

/// Also tells whether the statement allows everything to the account.
fn statement(
    Statement { sid, effect, principal, action, resource, condition }: Statement,
    account: Account,
    arn: Option<&str>,
) -> Result<(Written, bool), String> {
    if !resource.0.iter().all(|text| text == "*" || Some(text.as_str()) == arn) {
        return Err("Resource: write \"*\" or this key's ARN".to_owned());
    }
    let (mut callers, has_account) = principals(&principal, account)?;
    if has_account && effect == Effect::Deny {
        callers.push("*".to_owned());
    }
    let is_total = action.0.iter().any(|text| text == "*" || text.eq_ignore_ascii_case("kms:*"));
    let allows_account =
        has_account && effect == Effect::Allow && is_total && condition.0.is_empty();
    let mut written = Written {
        sid: sid.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' ').take(128).collect(),
        effect: format!("{effect:?}"),
        ..Written::default()
    };
    // An Allow for the account alone gives nothing. It stays, empty, so that the statement numbers
    // in audit records match the text.
    if !callers.is_empty() {
        written.principal = List(callers);
        written.condition = conditions(condition)?;
        written.action = List(match effect {
            Effect::Deny if is_total => vec!["*".to_owned()],
            _ => actions(&action.0, effect)?,
        });
    }
    Ok((written, allows_account))
}

/// Returns the callers, and whether the account itself is named.
fn principals(principal: &Value, account: Account) -> Result<(Vec<String>, bool), String> {
    let prefix = format!("arn:aws:iam::{account}:");
    let expected = || format!("Principal: under AWS, name {prefix}root or {prefix}user/CALLER");
    let names = match principal {
        Value::Object(kinds) if kinds.len() == 1 => &principal["AWS"],
        everyone if everyone == "*" => everyone,
        _ => return Err(expected()),
    };
    let (mut callers, mut has_account) = (Vec::new(), false);
    for name in List::deserialize(names).map_err(|_| expected())?.0 {
        let resource = name.strip_prefix(&prefix).unwrap_or_default();
        match resource.split_once('/') {
            Some(("user" | "role", caller)) if !caller.contains('*') => callers.push(caller.into()),
            _ if resource == "root" || Account::parse(&name) == Some(account) => has_account = true,
            _ if name == "*" => callers.push(name),
            _ => return Err(expected()),
        }
    }
    Ok((callers, has_account))
}

/// Expands patterns over AWS's actions, so that they never allow an action that only Twinkeep has.
fn actions(texts: &[String], effect: Effect) -> Result<Vec<String>, String> {
    let known = || SAME_ACTIONS.split(' ').map(|name| (name, name, None)).chain(OTHER_ACTIONS);
    let written = |action: &str| format!("kms:{action}").to_ascii_lowercase();
    let names: Vec<_> = known().map(|(name, ..)| written(name)).collect();
    let mut patterns = Vec::new();
    for text in texts {
        let pattern = Glob::new(text.to_ascii_lowercase());
        if !names.iter().any(|name| pattern.matches(name)) {
            return Err(format!(
                "Action: `{text}` matches no action that a key policy controls here; remove it"
            ));
        }
        patterns.push(pattern);
    }
    let is_named = |action: &str| {
        let name = written(action);
        patterns.iter().any(|pattern| pattern.matches(&name))
    };
    let mut permissions = Vec::new();
    for (name, permission, partner) in known().filter(|(name, ..)| is_named(name)) {
        if let Some(partner) = partner.filter(|partner| !is_named(partner)) {
            return Err(format!(
                "Action: one permission covers kms:{name} and kms:{partner}; name both"
            ));
        }
        permissions.push(permission.to_owned());
    }
    if effect == Effect::Deny && is_named("GenerateDataKey") {
        permissions.push("GenerateAndExportDataKey".to_owned());
    }
    permissions.sort_unstable();
    permissions.dedup();
    Ok(permissions)
}

/// Renames the condition keys. The operators are the same.
fn conditions(mut operators: Pairs<Pairs<List>>) -> Result<Pairs<Pairs<List>>, String> {
    const KEYS: [(&str, &str); 3] =
        [(CONTEXT, CONTEXT), ("aws:ResourceTag/", TAG), ("aws:SourceIp", SOURCE)];
    for (operator, tests) in &mut operators.0 {
        for (key, values) in &mut tests.0 {
            let is_pattern = |text: &String| {
                text.contains("${") || operator.ends_with("Like") && text.contains('?')
            };
            if values.0.iter().any(is_pattern) {
                return Err(format!(
                    "Condition.{operator}.{key}: variables and `?` are not supported; list the values"
                ));
            }
            let renamed = KEYS.iter().find_map(|(theirs, ours)| {
                let (prefix, name) = key.split_at_checked(theirs.len())?;
                prefix.eq_ignore_ascii_case(theirs).then(|| format!("{ours}{name}"))
            });
            *key = renamed.ok_or_else(|| {
                format!(
                    "Condition.{operator}.{key}: the keys are {CONTEXT}NAME, aws:ResourceTag/NAME \
                     and aws:SourceIp"
                )
            })?;
        }
    }
    Ok(operators)
}
