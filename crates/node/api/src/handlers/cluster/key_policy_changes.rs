//! The part of ListAccessChanges about AWS key policies: the callers that lose access at cluster
//! version 26.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::access::Scope;
use twinkeep_core::arn::role_name;
use twinkeep_core::id::InstanceId;
use twinkeep_core::login::{LoginRole, RoleIdentity};
use twinkeep_core::name::CallerName;
use twinkeep_core::namesakes::has_stored_credentials;
use twinkeep_core::policy::{Arn, Effect, Policy, PolicyLocation, Sender, Target};
use twinkeep_core::record::{Binding, ClusterVersion};
use twinkeep_core::state::Read;
use twinkeep_core::tenancy::rule_defaults;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::records::Records;
use twinkeep_proto::v1;
use twinkeep_state::arn_conditions;

const OF_ROLE: (&str, &str) = (
    "can lose access with the tokens of a login role, because the key policy's ARNs then match \
     only with their kind and path",
    "name an STS role as role/NAME and any other login role as user/NAME, with the same path in \
     every statement",
);
const OF_CLUSTER_CREDENTIALS: (&str, &str) = (
    "can lose access with cluster-wide credentials, such as certificates, AccessKeys and JWTs, \
     because the key policy's role ARNs, paths and account conditions then apply as at AWS",
    "assume the role, or name the caller as user/NAME; for an account condition, make the key's \
     instance its only default with `twinkeep access set-default-instances`",
);
/// No single ARN matches both a role's sessions and the caller's other credentials.
const FOR_BOTH: &str = "if the caller uses both its STS role and other credentials, instead repeat \
                        its Allow in a policy of the caller, or replace a Deny that excepts it \
                        with one that names the denied callers; after the raise, the key policy \
                        can name both ARNs";

/// The login roles of the scopes on a page, by caller. They have no such index before the upgrade.
#[derive(Default)]
pub(super) struct Roles(BTreeMap<InstanceId, BTreeMap<CallerName, Vec<RoleIdentity>>>);

impl Roles {
    fn read(&mut self, state: &dyn Read, scope: InstanceId) -> Result<(), CallError> {
        if let Entry::Vacant(entry) = self.0.entry(scope) {
            let by_caller = entry.insert(BTreeMap::new());
            for role in LoginRole::page(state, scope, None, None, usize::MAX)? {
                by_caller.entry(role.settings.caller.clone()).or_default().extend(role.identity());
            }
        }
        Ok(())
    }
}

/// Returns the callers that an Allow stops naming, or a Deny starts to name.
pub(super) fn of_policy(
    records: &Records,
    roles: &mut Roles,
    place: &PolicyLocation,
    old: &Policy,
) -> Result<Vec<v1::AccessChange>, CallError> {
    let view = records.control().view();
    let is_due = records.cluster_version()? < ClusterVersion::ACCOUNT_NAMES;
    if !is_due || !matches!(place.target, Target::Key(_)) || old.source().is_none() {
        return Ok(Vec::new());
    }
    let (new, rules) = (arn_conditions::add(&*view, place.scope, old)?, rule_defaults(&*view)?);
    roles.read(&*view, place.scope)?;
    roles.read(&*view, InstanceId::CLUSTER)?;
    let (own, cluster_wide) = (&roles.0[&place.scope], &roles.0[&InstanceId::CLUSTER]);
    let mut names: BTreeSet<_> =
        new.favored_arns().filter_map(|arn| role_name(arn.resource.as_str())).collect();
    if new.favored_arns().any(Arn::is_pattern) {
        names.extend(own.keys().cloned());
    }
    let mut changes = Vec::new();
    for name in names {
        let binding = &records.caller(&name)?.binding;
        let loses = |role: Option<&RoleIdentity>, rule_default| {
            let sender = Sender { binding, role, rule_default };
            new.statements().iter().any(|statement| {
                let (before, after) = (statement.names(&name), sender.is_named(statement, &new));
                before != after && after == (statement.effect == Effect::Deny)
            })
        };
        let of_role = own.get(&name).into_iter().flatten().any(|role| loses(Some(role), None));
        let is_pinned = binding.attached.defaults.pinned;
        let by_rule: BTreeSet<_> = rules.of(name.as_str()).collect();
        let of_others = by_rule.into_iter().any(|id| loses(None, id.filter(|_| !is_pinned)))
            || loses(None, None)
                && (cluster_wide.contains_key(&name)
                    || may_have_stored_credentials(&*view, binding)?);
        let has_sts_role = own.get(&name).into_iter().flatten().any(|role| role.kind == "role/");
        let found = [of_role.then_some(OF_ROLE), of_others.then_some(OF_CLUSTER_CREDENTIALS)];
        changes.extend(found.into_iter().flatten().map(|(change, fix)| v1::AccessChange {
            caller: name.to_string(),
            policy: place.target.to_string(),
            instance_id: place.scope.to_string(),
            change: change.to_owned(),
            fix: if has_sts_role { format!("{fix}; {FOR_BOTH}") } else { fix.to_owned() },
            cluster_version: ClusterVersion::ACCOUNT_NAMES.0,
        }));
    }
    Ok(changes)
}

/// Early releases did not record certificates, but their callers have a default or a cluster-wide
/// role.
fn may_have_stored_credentials(state: &dyn Read, binding: &Binding) -> Result<bool, CallError> {
    Ok(!binding.attached.defaults.instances.is_empty()
        || binding.grants.iter().any(|grant| grant.scope == Scope::Cluster)
        || has_stored_credentials(state, &binding.caller)?)
}
