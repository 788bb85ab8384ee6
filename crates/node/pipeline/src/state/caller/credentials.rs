//! Answers questions about a caller's access for all of its credentials (ADR 111).
//!
//! A credential's login role or JWT rule changes only which statements of a key's or secret's
//! policy name it. Credentials that the same statements name are therefore evaluated once.

use std::collections::BTreeMap;

use twinkeep_core::id::InstanceId;
use twinkeep_core::login::{LoginRole, RoleIdentity, RoleKey};
use twinkeep_core::policy::{Decision, Policy, Request, Sender, Subject};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::tenancy::rule_defaults;

use super::Caller;
use crate::limits::{OverLimit, check};

/// Most groups of one caller's login roles that a question evaluates.
const ROLE_GROUPS_MAX: usize = 16;

/// The credentials of a caller for which a call can be decided differently than for a certificate.
#[derive(Debug)]
pub(super) struct Credentials {
    /// The caller as the tokens of the instance's login roles have it.
    confined: Caller,
    /// One identity of each group of login roles, and the group's roles.
    roles: Vec<(RoleIdentity, Vec<RoleKey>)>,
    /// One default instance of each group of JWT rules that differs from a certificate.
    rule_defaults: Vec<InstanceId>,
}

fn policy_of(subject: Subject<'_>) -> Option<&Policy> {
    match subject {
        Subject::Key(key) => key.lifecycle.policy.as_deref(),
        Subject::Secret(secret) => secret.policy.as_deref(),
        _ => None,
    }
}

impl Caller {
    /// Prepares the caller for questions about its access to a subject. A request is then allowed
    /// if any of its credentials may make it, including the tokens of the instance's login roles.
    pub fn with_credentials(
        self,
        subject: Subject<'_>,
        state: &dyn Read,
    ) -> Result<Result<Self, OverLimit>, Fault> {
        let Some(instance) = subject.instance() else { return Ok(Ok(self)) };
        let policy = policy_of(subject);
        let naming = |role: Option<&RoleIdentity>, rule_default| -> Vec<bool> {
            let Some(policy) = policy else { return Vec::new() };
            let sender = Sender { binding: &self.binding, role, rule_default };
            policy.statements().iter().map(|one| sender.is_named(one, policy)).collect()
        };
        // Roles with one ARN are alike: only an STS role's id matters, and a caller has one.
        let mut by_arn = BTreeMap::new();
        for role in LoginRole::of_caller(state, instance, &self.name, usize::MAX)? {
            let Some(identity) = role.identity() else { continue };
            let arn = (identity.kind, identity.resource().map(str::to_owned));
            by_arn.entry(arn).or_insert((identity, Vec::new())).1.push(role.key);
        }
        let mut roles = BTreeMap::new();
        for (identity, keys) in by_arn.into_values() {
            let group = roles.entry(naming(Some(&identity), None));
            group.or_insert((identity, Vec::new())).1.extend(keys);
        }
        let hint = "the key's policy treats that many groups of one caller's login roles \
                    differently; give the roles separate callers";
        if let Err(over) = check("the number of groups", roles.len(), ROLE_GROUPS_MAX, hint) {
            return Ok(Err(over));
        }
        let mut defaults = BTreeMap::new();
        if policy.is_some() && !self.binding.attached.defaults.pinned {
            for id in rule_defaults(state)?.of(self.name.as_str()).flatten() {
                defaults.insert(naming(None, Some(id)), id);
            }
            defaults.remove(&naming(None, None));
        }
        if roles.is_empty() && defaults.is_empty() {
            return Ok(Ok(self));
        }
        let credentials = Credentials {
            confined: self.confined(instance, state)?,
            roles: roles.into_values().collect(),
            rule_defaults: defaults.into_values().collect(),
        };
        Ok(Ok(Self { credentials: Some(Box::new(credentials)), ..self }))
    }

    /// Returns the cost of a question, in statements. A login role counts as one statement.
    pub fn question_cost(&self) -> usize {
        let policies = self.binding.attached.policies.iter();
        let statements: usize = policies.map(|one| one.policy.statements().len()).sum();
        self.credentials.as_ref().map_or(statements, |all| {
            let roles: usize = all.roles.iter().map(|(_, keys)| keys.len()).sum();
            statements * (1 + all.roles.len() + all.rule_defaults.len()) + roles
        })
    }

    /// Describes the credentials that may make a request, or returns `None` if all may.
    pub fn allowed_credentials(&self, request: &Request<'_>) -> Option<Vec<String>> {
        let local = &self.binding.attached.local;
        let is_closed = request.subject.instance().is_some_and(|id| local.contains(&id))
            && !self.cluster_wide.contains(request.permission);
        let is_open = |decision: Decision<'_>| decision.is_allowed() && !is_closed;
        let by_rule: Vec<_> = self.decide_by_rule(request).map(is_open).collect();
        let plain = is_open(request.decide(&self.binding, &self.rights));
        let cluster_wide = match (plain, by_rule.contains(&!plain)) {
            (true, false) => Some("cluster-wide credentials"),
            (true, true) => Some("cluster-wide credentials, except JWTs of another account"),
            (false, true) => Some("JWTs whose rule has a matching default instance"),
            (false, false) => None,
        };
        let mut all = Vec::from_iter(cluster_wide.map(str::to_owned));
        let mut is_for_all = plain && !by_rule.contains(&false);
        for (decision, keys) in self.decide_by_role(request) {
            match decision.is_allowed() {
                true => all.extend(keys.iter().map(|key| format!("the login role {key}"))),
                false => is_for_all = false,
            }
        }
        (!is_for_all).then_some(all)
    }

    /// Returns the decision for an allowed credential, or else for one that has an Allow.
    pub(super) fn decide_for_any_credential<'a>(
        &'a self,
        request: &Request<'a>,
        mut decision: Decision<'a>,
    ) -> Decision<'a> {
        if policy_of(request.subject).is_none() {
            return decision;
        }
        let by_role = self.decide_by_role(request).map(|(decision, _)| decision);
        let mut others = self.decide_by_rule(request).chain(by_role).filter(Decision::has_allow);
        while !decision.is_allowed()
            && let Some(other) = others.next()
        {
            decision = other;
        }
        decision
    }

    fn decide_by_rule<'a>(&'a self, request: &Request<'a>) -> impl Iterator<Item = Decision<'a>> {
        self.credentials.iter().flat_map(|all| &all.rule_defaults).map(|id| {
            Request { rule_default: Some(*id), ..*request }.decide(&self.binding, &self.rights)
        })
    }

    fn decide_by_role<'a>(
        &'a self,
        request: &Request<'a>,
    ) -> impl Iterator<Item = (Decision<'a>, &'a [RoleKey])> {
        self.credentials.iter().flat_map(|all| {
            let Caller { binding, rights, .. } = &all.confined;
            all.roles.iter().map(|(role, keys)| {
                (Request { role: Some(role), ..*request }.decide(binding, rights), &keys[..])
            })
        })
    }
}
