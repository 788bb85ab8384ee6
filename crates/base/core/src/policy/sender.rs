//! Decides whether a statement of a key's or secret's policy applies to a credential (ADR 111).
//!
//! An Allow needs both the caller's name and its ARN to match. A Deny needs either, so the ARN
//! tests can only take access away.

use super::{Arn, Condition, Effect, Glob, Policy, Statement, Test};
use crate::arn::Account;
use crate::id::InstanceId;
use crate::login::RoleIdentity;
use crate::record::Binding;

/// The account of a cluster-wide credential without a default instance. No instance has it.
const NO_ACCOUNT: &str = "000000000000";

/// The credential of a call.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    /// Its caller.
    pub binding: &'a Binding,
    /// Its login role, if that belongs to an instance. Other credentials are cluster-wide.
    pub role: Option<&'a RoleIdentity>,
    /// The default instance from the rule of its JWT.
    pub rule_default: Option<InstanceId>,
}

impl Sender<'_> {
    /// Tells whether a statement's principals, and its conditions on the caller, match.
    #[must_use]
    pub fn is_named(&self, statement: &Statement, policy: &Policy) -> bool {
        let caller = &self.binding.caller;
        let tests = || statement.conditions.iter().filter_map(|one| self.has_arn(one, policy));
        let is_among = || statement.principals.iter().any(|name| name.matches(caller.as_str()));
        let is_named = match statement.effect {
            Effect::Allow => statement.names(caller) && tests().all(|holds| holds),
            Effect::Deny => {
                statement.names(caller)
                    || is_among() && tests().reduce(|all, holds| all && holds) == Some(true)
            }
        };
        is_named && statement.conditions.iter().all(|one| self.has_account(one, statement.effect))
    }

    /// Returns `None` for a condition on something else.
    fn has_arn(&self, condition: &Condition, policy: &Policy) -> Option<bool> {
        let is_principal = matches!(condition.test, Test::Principal(_));
        let matches = |arn: &Arn| match (arn.role, self.role) {
            (Some(_), None) => false,
            (Some(bound), Some(role)) if is_principal && bound != role.id => false,
            _ => self.matches(arn, policy),
        };
        Some(condition.test.arns()?.iter().any(matches) != condition.negated)
    }

    /// Tells whether an ARN or a pattern matches, whichever role it is bound to.
    #[must_use]
    pub fn matches(&self, arn: &Arn, policy: &Policy) -> bool {
        if let Some(own) = self.role.and_then(RoleIdentity::resource) {
            return arn.resource.matches(own);
        }
        if !arn.is_pattern() {
            return self.may_be(arn);
        }
        // The policy's own spelling is all that is known about the path.
        match policy.favored_arns().find(|one| !one.is_pattern() && self.may_be(one)) {
            Some(spelled) => arn.resource.matches(spelled.resource.as_str()),
            None => {
                let name = Glob::new(arn.name().to_ascii_lowercase());
                self.has_kind(arn) && name.matches(self.binding.caller.as_str())
            }
        }
    }

    fn may_be(&self, arn: &Arn) -> bool {
        self.has_kind(arn) && arn.name().eq_ignore_ascii_case(self.binding.caller.as_str())
    }

    fn has_kind(&self, arn: &Arn) -> bool {
        let resource = arn.resource.as_str();
        resource == "*" || self.role.is_none_or(|role| resource.starts_with(role.kind))
    }

    /// An Allow must hold for each of the credential's accounts, and a Deny for any. A home counts
    /// only against the caller, because any tenant's Allow can create one.
    fn has_account(&self, condition: &Condition, effect: Effect) -> bool {
        let Test::Account(patterns) = &condition.test else { return true };
        let holds = |instance: Option<&InstanceId>| {
            let account = instance.map_or(NO_ACCOUNT.to_owned(), |id| Account::of(*id).to_string());
            patterns.iter().any(|pattern| pattern.matches(&account)) != condition.negated
        };
        let attached = &self.binding.attached;
        let results: Vec<_> = match self.role.map(|role| role.instance).or(self.rule_default) {
            Some(instance) => vec![holds(Some(&instance))],
            None if attached.defaults.instances.is_empty() => {
                attached.homes.iter().map(Some).chain([None]).map(holds).collect()
            }
            None => attached.defaults.instances.iter().map(Some).map(holds).collect(),
        };
        if effect == Effect::Allow { !results.contains(&false) } else { results.contains(&true) }
    }
}
