//! Adds the conditions on ARNs and accounts to a translated AWS key policy (ADR 111).
//!
//! The translation compares only callers' names, and keeps one statement for each one in the text.
//! This reads the text again, so it also works for the policies of earlier releases. Every node
//! applies it, so its result may change only with a cluster version.

use std::collections::BTreeMap;

use serde_json::Value;
use twinkeep_core::arn::{Account, role_name};
use twinkeep_core::id::{InstanceId, TokenId};
use twinkeep_core::login::{LoginRole, RoleKey, STS_MOUNT};
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{Arn, Condition, Effect, Glob, Policy, Statement, Test};
use twinkeep_core::record::Record as _;
use twinkeep_core::state::{Fault, Read};

/// Returns the policy of a key in an instance with these conditions instead of its own. The
/// ARNs that gain from it are bound to the instance's present roles, unless they are bound already.
/// Other formats stay unchanged.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn add(state: &dyn Read, instance: InstanceId, policy: &Policy) -> Result<Policy, Fault> {
    let Some(text) = policy.source() else { return Ok(policy.clone()) };
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    // An approval or an exemption was decided for these roles, even if one is deleted by now.
    let bound = policy.favored_arns().filter_map(|arn| Some((arn.resource.as_str(), arn.role?)));
    let bound: BTreeMap<_, _> = bound.collect();
    let mut statements = policy.statements().to_vec();
    for (statement, written) in statements.iter_mut().zip(items(&json["Statement"])) {
        if statement.principals.is_empty() {
            continue;
        }
        statement.conditions.retain(|one| {
            !matches!(one.test, Test::Principal(_) | Test::PrincipalArn(_) | Test::Account(_))
        });
        for mut condition in tests(written, statement, Account::of(instance)) {
            if let Test::Principal(arns) | Test::PrincipalArn(arns) = &mut condition.test
                && condition.negated == (statement.effect == Effect::Deny)
            {
                for arn in arns {
                    arn.role = match bound.get(arn.resource.as_str()) {
                        Some(role) => Some(*role),
                        None => present_role(state, instance, arn)?,
                    };
                }
            }
            statement.conditions.push(condition);
        }
    }
    Ok(Policy::new(statements).with_source(text.to_owned()))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns an object's members in an order that no feature of `serde_json` changes.
fn members(value: &Value) -> Vec<(&String, &Value)> {
    let mut members: Vec<_> = value.as_object().into_iter().flatten().collect();
    members.sort_by_key(|(name, _)| *name);
    members
}

fn tests(written: &Value, statement: &Statement, account: Account) -> Vec<Condition> {
    let prefix = format!("arn:aws:iam::{account}:");
    let arns = |values: &Value, in_any_account: bool| -> Vec<Arn> {
        let resources = items(values).iter().filter_map(Value::as_str).filter_map(|text| {
            let anywhere = text.strip_prefix("arn:aws:iam::*:").filter(|_| in_any_account);
            let resource = text.strip_prefix(&prefix).or(anywhere);
            let resource =
                resource.filter(|one| one.starts_with("user/") || one.starts_with("role/"));
            resource.or((text == "*").then_some(text))
        });
        resources.map(|resource| Arn { resource: Glob::new(resource), role: None }).collect()
    };
    let negated = written.get("NotPrincipal").is_some();
    let principals = &written[if negated { "NotPrincipal" } else { "Principal" }];
    let principals = arns(principals.get("AWS").unwrap_or(principals), false);
    let names_all = principals.iter().any(|arn| arn.resource.as_str() == "*")
        || statement.principals.iter().any(|name| name.as_str() == "*");
    let mut all = Vec::new();
    if negated || !names_all {
        all.push(Condition { test: Test::Principal(principals), negated });
    }
    for (operator, keys) in members(&written["Condition"]) {
        for (key, values) in members(keys) {
            let test = match key.to_ascii_lowercase().as_str() {
                "aws:principalarn" => Test::PrincipalArn(arns(values, true)),
                "kms:calleraccount" | "aws:principalaccount" if operator.contains("String") => {
                    let text = |one: &Value| one.as_str().map_or(one.to_string(), str::to_owned);
                    let can_match = |one: &String| operator.contains("Like") || !one.contains('*');
                    let accounts = items(values).iter().map(text).filter(can_match);
                    Test::Account(accounts.map(Glob::new).collect())
                }
                _ => continue,
            };
            all.push(Condition { test, negated: operator.contains("Not") });
        }
    }
    all
}

/// Returns the STS role that a full ARN names now.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn present_role(
    state: &dyn Read,
    instance: InstanceId,
    arn: &Arn,
) -> Result<Option<TokenId>, Fault> {
    let name = named_role(arn).and_then(|name| name.as_str().parse().ok());
    let Some((name, mount)) = name.zip(STS_MOUNT.parse().ok()) else { return Ok(None) };
    let role = LoginRole::load(state, &RoleKey { instance, mount, name })?;
    Ok(role.filter(|role| role.key.check_sts(&role.settings).is_ok()).map(|one| one.id))
}

/// Returns a result of [`add`] in which the ARNs without a role keep their binding from the policy
/// that it replaces. Unbound, a deleted role's ARN would match cluster-wide credentials by name.
#[must_use]
pub fn keep_deleted_roles(policy: Policy, stored: &Policy) -> Policy {
    let Some(text) = policy.source() else { return policy };
    let bound: BTreeMap<_, _> =
        stored.favored_arns().filter_map(|arn| named_role(arn).zip(arn.role)).collect();
    let mut statements = policy.statements().to_vec();
    for statement in &mut statements {
        for condition in &mut statement.conditions {
            if let Test::Principal(arns) | Test::PrincipalArn(arns) = &mut condition.test
                && condition.negated == (statement.effect == Effect::Deny)
            {
                for arn in arns {
                    arn.role = arn.role.or_else(|| bound.get(&named_role(arn)?).copied());
                }
            }
        }
    }
    Policy::new(statements).with_source(text.to_owned())
}

fn named_role(arn: &Arn) -> Option<CallerName> {
    arn.resource.as_str().strip_prefix("role/").filter(|_| !arn.is_pattern()).and_then(role_name)
}
