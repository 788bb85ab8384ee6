//! How the chain of log objects and the scheduled snapshots fit together.

use twinkeep_core::backup::{LogBackup, LogHead, Schedule};
use twinkeep_core::id::Epoch;
use twinkeep_core::record::{ClusterRecord, Record as _, RestoreRecord};
use twinkeep_core::state::{Fault, Read};
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::snapshots::Name;

/// Returns the folder that the cluster writes its log to.
pub fn folder(state: &dyn Read, cluster: &ClusterRecord) -> Result<Folder, Fault> {
    let restore = RestoreRecord::load(state, &())?.map(|restore| restore.id);
    Ok(Folder { cluster: cluster.id, incarnation: cluster.incarnation, restore })
}

/// Returns the chain's head, unless a recovery or a root key rotation has ended that chain.
pub fn current_head<'a>(cluster: &ClusterRecord, log: &'a LogBackup) -> Option<&'a LogHead> {
    let head = log.head.as_ref()?;
    ((head.incarnation, head.epoch) == (cluster.incarnation, cluster.epoch)).then_some(head)
}

/// Returns the name of the newest scheduled snapshot.
pub fn newest_snapshot(cluster: &ClusterRecord, schedule: &Schedule) -> Option<Name> {
    Name::in_cluster(cluster.id, &schedule.success.as_ref()?.name)
}

/// Tells whether a snapshot has the cluster's root key, and is not older than the chain, if any.
pub fn is_usable(snapshot: Name, cluster: &ClusterRecord, head: Option<&LogHead>) -> bool {
    snapshot.root.map_or(Epoch::FIRST, |root| root.epoch) == cluster.epoch
        && head.is_none_or(|head| snapshot.index >= head.start)
}

/// Tells whether there is a chain, and a snapshot to replay it on.
pub fn has_snapshot(cluster: &ClusterRecord, schedule: &Schedule, log: &LogBackup) -> bool {
    let both = newest_snapshot(cluster, schedule).zip(current_head(cluster, log));
    both.is_some_and(|(snapshot, head)| is_usable(snapshot, cluster, Some(head)))
}
