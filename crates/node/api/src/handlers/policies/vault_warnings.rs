//! What a policy's Vault path rules do not achieve. A translation has none of the warnings about
//! actions and other statements, which come from later edits.

use std::collections::BTreeSet;

use twinkeep_core::access::PermissionSet;
use twinkeep_core::mount::MountEngine;
use twinkeep_core::policy::{
    Policy, PolicyLocation, TooManyWildcards, VaultAcl, VaultRoute, touches,
};
use twinkeep_core::state::Fault;
use twinkeep_pipeline::state::records::Records;

/// Most warnings about one policy.
const WARNINGS_MAX: usize = 16;

/// Returns the warnings about the path rules of a policy.
pub(super) fn of(
    records: &Records,
    place: &PolicyLocation,
    policy: &Policy,
) -> Result<Vec<String>, Fault> {
    let mut acls = Vec::new();
    for (index, (statement, actions)) in policy.compiled().enumerate() {
        acls.extend(statement.vault_acls().map(|acl| (index, acl, *actions)));
    }
    if acls.is_empty() {
        return Ok(Vec::new());
    }
    let instance = records.instance(place.scope)?;
    let mut warnings = Vec::new();
    for &(index, acl, _) in &acls {
        let mounts = instance.iter().flat_map(|one| one.settings.properties.mounts.iter());
        let mut engines = mounts.filter(|(path, _)| **path == acl.mount).map(|(_, engine)| engine);
        let engine = engines.next().unwrap_or(acl.engine);
        let same = acls.iter().filter(|(_, other, _)| *other == acl);
        let actions = same.fold(PermissionSet::default(), |all, (.., more)| all.union(*more));
        let others: Vec<_> = acls.iter().map(|(_, other, _)| *other).collect();
        let found = if acl.suits(engine) {
            [missing_actions(acl, engine, actions), misplaced(acl, &others), lists(acl)].concat()
        } else {
            vec![format!(
                "its rules were written for another engine or KV version at {}, so the caller's \
                 Vault requests there are refused; update the policy's paths, and put it again",
                acl.mount
            )]
        };
        warnings.extend(found.into_iter().map(|text| format!("Statement[{index}]: {text}")));
    }
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.split_off(WARNINGS_MAX - 1).len();
        warnings.push(format!("{more} more warnings are not shown; fix those above first"));
    }
    Ok(warnings)
}

fn missing_actions(acl: &VaultAcl, engine: MountEngine, actions: PermissionSet) -> Vec<String> {
    let warning = |(pattern, granted): (&String, _)| {
        let routes = VaultRoute::opened_by(&acl.mount, engine, pattern, granted);
        let missing = routes.flat_map(VaultRoute::actions).filter(|one| !actions.contains(*one));
        let names: BTreeSet<_> = missing.map(|one| format!("kms:{}", one.action())).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the rule for {pattern:?} allows less than in Vault; add {} to Action",
                Vec::from_iter(names).join(", ")
            )
        })
    };
    acl.rules.iter().filter_map(warning).collect()
}

/// Describes the first `deny` that would not restrict the caller.
pub(super) fn first_undone_deny(policy: &Policy) -> Option<String> {
    let acls = || {
        let all = policy.statements().iter().enumerate();
        all.flat_map(|(index, one)| one.vault_acls().map(move |acl| (index, acl)))
    };
    let others: Vec<_> = acls().map(|(_, acl)| acl).collect();
    acls().find_map(|(index, acl)| {
        undone_denies(acl, &others).next().map(|text| format!("Statement[{index}]: {text}"))
    })
}

/// Finds the denies that another statement lacks, although they match its mount.
fn undone_denies(acl: &VaultAcl, others: &[&VaultAcl]) -> impl Iterator<Item = String> {
    let denies = acl.rules.iter().filter(|(_, granted)| granted.is_empty());
    denies.filter_map(|(pattern, _)| {
        let other = others.iter().find(|other| {
            touches(pattern, other.mount.as_str()) && !other.rules.contains_key(pattern)
        })?;
        Some(format!(
            "the deny on {pattern:?} does not restrict another statement for the mount {}; add it \
             there too",
            other.mount
        ))
    })
}

/// Finds the rules that are not in the statement of a mount that they match. Only a policy of an
/// earlier release has some.
fn misplaced(acl: &VaultAcl, others: &[&VaultAcl]) -> Vec<String> {
    let outside = acl.rules.keys().filter(|pattern| !touches(pattern, acl.mount.as_str()));
    let warning = |pattern| {
        format!(
            "the rule for {pattern:?} has no effect, because it is outside the mount {}; move it \
             to the statement of its own mount",
            acl.mount
        )
    };
    outside.map(warning).chain(undone_denies(acl, others)).collect()
}

fn lists(acl: &VaultAcl) -> Vec<String> {
    let warning = |folder: String| {
        format!(
            "listing {folder:?} is denied, although some versions of Vault or OpenBao allow it; \
             to decide, add a rule without wildcards for that folder"
        )
    };
    match acl.disputed_lists() {
        Ok(folders) => folders.into_iter().map(warning).collect(),
        Err(TooManyWildcards) => {
            vec![
                "it has too many wildcards to check its lists; use fewer paths with `+`".to_owned(),
            ]
        }
    }
}
