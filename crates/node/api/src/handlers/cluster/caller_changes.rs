//! The part of ListAccessChanges that depends on a caller's roles and policies together: the rules
//! of ADR 115 and ADR 116, which start at cluster version 26.

use std::collections::BTreeSet;

use twinkeep_core::access::{Permission as P, Resource};
use twinkeep_core::approvals::{FormerAdmin, RuleIndex};
use twinkeep_core::credential::RuleDefaults;
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{Effect, Request, Subject};
use twinkeep_core::record::ClusterVersion as V;
use twinkeep_core::tenancy::rule_defaults;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::state::records::Records;
use twinkeep_proto::v1;

use super::access_changes::{Change, shown_scope};

const WAITING_WRITES: Change = (
    "needs approval for a write that erases an older version of a secret, even its own, because \
     it is an admin",
    "have a caller without ADMIN write these secrets",
);
const USED_ALIASES: Change = (
    "can no longer give an alias that has been in use to imported or external key material",
    "if it rotates such keys by moving an alias, also give it KEY_USER or ADMIN on the instance, \
     or have a caller with one of these roles move the alias",
);
const JWT_LOGINS: Change = (
    "can no longer create credentials, login roles or issuers with the token of a JWT login that \
     names no role",
    "send the JWT itself as the bearer token, or call with a certificate or a stored token",
);

/// What the login tokens of `JWT_LOGINS` lose.
const CREATES_CREDENTIAL: [P; 7] = [
    P::IssueCallerCertificate,
    P::CreateToken,
    P::CreateAccessKey,
    P::CreateClientKey,
    P::PutJwtIssuer,
    P::PutLoginRole,
    P::CreateSecretId,
];

/// The state that the changes of all callers depend on.
pub(super) struct CallerChanges<'a> {
    records: &'a Records,
    version: V,
    /// The scopes with an approval rule.
    ruled: BTreeSet<InstanceId>,
    jwt_rules: RuleDefaults,
}

impl<'a> CallerChanges<'a> {
    pub(super) fn read(records: &'a Records) -> Result<Self, CallError> {
        let view = records.control().view();
        Ok(Self {
            records,
            version: records.cluster_version()?,
            ruled: RuleIndex::current(&*view)?.scopes,
            jwt_rules: rule_defaults(&*view)?,
        })
    }

    /// Returns a caller's changes, and adds the number of instances that it examines to `work`.
    pub(super) fn of(
        &self,
        caller: &Caller,
        work: &mut usize,
    ) -> Result<Vec<v1::AccessChange>, CallError> {
        let mut found = Vec::new();
        if self.version < V::APPROVAL_REVIEWS {
            let scopes = self.waiting_writes(caller, work).into_iter();
            found.extend(scopes.map(|scope| (scope, WAITING_WRITES, V::APPROVAL_REVIEWS)));
        }
        if self.version < V::LOGIN_DELEGATION {
            let scopes = self.used_aliases(caller, work)?.into_iter();
            found.extend(scopes.map(|scope| (scope, USED_ALIASES, V::LOGIN_DELEGATION)));
        }
        if (V::LOGINS..V::LOGIN_DELEGATION).contains(&self.version)
            && CREATES_CREDENTIAL.into_iter().any(|action| caller.holds(action))
            && self.jwt_rules.name(caller.name.as_str())
        {
            found.push((InstanceId::CLUSTER, JWT_LOGINS, V::LOGIN_DELEGATION));
        }
        let shown = |(scope, (change, fix), version): (_, Change, V)| v1::AccessChange {
            caller: caller.name.to_string(),
            policy: String::new(),
            instance_id: shown_scope(scope),
            change: change.to_owned(),
            fix: fix.to_owned(),
            cluster_version: version.0,
        };
        Ok(found.into_iter().map(shown).collect())
    }

    /// Returns the instances under a rule in which the caller is an admin and writes secrets. A
    /// cluster admin's writes wait already.
    fn waiting_writes(&self, caller: &Caller, work: &mut usize) -> Vec<InstanceId> {
        if caller.binding.is_cluster_admin() {
            return Vec::new();
        }
        let administered = caller.binding.grants.iter().copied().filter_map(FormerAdmin::scope_of);
        let is_ruled =
            |id: &InstanceId| self.ruled.contains(id) || self.ruled.contains(&InstanceId::CLUSTER);
        // A secret's own policy can allow the write too.
        let writes = |id: &InstanceId| {
            *work += 1;
            caller.binding.attached.shared.contains_key(id)
                || may(caller, *id, [P::PutSecretValue, P::PatchSecretValue])
        };
        administered.filter(is_ruled).filter(writes).collect()
    }

    /// Returns the instances in which the caller sets aliases and cannot read the keys' data, or
    /// only [`InstanceId::CLUSTER`] if it sets aliases cluster-wide.
    fn used_aliases(
        &self,
        caller: &Caller,
        work: &mut usize,
    ) -> Result<Vec<InstanceId>, CallError> {
        const ACTIONS: [P; 2] = [P::CreateAlias, P::UpdateAlias];
        if !ACTIONS.into_iter().any(|action| caller.holds(action)) {
            return Ok(Vec::new());
        }
        let mut loses = |id: &InstanceId| {
            *work += 1;
            let subject = Subject::Instance(*id);
            // Cluster version 22 refuses the last kind of caller every alias on such material.
            may(caller, *id, ACTIONS)
                && !caller.may_read_later_data(&Request::new(P::Decrypt, subject, None))
                && caller.binding.denies_use_of_name(subject).is_none()
        };
        if ACTIONS.into_iter().any(|action| caller.cluster_wide.contains(action)) {
            let loses_any = self.records.instances()?.unreleased().iter().any(&mut loses);
            return Ok(Vec::from_iter(loses_any.then_some(InstanceId::CLUSTER)));
        }
        Ok(self.records.instances_of(caller)?.iter().copied().filter(loses).collect())
    }
}

/// Tells whether a role or a caller's policy may allow one of the actions somewhere in an instance.
fn may(caller: &Caller, instance: InstanceId, actions: [P; 2]) -> bool {
    actions.into_iter().any(|action| {
        let policies = caller.binding.attached.policies.iter();
        let in_scope = policies.filter(|one| [instance, InstanceId::CLUSTER].contains(&one.scope));
        let has_allow = caller.rights.allow(action, Resource::Instance(instance))
            || in_scope.flat_map(|one| one.policy.compiled()).any(|(statement, allowed)| {
                statement.effect == Effect::Allow
                    && allowed.contains(action)
                    && statement
                        .resources
                        .iter()
                        .any(|one| one.instance.is_none_or(|id| id == instance))
            });
        let request = Request::new(action, Subject::Instance(instance), None).at_best();
        has_allow && caller.decide(&request).denied_by.is_none()
    })
}
