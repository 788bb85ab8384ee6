//! Divides the sessions of a full console fairly among tenants and operators.

use std::collections::{BTreeSet, HashMap};

use twinkeep_client::v1;

/// Callers that share room. An instance's admin cannot put a caller into the group of another
/// instance or of a cluster-wide role.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Group {
    ClusterRole(i32),
    /// The scope of a role or policy, or a default instance.
    Scope(String),
    /// Access only to single keys or secrets, whose instance the identity does not show.
    Other,
}

/// The groups of a caller. A caller without any access has none.
pub(crate) struct Groups(BTreeSet<Group>);

impl Groups {
    pub(crate) fn of(identity: &v1::GetCallerIdentityResponse) -> Self {
        if identity.grants.is_empty() && identity.policy_permissions.is_empty() {
            return Self(BTreeSet::new());
        }
        let grants = identity.grants.iter().filter(|grant| grant.key_id.is_empty());
        let by_role = grants.map(|grant| match grant.instance_id.as_str() {
            "" => Group::ClusterRole(grant.role),
            instance => Group::Scope(instance.to_owned()),
        });
        let scopes = identity.policies.iter().map(|policy| &policy.instance_id);
        let scopes = scopes.chain(&identity.default_instance_ids).cloned().map(Group::Scope);
        let groups: BTreeSet<_> = by_role.chain(scopes).collect();
        Self(if groups.is_empty() { [Group::Other].into() } else { groups })
    }
}

/// Returns the position of the session that makes room for `new`: the first of the largest group,
/// if that group is larger than the new caller's. Callers without access go first.
pub(crate) fn displaced(open: &[&Groups], new: &Groups) -> Option<usize> {
    let mut sizes = HashMap::<&Group, usize>::new();
    for group in open.iter().flat_map(|groups| &groups.0) {
        *sizes.entry(group).or_default() += 1;
    }
    // A caller counts in its smallest group, so an unwanted grant from another tenant does no harm.
    let size = |groups: &Groups| {
        let all = groups.0.iter().map(|group| sizes.get(group).copied().unwrap_or(0));
        all.min().unwrap_or(usize::MAX)
    };
    let largest = open.iter().map(|one| size(one)).max().filter(|most| *most > size(new))?;
    open.iter().position(|one| size(one) == largest)
}
