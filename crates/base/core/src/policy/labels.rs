//! Tracks the policies that depend on *labels*: the tags of keys and secrets, and aliases. While a
//! scope has one, a change of labels can take access away.
//!
//! Rows of the cluster table:
//!
//! | key | value |
//! |---|---|
//! | `label-policy/`, scope, target | empty: this policy depends on labels |
//! | `label-policy/`, scope | when such a policy was last removed: Unix ms, 8 bytes, big-endian |

use super::{Policy, PolicyLocation, ResourceKind, Test};
use crate::clock::now_ms;
use crate::id::InstanceId;
use crate::mount::MountEngine;
use crate::record::Record as _;
use crate::state::{Fault, Read, Table, Write};

/// How long a removed policy still counts. A node that missed the removal may hold its lease, and
/// so evaluate the policy on old labels, for up to [`crate::freshness::LEASE_MAX`].
const REMOVED_COUNTS_MS: u64 = 120_000;

/// Tells whether a change of labels in an instance can take access away.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn labels_decide_access(
    state: &(impl Read + ?Sized),
    instance: InstanceId,
) -> Result<bool, Fault> {
    for scope in [instance, InstanceId::CLUSTER] {
        let prefix = prefix(scope);
        // The time of the last removal sorts first.
        for (row, value) in state.scan(Table::Cluster, &prefix, &[], 2)? {
            if row != prefix {
                return Ok(true);
            }
            let removed_ms = <[u8; 8]>::try_from(value.as_slice())
                .map_err(|_| Fault::new("the removal time of a policy is not 8 bytes long"))?;
            if now_ms(state)?.abs_diff(u64::from_be_bytes(removed_ms)) < REMOVED_COUNTS_MS {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Records the policy that a place has now; `None` if it has none.
pub fn index_labels(
    state: &mut dyn Write,
    place: &PolicyLocation,
    policy: Option<&Policy>,
) -> Result<(), Fault> {
    let row = [prefix(place.scope), place.target.to_string().into_bytes()].concat();
    if policy.is_some_and(depends_on_labels) {
        state.put(Table::Cluster, &row, Vec::new());
    } else if state.get(Table::Cluster, &row)?.is_some() {
        let removed_ms = now_ms(&*state)?;
        state.delete(Table::Cluster, &row);
        state.put(Table::Cluster, &prefix(place.scope), removed_ms.to_be_bytes().to_vec());
    }
    Ok(())
}

/// Records all existing policies, when the cluster version is raised.
pub fn index_all_labels(state: &mut dyn Write) -> Result<(), Fault> {
    for place in PolicyLocation::list(&*state, &PolicyLocation::prefix(None), &[], usize::MAX)? {
        let (policy, _) = place.stored(&*state)?;
        index_labels(state, &place, policy.as_ref())?;
    }
    Ok(())
}

fn depends_on_labels(policy: &Policy) -> bool {
    policy.statements().iter().any(|statement| {
        statement.resources.iter().any(|pattern| {
            matches!(pattern.kind, ResourceKind::Alias(_) | ResourceKind::Transit(_))
        }) || statement.conditions.iter().any(|condition| matches!(condition.test, Test::Tag(..)))
            || statement.vault_acls().any(|acl| acl.engine == MountEngine::Transit)
    })
}

fn prefix(scope: InstanceId) -> Vec<u8> {
    [b"label-policy/".as_slice(), scope.as_bytes()].concat()
}
