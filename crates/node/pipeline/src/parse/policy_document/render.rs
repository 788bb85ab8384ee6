//! Writes policies as JSON.

use serde_json::{Map, Value, json};
use twinkeep_core::network::Cidr;
use twinkeep_core::policy::{Condition, Glob, Policy, ResourcePattern, Statement, Test, Values};

use super::{CONTEXT, CONTEXT_KEYS, DESTINATION, SOURCE, TAG, VAULT};

/// Writes a policy in its canonical form, which [`parse`](super::parse) reads back.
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
