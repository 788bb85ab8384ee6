//! The syntax of an AWS key policy. AWS refuses these mistakes, so they are errors in an Allow too.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_core::policy::{Effect, Glob};
use twinkeep_files::json::check_unique_keys;

use crate::parse::policy_document::{List, Pairs, check_counts};

pub(super) const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: Vec<Written>,
}

/// A statement. An absent list is empty.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase", expecting = "a statement")]
pub(super) struct Written {
    pub(super) sid: String,
    effect: String,
    pub(super) principal: Option<Principals>,
    pub(super) not_principal: Option<Principals>,
    pub(super) action: List,
    pub(super) not_action: List,
    resource: List,
    pub(super) not_resource: List,
    pub(super) condition: Pairs<Pairs<List>>,
}

pub(super) type Principals = BTreeMap<PrincipalKind, List>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum PrincipalKind {
    #[serde(rename = "AWS")]
    Aws,
    Service,
    Federated,
    CanonicalUser,
}

/// Tells the two formats apart. Version is optional in both, but only AWS's principals are objects.
pub(super) fn is_aws(json: &Value) -> bool {
    let listed = json["Statement"].as_array().into_iter().flatten();
    VERSIONS.iter().any(|version| json["Version"] == *version)
        || json["Version"] != "1"
            && listed.chain([&json["Statement"]]).any(|one| one["Principal"].is_object())
}

/// Returns the statements of `json`, which was parsed from `text`.
pub(super) fn statements(text: &str, mut json: Value) -> Result<Vec<Written>, String> {
    check_unique_keys(text.as_bytes(), str::to_owned).map_err(|error| error.to_string())?;
    if let Some(statements) = json.get_mut("Statement") {
        if statements.is_object() {
            *statements = Value::Array(vec![statements.take()]);
        }
        statements.as_array_mut().into_iter().flatten().for_each(expand_short_forms);
    }
    let document: Document =
        serde_path_to_error::deserialize(json).map_err(|error| error.to_string())?;
    if document.version.is_some_and(|version| !VERSIONS.contains(&version.as_str())) {
        return Err(format!("Version: write \"{}\"", VERSIONS[0]));
    }
    for (index, one) in document.statement.iter().enumerate() {
        one.check().map_err(|problem| format!("Statement[{index}].{problem}"))?;
    }
    let lists = document.statement.iter().flat_map(|one| {
        let principals = one.principal.iter().chain(&one.not_principal).flat_map(BTreeMap::values);
        let tests = one.condition.0.iter().flat_map(|(_, tests)| &tests.0);
        principals.chain([&one.action]).chain(tests.map(|(_, values)| values))
    });
    check_counts(document.statement.len(), lists)?;
    Ok(document.statement)
}

fn expand_short_forms(statement: &mut Value) {
    for (element, value) in statement.as_object_mut().into_iter().flatten() {
        match element.as_str() {
            "Principal" | "NotPrincipal" if *value == "*" => *value = json!({"AWS": "*"}),
            "Condition" => quote_scalars(value),
            _ => {}
        }
    }
}

/// serde_json has limited the depth.
fn quote_scalars(value: &mut Value) {
    match value {
        Value::Bool(_) | Value::Number(_) => *value = Value::String(value.to_string()),
        Value::Array(items) => items.iter_mut().for_each(quote_scalars),
        Value::Object(members) => members.values_mut().for_each(quote_scalars),
        Value::Null | Value::String(_) => {}
    }
}

impl Written {
    pub(super) fn effect(&self) -> Result<Effect, String> {
        let known = Effect::ALL.iter().copied().find(|one| one.as_str() == self.effect);
        known.ok_or_else(|| "Effect: write Allow or Deny".to_owned())
    }

    /// Tells whether a resource matches a key's ARN.
    pub(super) fn is_on(&self, arn: &str) -> bool {
        self.resource.0.iter().any(|text| Glob::new(text.as_str()).matches(arn))
    }

    /// As [`Self::is_on`], and also true for a resource that cannot be evaluated.
    pub(super) fn may_be_on(&self, arn: &str) -> bool {
        let is_unknown = |text: &String| text.contains('?') || text.contains("${");
        self.is_on(arn) || self.resource.0.is_empty() || self.resource.0.iter().any(is_unknown)
    }

    fn check(&self) -> Result<(), String> {
        for (element, has_one) in [
            ("Principal", self.principal.is_some() != self.not_principal.is_some()),
            ("Action", self.action.0.is_empty() != self.not_action.0.is_empty()),
            ("Resource", self.resource.0.is_empty() != self.not_resource.0.is_empty()),
        ] {
            if !has_one {
                return Err(format!("{element}: give exactly one of {element} and Not{element}"));
            }
        }
        if self.principal.iter().chain(&self.not_principal).any(BTreeMap::is_empty) {
            return Err("Principal: the object is empty".to_owned());
        }
        for (element, kinds) in
            [("Principal", &self.principal), ("NotPrincipal", &self.not_principal)]
        {
            let names = kinds.as_ref().and_then(|kinds| kinds.get(&PrincipalKind::Aws));
            if let Some(name) = names.iter().flat_map(|all| &all.0).find(|one| !is_principal(one)) {
                return Err(format!(
                    "{element}: `{name}` is an invalid principal; write `*`, an account, or the \
                     ARN of a user or role without a wildcard"
                ));
            }
        }
        self.condition.0.iter().try_for_each(|(operator, tests)| check_condition(operator, tests))
    }
}

fn is_principal(text: &str) -> bool {
    const KINDS: [&str; 4] = ["user/", "role/", "assumed-role/", "federated-user/"];
    let is_account = |text: &str| text.len() == 12 && text.bytes().all(|c| c.is_ascii_digit());
    let arn = text.strip_prefix("arn:aws:iam::").or(text.strip_prefix("arn:aws:sts::"));
    match arn.and_then(|rest| rest.split_once(':')) {
        Some((_, resource)) => {
            !text.contains(['*', '?'])
                && (resource == "root" || KINDS.iter().any(|kind| resource.starts_with(kind)))
        }
        None => text == "*" || is_account(text),
    }
}

fn is_operator(text: &str) -> bool {
    const ORDERS: &str = "Equals NotEquals LessThan LessThanEquals GreaterThan GreaterThanEquals";
    const OTHERS: &str = "StringEquals StringNotEquals StringEqualsIgnoreCase \
                          StringNotEqualsIgnoreCase StringLike StringNotLike ArnEquals \
                          ArnNotEquals ArnLike ArnNotLike Bool BinaryEquals IpAddress NotIpAddress";
    let name = text.strip_prefix("ForAllValues:").or(text.strip_prefix("ForAnyValue:"));
    let name = name.unwrap_or(text);
    let plain = name.strip_suffix("IfExists").unwrap_or(name);
    match plain.strip_prefix("Numeric").or(plain.strip_prefix("Date")) {
        Some(order) => ORDERS.split(' ').any(|known| known == order),
        None => name == "Null" || OTHERS.split(' ').any(|known| known == plain),
    }
}

fn check_condition(operator: &str, tests: &Pairs<List>) -> Result<(), String> {
    if !is_operator(operator) {
        return Err(format!("Condition.{operator}: AWS has no such operator; check its spelling"));
    }
    if tests.0.is_empty() {
        return Err(format!("Condition.{operator}: the object is empty"));
    }
    let is_single = |key: &str| {
        let key = key.to_ascii_lowercase();
        key.starts_with("kms:encryptioncontext:") || key.starts_with("aws:requesttag/")
    };
    match tests.0.iter().find(|(key, _)| is_single(key)) {
        Some((key, _)) if operator.starts_with("ForAllValues:") => Err(format!(
            "Condition.{operator}.{key}: OverlyPermissiveCondition: it also holds for every call \
             without this key; remove `ForAllValues:`"
        )),
        _ => Ok(()),
    }
}
