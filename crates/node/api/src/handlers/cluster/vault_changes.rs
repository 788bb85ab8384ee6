//! The part of ListAccessChanges about Vault's path rules: the callers that lose a path at cluster
//! version 26 (ADR 114).

use std::collections::BTreeSet;

use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{
    Capability, Effect, Policy, PolicyLocation, ResourcePattern, Target, TooManyWildcards,
    VaultAcl, VaultRoute,
};
use twinkeep_core::record::ClusterVersion;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::state::records::Records;
use twinkeep_proto::v1;

use super::access_changes::shown_scope;

/// Most paths that a change names.
const PATHS_SHOWN: usize = 3;

const LIST_FIX: &str = "add a rule with `list` for each such folder, with its final `/` and \
                        without wildcards";
const HASH_FIX: &str = "add a rule with `update` for each such path, without wildcards";

/// Returns the changes of a caller's policy.
pub(super) fn of_policy(
    records: &Records,
    place: &PolicyLocation,
    policy: &Policy,
) -> Result<Vec<v1::AccessChange>, CallError> {
    let Target::Caller(name, _) = &place.target else { return Ok(Vec::new()) };
    if records.has_vault_denies() {
        return Ok(Vec::new());
    }
    let mut found = BTreeSet::new();
    for (statement, actions) in policy.compiled() {
        for acl in statement.vault_acls() {
            let caller = records.caller(name)?;
            let needs = |action| actions.contains(action) && !keeps(&caller, place.scope, action);
            found.extend(of_lists(acl, needs).map(|change| (change, LIST_FIX)));
            found.extend(of_hashes(acl, needs).map(|change| (change, HASH_FIX)));
        }
    }
    let shown = |(change, fix): (String, &str)| v1::AccessChange {
        caller: name.to_string(),
        policy: place.target.to_string(),
        instance_id: shown_scope(place.scope),
        change,
        fix: fix.to_owned(),
        cluster_version: ClusterVersion::VAULT_DENIES.0,
    };
    Ok(found.into_iter().map(shown).collect())
}

/// Tells whether a role or an unconditional statement allows an action in the whole scope.
fn keeps(caller: &Caller, scope: InstanceId, action: Permission) -> bool {
    let policies = caller.binding.attached.policies.iter();
    let in_scope = policies.filter(|one| [scope, InstanceId::CLUSTER].contains(&one.scope));
    caller.rights.allow(action, Resource::Instance(scope))
        || in_scope.flat_map(|one| one.policy.compiled()).any(|(statement, actions)| {
            statement.effect == Effect::Allow
                && actions.contains(action)
                && statement.conditions.is_empty()
                && statement.resources.contains(&ResourcePattern::ALL)
        })
}

fn of_lists(acl: &VaultAcl, needs: impl Fn(Permission) -> bool) -> Option<String> {
    let routes = VaultRoute::of(acl.engine).iter();
    let lists = routes.filter(|route| route.capability == Capability::List);
    lists.flat_map(VaultRoute::actions).find(|action| needs(*action))?;
    match acl.withheld_lists() {
        Ok(folders) => Some(format!(
            "can no longer LIST {}, because the most specific rule for a folder's contents then \
             needs `list` too",
            named(&folders)?
        )),
        Err(TooManyWildcards) => Some(format!(
            "can lose the list of each folder in {} whose contents have a rule without `list`; \
             its rules have too many wildcards to name these folders",
            acl.mount
        )),
    }
}

fn of_hashes(acl: &VaultAcl, needs: impl Fn(Permission) -> bool) -> Option<String> {
    let mut paths = acl.withheld_hash_paths();
    paths.retain(|path| {
        let rest = acl.mount.strip_from(path).unwrap_or_default();
        let routes = VaultRoute::of(acl.engine).iter();
        let matching = routes.filter(|route| route.name_in(acl.engine, rest).is_some());
        matching.flat_map(VaultRoute::actions).any(&needs)
    });
    Some(format!(
        "can no longer POST {}, or the same with another hash, because the rule for the path \
         without a hash then applies too",
        named(&paths)?
    ))
}

/// Returns `None` if there are no paths.
fn named(paths: &[String]) -> Option<String> {
    let (shown, rest) = paths.split_at(paths.len().min(PATHS_SHOWN));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!paths.is_empty()).then(|| shown.join(", ") + &more)
}
