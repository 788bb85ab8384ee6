//! What a restore to an earlier point takes from the newest state in the backup (ADR 68).
//!
//! Later revocations and key disables are applied again. Other differences are only listed. Offline
//! only: none of this is a command.

mod diff;
mod review;
mod revoke;

use super::{Apply, NODE_ID_ROW, given_node_id, next_revision};
use crate::access::{Grant, Role, Scope};
use crate::ca;
use crate::clock::UnixMs;
use crate::credential::{CredentialId, Details, Serial};
use crate::id::{InstanceId, NodeId, Revision};
use crate::record::{Binding, ClusterRecord, ClusterVersion, NodeRecord, Record};
use crate::signing::SignatureVerifier;
use crate::state::{Fault, Read, Table, Write};

/// One difference between the point and the newest state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The kind of resource, such as `key` or `certificate`.
    pub kind: &'static str,
    /// Its instance, if it has one.
    pub instance: Option<InstanceId>,
    /// Its id or name.
    pub name: String,
    /// What was done, or what to review.
    pub detail: String,
}

impl Item {
    fn new(kind: &'static str, name: &impl ToString, detail: impl Into<String>) -> Self {
        Self { kind, instance: None, name: name.to_string(), detail: detail.into() }
    }

    fn within(self, instance: InstanceId) -> Self {
        Self { instance: (instance != InstanceId::CLUSTER).then_some(instance), ..self }
    }
}

/// The result of [`carry_over`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CarriedOver {
    /// The revocations and disables that were applied again.
    pub applied: Vec<Item>,
    /// The later changes that were not. Revocations that could not be stored come first.
    pub review: Vec<Item>,
    /// Whether the revocations may have left no cluster admin with a valid credential.
    pub needs_admin: bool,
}

/// Returns which of `root key`, `operators` and `CAs` differ between two states.
///
/// # Errors
/// [`Fault`] when a store fails or has no cluster.
pub fn trust_changes(point: &dyn Read, newest: &dyn Read) -> Result<Vec<&'static str>, Fault> {
    let (old, new) = (cluster_of(point)?, cluster_of(newest)?);
    let changes = [
        ("root key", old.epoch != new.epoch),
        ("operators", old.operators != new.operators || old.approvals_min != new.approvals_min),
        ("CAs", ca::trusted(point, &old)? != ca::trusted(newest, &new)?),
    ];
    Ok(changes.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect())
}

/// Applies the revocations and key disables of `newest` to `point`, and lists the other differences.
/// It repeats no deletion, and writes only what the point's cluster version stores.
///
/// `index` is the point's log index, and `now_ms` the clock of the machine where this is done.
///
/// # Errors
/// [`Fault`] when a store fails or has no cluster.
pub fn carry_over(
    point: &mut dyn Write,
    newest: &dyn Read,
    index: u64,
    now_ms: UnixMs,
    verifier: &dyn SignatureVerifier,
) -> Result<CarriedOver, Fault> {
    let cluster = cluster_of(&*point)?;
    cluster.version.check_understood()?;
    // This release would miss the kinds of revocation that only a later one has.
    cluster_of(newest)?.version.check_understood()?;
    let review = review::differences(&*point, newest)?;
    let known = highest_node_id(&*point)?;
    if let Some(highest) = highest_node_id(newest)?.filter(|id| Some(*id) > known) {
        point.put(Table::Cluster, NODE_ID_ROW, highest.get().to_be_bytes().to_vec());
    }
    let apply = offline(point, &cluster, index, now_ms, verifier);
    let mut carried = revoke::apply_again(apply, &cluster, newest)?;
    carried.review.extend(review);
    Ok(carried)
}

/// Makes the caller of a new certificate a cluster admin, and records the certificate if the cluster
/// version has such records.
///
/// # Errors
/// [`Fault`] when the store fails or has no cluster.
pub fn add_admin(
    state: &mut dyn Write,
    serial: Serial,
    details: Details,
    index: u64,
    verifier: &dyn SignatureVerifier,
) -> Result<(), Fault> {
    let cluster = cluster_of(&*state)?;
    cluster.version.check_understood()?;
    if cluster.version >= ClusterVersion::SECRETS {
        let mut apply = offline(state, &cluster, index, details.created_ms, verifier);
        apply.restore_admin(&details.caller)?;
        return apply.replace_credential(CredentialId::Certificate(serial), details);
    }
    let old = Binding::load(&*state, &details.caller)?;
    let revision = old.as_ref().map_or(Ok(Revision::FIRST), |old| next_revision(old.revision))?;
    let mut binding = Binding { revision, ..old.unwrap_or_else(|| Binding::empty(details.caller)) };
    binding.grants.push(Grant { role: Role::Admin, scope: Scope::Cluster });
    binding.grants.sort_unstable();
    binding.grants.dedup();
    binding.store(state);
    Ok(())
}

fn offline<'a>(
    state: &'a mut dyn Write,
    cluster: &ClusterRecord,
    index: u64,
    now_ms: UnixMs,
    verifier: &'a dyn SignatureVerifier,
) -> Apply<'a> {
    Apply { state, index, epoch: cluster.epoch, signed_ms: now_ms, verifier, cached_cluster: None }
}

fn cluster_of(state: &dyn Read) -> Result<ClusterRecord, Fault> {
    ClusterRecord::load(state, &())?.ok_or_else(|| Fault::new("the cluster is not initialized"))
}

fn highest_node_id(state: &dyn Read) -> Result<Option<NodeId>, Fault> {
    let recorded = NodeRecord::all(state)?.iter().map(|node| node.id).max();
    Ok(recorded.max(given_node_id(state)?))
}
