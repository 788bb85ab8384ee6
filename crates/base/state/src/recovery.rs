//! Rewrites the last state of one incarnation into the first state of the next. Offline only.
//!
//! Every state must have been [migrated](crate::legacy::migrate) first.

use twinkeep_core::admission::Approval;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{Incarnation, NodeId, Revision};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::lifecycle::{FullErasure, Hold, HoldCause};
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::{
    Admission, ClusterRecord, LeadershipRecord, NodeRecord, Pages, Record, RecordKind,
    RecoveryRecord, ReplicationRecord, RestoreRecord, SealRecord, SealedRecord,
};
use twinkeep_core::recovery::{InvalidOrder, RecoveryOrder, Survivor};
use twinkeep_core::replication::{Mode, set_usable_up_to};
use twinkeep_core::root::Staged;
use twinkeep_core::rules::numbering::{INCARNATION_MAX, reserved_secret_versions};
use twinkeep_core::secret::Secret;
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::{Fault, Read, Table, Write};
use twinkeep_core::topology::{Misplaced, NodeRole, Placement, Standing};

pub use crate::apply::carry_over::{
    CarriedOver, Effect, Item, add_admin, carry_over, trust_changes, unknown_rows,
};
use crate::apply::{self, NODE_ID_ROW, cluster_of, given_node_id, next_revision};

/// Rewrites a state into the first state of the next incarnation: the first survivor is its only
/// node and its only voter, the other survivors are admitted, all former nodes are removed, and
/// every key version may be used.
///
/// `index` is the entry that the state will say it holds, from
/// [`twinkeep_core::recovery::first_index`]. `now_ms` is the clock of the machine where this is
/// done. Offline only: never call it on the state of a node that runs.
///
/// # Errors
/// [`Fault`] when the store fails; inside, [`InvalidOrder`] when the order is not fit. Nothing was
/// written then.
pub fn recover(
    state: &mut dyn Write,
    order: &RecoveryOrder,
    approvals: &[Approval],
    index: u64,
    now_ms: UnixMs,
    verifier: &dyn SignatureVerifier,
) -> Result<Result<NodeRecord, InvalidOrder>, Fault> {
    let cluster = cluster_of(state)?;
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
    let cluster = ClusterRecord { incarnation: begins, preferred_zone, revision, ..cluster };
    cluster.store(state);
    skip_secret_versions(state, &cluster)?;
    apply::pause_rotations(state, now_ms)?;
    reset_zones(state, index)?;
    Hold { id: index, cause: HoldCause::Recovery }.place(state)?;
    twinkeep_core::network::Network::refresh(state)?;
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
        state: &dyn Read,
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
    /// What the cluster records about the restore.
    pub point: RestorePoint,
}

/// The point in the backup that a restore returns to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The restore's random id.
    pub id: [u8; 16],
    /// The log index of the last entry that is restored.
    pub index: u64,
    /// The time of the restored state.
    pub unix_ms: UnixMs,
    /// The id of the restore before this one, if there was one.
    pub previous: Option<[u8; 16]>,
    /// The data nodes of the newest state in the backup.
    pub former_nodes: Vec<NodeId>,
}

impl RestorePoint {
    /// Describes a point. The previous restore and the former nodes come from `newest`, because the
    /// audit trail goes on until then.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn new(
        id: [u8; 16],
        index: u64,
        unix_ms: UnixMs,
        newest: &(impl Read + ?Sized),
    ) -> Result<Self, Fault> {
        let previous = RestoreRecord::load(newest, &())?.map(|record| record.id);
        let former_nodes = NodeRecord::all(newest)?
            .into_iter()
            .filter(|node| node.role == NodeRole::Data && node.standing != Standing::Removed)
            .map(|node| node.id)
            .collect();
        Ok(Self { id, index, unix_ms, previous, former_nodes })
    }

    fn into_record(self, begins: Incarnation, at_ms: UnixMs) -> RestoreRecord {
        let Self { id, index: point_index, unix_ms: point_ms, previous, former_nodes } = self;
        RestoreRecord {
            begins,
            id,
            previous,
            at_ms,
            point_index,
            point_ms,
            former_nodes,
            is_recorded: false,
        }
    }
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
/// `index` is the entry that the state will say it holds, from
/// [`twinkeep_core::recovery::first_index`]. `now_ms` is the clock of the machine where this is
/// done. Offline only.
///
/// # Errors
/// [`Fault`] when the store fails; inside, [`RestoreError`]. Nothing was written then.
pub fn restore(
    state: &mut dyn Write,
    first_node: FirstNode,
    begins: Incarnation,
    index: u64,
    now_ms: UnixMs,
) -> Result<Result<NodeRecord, RestoreError>, Fault> {
    let cluster = cluster_of(state)?;
    let FirstNode { spki_sha256, placement, seal, point } = first_node;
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
        FullErasure::request(state, index);
    }
    state.put(Table::Cluster, NODE_ID_ROW, id.get().to_be_bytes().to_vec());
    let majority = Majority::of(state, &cluster, Some(&first.placement.zone))?;
    let Majority { preferred_zone, lends_majority, preferred_before } = majority;
    let revision = next_revision(cluster.revision)?;
    let cluster = ClusterRecord { incarnation: begins, preferred_zone, revision, ..cluster };
    cluster.store(state);
    skip_secret_versions(state, &cluster)?;
    apply::pause_rotations(state, now_ms)?;
    reset_zones(state, index)?;
    Hold { id: index, cause: HoldCause::Restore }.place(state)?;
    twinkeep_core::backup::Backups::pause(state)?;
    point.into_record(begins, now_ms).store(state);
    twinkeep_core::network::Network::refresh(state)?;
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

/// Makes every secret number its next version in the new incarnation's range.
fn skip_secret_versions(state: &mut dyn Write, cluster: &ClusterRecord) -> Result<(), Fault> {
    let versions_added = reserved_secret_versions(cluster);
    let mut pages = Pages::new(Secret::PREFIX);
    while let Some(page) = pages.read::<Secret>(state)? {
        for secret in page.into_iter().filter(|secret| secret.versions_added < versions_added) {
            Secret { versions_added, ..secret }.store(state);
        }
    }
    Ok(())
}

/// Takes every node out. Whoever waits for all nodes waits for the leases of those that may still
/// run too, from `now_ms` on: the replicated clock stood still since there was no majority, or
/// since the snapshot. Those in `stopped` have ended.
fn remove(
    state: &mut dyn Write,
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
    state: &mut dyn Write,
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
    state: &mut dyn Write,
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
fn delete_open_orders(state: &mut dyn Write) -> Result<(), Fault> {
    state.delete(Staged::TABLE, &Staged::row(&()));
    for open in Admission::all(state)? {
        state.delete(Admission::TABLE, &open.own_row());
    }
    Ok(())
}

/// Lets the cluster begin as one of one node does: in sync with itself, no zone preferred or
/// drained, and with every key usable, since it is as durable as it can be now.
fn reset_zones(state: &mut dyn Write, index: u64) -> Result<(), Fault> {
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
