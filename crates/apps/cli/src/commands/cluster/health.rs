//! Turns the nodes' statuses into the input of the [`Verdict`].

use twinkeep_client::v1;
use twinkeep_core::health::{Disk, NodeReadiness, Survey};
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::verdict::{Member, Observed, OwnState, Verdict};

use super::replication::Replication;
use super::status::{Node, Zone};

/// Judges the cluster. `seen` is the status that `zones` were built from.
pub(super) fn verdict(
    seen: &v1::GetStatusResponse,
    zones: &[Zone],
    survey: &Survey,
    has_leader: bool,
) -> Verdict {
    let member = |zone: &Zone, node: &Node| Member {
        id: node.node_id,
        label: node.label(),
        zone: zone.zone.clone(),
        is_witness: node.is_witness(),
        is_voter: node.votes(),
        is_promotion_pending: node.promotion_pending,
        is_up: node.is_up(),
        own: own_state(node, survey),
    };
    let members = zones.iter().flat_map(|zone| zone.nodes.iter().map(|node| member(zone, node)));
    let replication = seen.replication.as_ref().map(Replication::of);
    Verdict::of(&Observed {
        members: members.collect(),
        survey,
        has_leader,
        is_single_zone: seen.single_zone,
        majority_zone: Some(&*seen.majority_zone).filter(|zone| !zone.is_empty()),
        mode: replication.as_ref().map_or(Mode::Unknown, Replication::mode),
        mode_since: replication.as_ref().and_then(|replication| replication.since.as_deref()),
    })
}

/// Returns `None` for a witness, and for a node that did not respond.
pub(super) fn own_state(node: &Node, survey: &Survey) -> Option<OwnState> {
    let own = node.own.as_ref()?;
    let readiness = NodeReadiness {
        is_sealed: own.sealed,
        is_unconfirmed: own.disk_unconfirmed,
        needs_migration: own.needs_migration,
        is_audit_blocked: own.audit_blocked,
        is_disk_hung: survey.disks.get(&node.node_id) == Some(&Disk::Hung),
    };
    Some(OwnState { readiness, has_grace_ended: own.grace_ended })
}
