//! Maps IAM users and roles to callers, as STS does (ADR 100).

use std::collections::BTreeMap;

use twinkeep_core::arn::{Account, role_name};
use twinkeep_core::policy::{Condition, Effect, Glob, Test};

use super::Translator;
use super::document::{PrincipalKind, Principals, Written};

pub(super) fn is_root(name: &str, account: Account) -> bool {
    name == format!("arn:aws:iam::{account}:root") || Account::parse(name) == Some(account)
}

pub(super) fn has_root(principals: &Principals, account: Account) -> bool {
    let names = principals.get(&PrincipalKind::Aws);
    names.is_some_and(|names| names.0.iter().any(|name| is_root(name, account)))
}

/// Tells whether a statement names more than AWS services and the account, which defers to roles.
pub(super) fn may_be_caller(written: &Written, account: Account) -> bool {
    written.principal.as_ref().is_none_or(|kinds| {
        let names = kinds.get(&PrincipalKind::Aws);
        names.is_some_and(|names| names.0.iter().any(|name| !is_root(name, account)))
    })
}

/// A user or role of the key's account, or a pattern of them.
pub(super) struct Identity<'a> {
    /// The end of its ARN, such as `role/ops/Admin`.
    resource: &'a str,
    caller: String,
}

impl<'a> Identity<'a> {
    /// Reads an ARN. The error says why it names no caller.
    pub(super) fn parse(arn: &'a str, account: Account, is_pattern: bool) -> Result<Self, String> {
        let prefix = format!("arn:aws:iam::{account}:");
        let in_any_account = arn.strip_prefix("arn:aws:iam::*:").filter(|_| is_pattern);
        let resource = arn.strip_prefix(&prefix).or(in_any_account).unwrap_or_default();
        let Some(("user" | "role", name)) = resource.split_once('/') else {
            return Err(format!("callers are named {prefix}user/NAME or {prefix}role/NAME"));
        };
        let caller = match name.contains('*') {
            false => role_name(name).map(|caller| caller.to_string()),
            true if !is_pattern => {
                return Err(
                    "`*` in an ARN needs ArnLike or ArnNotLike on aws:PrincipalArn".to_owned()
                );
            }
            // By name, `role/ops/*` or `role/*` would match every caller.
            true if name.contains('/') || name.starts_with('*') => {
                return Err("a caller's path can be unknown; match the start of the name, as in \
                            role/ci-*"
                    .to_owned());
            }
            true => role_name(&name.replace('*', "x")).map(|_| name.to_ascii_lowercase()),
        };
        let caller = caller.ok_or(
            "a caller's name has at most 64 letters, digits, `-`, `.` and `_`, and starts with a \
             letter or digit",
        )?;
        Ok(Self { resource, caller })
    }

    fn is_role(&self) -> bool {
        self.resource.starts_with("role/")
    }
}

impl Translator<'_> {
    /// Returns a statement's callers. NotPrincipal becomes one of the conditions.
    pub(super) fn principals(
        &mut self,
        written: &Written,
        conditions: &mut Vec<Condition>,
    ) -> Result<Vec<Glob>, String> {
        let (is_allow, is_exception) =
            (self.effect == Effect::Allow, written.not_principal.is_some());
        let element = if is_exception { "NotPrincipal" } else { "Principal" };
        if is_allow && is_exception {
            self.unsupported(element, "this statement", "an Allow must name each caller")?;
            return Ok(Vec::new());
        }
        let kinds = written.principal.iter().chain(&written.not_principal).flatten();
        let mut callers = Vec::new();
        for (kind, name) in
            kinds.flat_map(|(kind, names)| names.0.iter().map(move |name| (*kind, name)))
        {
            let part = format!("`{name}`");
            if kind != PrincipalKind::Aws {
                self.absent(element, &part, "only users and roles can call Twinkeep")?;
            } else if is_root(name, self.account) {
                // An Allow for the account only defers to roles, and an exception for it exempts
                // nobody.
                callers.extend((!is_allow && !is_exception).then(|| Glob::new("*")));
            } else if name == "*" && !is_allow {
                callers.push(Glob::new("*"));
            } else if name == "*" {
                match listed_callers(conditions) {
                    Some(listed) => callers.extend_from_slice(listed),
                    None => self.unsupported(
                        element,
                        &part,
                        "an Allow must name each caller in full, here or in aws:PrincipalArn",
                    )?,
                }
            } else {
                match Identity::parse(name, self.account, false) {
                    Ok(identity) if is_exception && identity.is_role() => {
                        return Err(format!(
                            "{element}: at AWS, {part} does not exempt the role's sessions; write \
                             \"Principal\": \"*\" with ArnNotEquals on aws:PrincipalArn"
                        ));
                    }
                    Ok(identity) => callers.push(self.caller(element, identity, is_exception)?),
                    Err(why) => self.unsupported(element, &part, &why)?,
                }
            }
        }
        if is_exception {
            conditions.push(Condition { test: Test::Caller(callers), negated: true });
            return Ok(vec![Glob::new("*")]);
        }
        Ok(callers)
    }

    /// Returns an identity's caller. Several identities share that caller, which is reported where
    /// the statement favors it: in an Allow, or as an exception to a Deny.
    pub(super) fn caller(
        &mut self,
        element: &str,
        identity: Identity<'_>,
        is_exception: bool,
    ) -> Result<Glob, String> {
        let is_role = identity.is_role();
        let Identity { resource, caller } = identity;
        let (is_pattern, is_favored) =
            (caller.contains('*'), is_exception == (self.effect == Effect::Deny));
        let is_plain = !is_pattern && resource == format!("user/{caller}");
        if is_favored {
            match self.seen.insert((caller.clone(), is_role), resource.to_owned()) {
                Some(other) if other != resource => {
                    return Err(format!(
                        "{element}: {other} and {resource} are both the caller {caller}; rename \
                         or remove one of them"
                    ));
                }
                // The handler compares a role's full ARN with the instance's roles.
                _ if is_plain || is_role && !is_pattern => {}
                _ => self.warnings.push(format!(
                    "{element}: {resource} means the caller {caller}, with any of its \
                     cluster-wide credentials"
                )),
            }
        } else if is_pattern {
            self.warnings.push(format!(
                "{element}: {resource} matches callers' names, and a path only if a login role's \
                 AWS name or an Allow gives it; name each other role or user under a matching path"
            ));
        } else if !is_plain {
            self.warnings.push(format!(
                "{element}: {resource} restricts the caller {caller}, with any of its credentials"
            ));
        }
        if is_pattern {
            self.restrictions.push(resource.to_owned());
        }
        Ok(Glob::new(caller))
    }
}

/// The user or role that each favored caller stands for. The flag marks roles.
pub(super) type Seen = BTreeMap<(String, bool), String>;

/// Fails if a policy with patterns favors a user and a role of one name. A pattern would test
/// cluster-wide credentials against whichever of the two comes first.
pub(super) fn check_namesakes(seen: &Seen, patterns: &[String]) -> Result<(), String> {
    for ((caller, _), role) in seen.iter().filter(|((_, is_role), _)| *is_role) {
        if let Some((user, pattern)) = seen.get(&(caller.clone(), false)).zip(patterns.first()) {
            return Err(format!(
                "Statement: {user} and {role} are both the caller {caller}, so aws:PrincipalArn \
                 {pattern} cannot tell them apart; remove one of them, or replace the pattern \
                 with full ARNs"
            ));
        }
    }
    Ok(())
}

/// Returns the callers that a condition limits a statement to, if it names each in full.
fn listed_callers(conditions: &[Condition]) -> Option<&[Glob]> {
    let is_full = |name: &Glob| !name.as_str().contains('*');
    conditions.iter().filter(|one| !one.negated).find_map(|one| match &one.test {
        Test::Caller(names) if !names.is_empty() && names.iter().all(is_full) => {
            Some(names.as_slice())
        }
        _ => None,
    })
}
