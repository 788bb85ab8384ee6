//! Rewrites the last state of one incarnation into the first state of the next. Offline only.

use super::{InvalidOrder, RecoveryOrder, Survivor};
use crate::admission::Approval;
use crate::apply::{self, NODE_ID_ROW, given_node_id, next_revision};
use crate::clock::UnixMs;
use crate::id::{Incarnation, NodeId, Revision};
use crate::leadership::Leadership;
use crate::lifecycle::{FullErasure, Hold, HoldCause};
use crate::name::ZoneName;
use crate::record::{
    Admission, ClusterRecord, ClusterVersion, LeadershipRecord, NodeRecord, Record, RecordKind,
    RecoveryRecord, ReplicationRecord, SealRecord, SealedRecord,
};
use crate::replication::{Mode, set_usable_up_to};
use crate::root::Staged;
use crate::signing::SignatureVerifier;
use crate::state::{Fault, Read, Table, Write};
use crate::topology::{Misplaced, NodeRole, Placement, Standing};

/// The number of log indexes reserved for each incarnation. Each incarnation starts at its own
/// range. Clients ask every node for the newest index that they have seen, and must never wait for
/// an index of an ended incarnation, whose last index is unknown. Decimal, so that indexes are easy
/// to read.
const ENTRIES_PER_INCARNATION: u64 = 1_000_000_000_000;
/// The highest incarnation whose log indexes still fit.
const INCARNATION_MAX: u64 = 1_000_000;

/// Returns the first log index of an incarnation, given the `last` entry that is kept.
#[must_use]
pub fn first_index(last: u64, begins: Incarnation) -> u64 {
    (last + 1).max(begins.get().min(INCARNATION_MAX) * ENTRIES_PER_INCARNATION)
}

/// Rewrites a state into the first state of the next incarnation: the first survivor is its only
/// node and its only voter, the other survivors are admitted, all former nodes are removed, and
/// every key version may be used.
///
/// `index` is the entry that the state will say it holds, from [`first_index`]. `now_ms` is the
/// clock of the machine where this is done. Offline only: never call it on the state of a node that
/// runs.
///
/// # Errors
/// [`Fault`] when the store fails; inside, [`InvalidOrder`] when the order is not fit. Nothing was
/// written then.
pub fn recover(
    state: &mut impl Write,
    order: &RecoveryOrder,
    approvals: &[Approval],
    index: u64,
    now_ms: UnixMs,
    verifier: &dyn SignatureVerifier,
) -> Result<Result<NodeRecord, InvalidOrder>, Fault> {
    let Some(cluster) = ClusterRecord::load(state, &())? else {
        return Err(Fault::new("the cluster is not initialized"));
    };
    // Records are written anew here, and this software would drop what only newer software has put
    // into them.
    cluster.version.check_understood()?;
    let Some(begins) = order.begins() else {
        return Err(Fault::new("a cluster has been recovered 2^64 times"));
    };
    let nodes = NodeRecord::all(state)?;
    let given = given_node_id(state)?;
    let checked = order
        .check_expiry(now_ms)
        .and_then(|()| order.check_signed(approvals, &cluster, verifier))
        .and_then(|()| order.check_nodes(&nodes, given));
    let survivors = match checked {
        Ok(survivors) => survivors,
        Err(error) => return Ok(Err(error)),
    };
    let zone = &survivors[0].placement.zone;
    let share_zone = survivors.iter().all(|survivor| survivor.placement.zone == *zone);
    let majority = Majority::of(state, &cluster, share_zone.then_some(zone))?;
    let stopped: Vec<_> = order.survivors.iter().map(|survivor| survivor.former).collect();
    remove(state, nodes, &stopped, now_ms)?;
    let first = admit(state, order, &survivors, begins)?;
    let revision = next_revision(cluster.revision)?;
    let Majority { preferred_zone, lends_majority, preferred_before } = majority;
    ClusterRecord { incarnation: begins, preferred_zone, revision, ..cluster }.store(state);
    reset_zones(state, index)?;
    Hold { id: index, cause: HoldCause::Recovery }.place(state)?;
    crate::network::Network::refresh(state)?;
    let (order, approvals) = (Some(order.clone()), approvals.to_vec());
    RecoveryRecord { begins, order, approvals, lends_majority, preferred_before }.store(state);
    Ok(Ok(first))
}

/// The zone that may hold a majority of the voters when an incarnation starts.
struct Majority {
    preferred_zone: Option<ZoneName>,
    lends_majority: bool,
    preferred_before: Option<ZoneName>,
}

impl Majority {
    /// Lends the majority to the one zone that is there, unless it may hold it anyway: until there
    /// are nodes elsewhere, there could not be two copies otherwise.
    fn of(
        state: &impl Read,
        cluster: &ClusterRecord,
        alone: Option<&ZoneName>,
    ) -> Result<Self, Fault> {
        let permanent = RecoveryRecord::permanent_preferred_zone(state, cluster)?;
        let lent_to = alone.filter(|zone| permanent.as_ref() != Some(*zone)).cloned();
        Ok(match lent_to {
            Some(zone) => Self {
                preferred_zone: Some(zone),
                lends_majority: true,
                preferred_before: permanent,
            },
            None => {
                Self { preferred_zone: permanent, lends_majority: false, preferred_before: None }
            }
        })
    }
}

/// The node that starts the next incarnation from a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstNode {
    /// SHA-256 of its public key (SPKI DER).
    pub spki_sha256: [u8; 32],
    /// Its location and addresses.
    pub placement: Placement,
    /// A seal that takes the place of all there are, with the root key under it; `None` keeps
    /// those.
    pub seal: Option<(SealRecord, SealedRecord)>,
}

/// Why nothing is restored. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// Clients and nodes would take the restored cluster for one that has ended.
    #[error(
        "incarnation {begins} cannot follow the snapshot's incarnation {saved}; specify a higher \
         number"
    )]
    NotLater {
        /// The requested incarnation.
        begins: Incarnation,
        /// The incarnation of the snapshot.
        saved: Incarnation,
    },
    /// Later incarnations could not be distinguished from it.
    #[error("incarnation {0} is too high: the maximum is {INCARNATION_MAX}")]
    TooHigh(Incarnation),
    /// The node's address does not match its configured placement.
    #[error(transparent)]
    Misplaced(#[from] Misplaced),
}

/// Rewrites a saved state into the first state of a new incarnation: one new node is the only
/// voter, and all former nodes are removed. The node's id is unused in the saved state. It may have
/// been assigned after the snapshot, but certificates also name the incarnation.
///
/// `index` is the entry that the state will say it holds, from [`first_index`]. `now_ms` is the
/// clock of the machine where this is done. Offline only.
///
/// # Errors
/// [`Fault`] when the store fails; inside, [`RestoreError`]. Nothing was written then.
pub fn restore(
    state: &mut impl Write,
    first_node: FirstNode,
    begins: Incarnation,
    index: u64,
    now_ms: UnixMs,
) -> Result<Result<NodeRecord, RestoreError>, Fault> {
    let Some(cluster) = ClusterRecord::load(state, &())? else {
        return Err(Fault::new("the cluster is not initialized"));
    };
    cluster.version.check_understood()?;
    let FirstNode { spki_sha256, placement, seal } = first_node;
    if begins <= cluster.incarnation {
        return Ok(Err(RestoreError::NotLater { begins, saved: cluster.incarnation }));
    }
    if begins.get() > INCARNATION_MAX {
        return Ok(Err(RestoreError::TooHigh(begins)));
    }
    if let Err(misplaced) = placement.check() {
        return Ok(Err(misplaced.into()));
    }
    let (id, nodes) = (fresh_node_id(state)?, NodeRecord::all(state)?);
    remove(state, nodes, &[], now_ms)?;
    delete_open_orders(state)?;
    let first = NodeRecord {
        id,
        role: NodeRole::Data,
        standing: Standing::Voter,
        placement,
        spki_sha256,
        incarnation: begins,
        revision: Revision::FIRST,
        removed_ms: None,
        peer_host: None,
    };
    first.store(state);
    if let Some((seal, root)) = seal {
        replace_seals(state, &seal, &root)?;
        // The former shares must not open a copy of the restored node's files.
        if cluster.version >= ClusterVersion::SCALING {
            FullErasure::request(state, index);
        }
    }
    state.put(Table::Cluster, NODE_ID_ROW, id.get().to_be_bytes().to_vec());
    let majority = Majority::of(state, &cluster, Some(&first.placement.zone))?;
    let Majority { preferred_zone, lends_majority, preferred_before } = majority;
    let revision = next_revision(cluster.revision)?;
    ClusterRecord { incarnation: begins, preferred_zone, revision, ..cluster }.store(state);
    reset_zones(state, index)?;
    Hold { id: index, cause: HoldCause::Restore }.place(state)?;
    crate::backup::Backups::pause(state)?;
    crate::network::Network::refresh(state)?;
    let (order, approvals) = (None, Vec::new());
    RecoveryRecord { begins, order, approvals, lends_majority, preferred_before }.store(state);
    Ok(Ok(first))
}

/// Returns the id that [`restore`] gives: one beyond all that the state has given.
///
/// # Errors
/// [`Fault`] when the store fails or every id was given.
pub fn fresh_node_id(state: &(impl Read + ?Sized)) -> Result<NodeId, Fault> {
    let recorded = NodeRecord::all(state)?.iter().map(|node| node.id).max();
    let highest = recorded.max(given_node_id(state)?).map_or(0, NodeId::get);
    let fresh = highest.checked_add(1).and_then(|id| NodeId::new(id).ok());
    fresh.ok_or_else(|| Fault::new("all node ids are used up"))
}

/// Takes every node out. Whoever waits for all nodes waits for the leases of those that may still
/// run too, from `now_ms` on: the replicated clock stood still since there was no majority, or
/// since the snapshot. Those in `stopped` have ended.
fn remove(
    state: &mut impl Write,
    nodes: Vec<NodeRecord>,
    stopped: &[NodeId],
    now_ms: UnixMs,
) -> Result<(), Fault> {
    let now = apply::now_ms(state)?.max(now_ms);
    for node in nodes.into_iter().filter(|node| node.standing != Standing::Removed) {
        let revision = next_revision(node.revision)?;
        let removed_ms = (!stopped.contains(&node.id)).then_some(now);
        NodeRecord { standing: Standing::Removed, removed_ms, revision, ..node }.store(state);
    }
    Ok(())
}

/// Records the first survivor as the only voter and admits the others for as long as the order
/// holds. Admissions of the previous incarnation are deleted, because their passes name it.
fn admit(
    state: &mut impl Write,
    order: &RecoveryOrder,
    survivors: &[NodeRecord],
    begins: Incarnation,
) -> Result<NodeRecord, Fault> {
    delete_open_orders(state)?;
    let mut recorded = survivors.iter().zip(&order.survivors);
    let (first, Survivor { node, .. }) = recorded.next().expect("checked: somebody goes on");
    let first = NodeRecord {
        id: *node,
        standing: Standing::Voter,
        incarnation: begins,
        revision: Revision::FIRST,
        removed_ms: None,
        ..first.clone()
    };
    first.store(state);
    for (record, Survivor { node, spki_sha256, .. }) in recorded {
        let (role, zone) = (record.role, record.placement.zone.clone());
        let (node, spki_sha256) = (*node, *spki_sha256);
        Admission { spki_sha256, node, role, zone, expires_ms: order.expires_ms }.store(state);
    }
    let last = order.survivors.iter().map(|survivor| survivor.node).max().unwrap_or(first.id);
    state.put(Table::Cluster, NODE_ID_ROW, last.get().to_be_bytes().to_vec());
    Ok(first)
}

/// Puts one seal into the place of all others: what opened those opens nothing here any more.
fn replace_seals(
    state: &mut impl Write,
    seal: &SealRecord,
    root: &SealedRecord,
) -> Result<(), Fault> {
    for former in SealRecord::all(state)? {
        state.delete(SealRecord::TABLE, &former.own_row());
    }
    let prefix = SealedRecord::kind_prefix(RecordKind::RootKey);
    for former in SealedRecord::list(state, &prefix, &[], usize::MAX)? {
        state.delete(SealedRecord::TABLE, &former.own_row());
    }
    seal.store(state);
    root.store(state);
    Ok(())
}

/// Deletes unused admissions and a staged root key, because they name the previous incarnation.
fn delete_open_orders(state: &mut impl Write) -> Result<(), Fault> {
    state.delete(Staged::TABLE, &Staged::row(&()));
    for open in Admission::all(state)? {
        state.delete(Admission::TABLE, &open.own_row());
    }
    Ok(())
}

/// Lets the cluster begin as one of one node does: in sync with itself, no zone preferred or
/// drained, and with every key usable, since it is as durable as it can be now.
fn reset_zones(state: &mut impl Write, index: u64) -> Result<(), Fault> {
    if let Some(record) = ReplicationRecord::load(state, &())? {
        let (since_ms, revision) = (apply::now_ms(state)?, next_revision(record.revision)?);
        ReplicationRecord { mode: Mode::Sync, since_ms, revision, index }.store(state);
    }
    if let Some(record) = LeadershipRecord::load(state, &())? {
        let (leadership, revision) = (Leadership::default(), next_revision(record.revision)?);
        LeadershipRecord { leadership, revision, ..record }.store(state);
    }
    set_usable_up_to(state, index);
    Ok(())
}
