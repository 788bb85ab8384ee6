//! `twinkeep cluster status`: the leader's view of the cluster, combined with each data node's own.
//!
//! The log indexes and the membership are the leader's, unless the command is pinned to one node.
//! Anything that no responding node can know is reported as unknown.

use std::net::SocketAddr;

use futures::future::join_all;
use serde::Serialize;
use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::{Client, v1};
use twinkeep_core::health::{BrokenLink, LinkFault, Survey};
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::verdict::Verdict;

use super::health;
use super::rate_limits::RateLimitsView;
use super::replication::Replication;
use super::zones::Leadership;
use crate::service::status::{NODE_LIMIT, combine, from_leader, named_address, removed};
use crate::ui::names;
use crate::ui::output::time;

/// The cluster as one node sees it, and how each data node says it is.
#[derive(Debug, Serialize)]
pub(super) struct Status {
    pub(super) cluster_id: String,
    pub(super) incarnation: u64,
    pub(super) cluster_version: u32,
    pub(super) timing_profile: String,
    /// The replicated time of the last change. The diagram omits it, because it is old in an idle
    /// cluster although nothing is wrong.
    pub(super) cluster_time: String,
    pub(super) health: Verdict,
    /// Whether all nodes are in one zone by design.
    pub(super) single_zone: bool,
    /// The replication mode; absent if the node reports none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replication: Option<Replication>,
    /// The preferred and the drained zone.
    pub(super) leadership: Leadership,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) snapshot_schedule: Option<ScheduleView>,
    /// Whether an operator has chosen to have no schedule.
    pub(super) backup_disabled: bool,
    /// Absent if none are stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rate_limits: Option<RateLimitsView>,
    /// The responding node.
    pub(super) asked_node_id: u64,
    /// The leader; 0 if the responding node knows none.
    pub(super) leader_node_id: u64,
    pub(super) term: u64,
    pub(super) last_log_index: u64,
    pub(super) committed_index: u64,
    pub(super) applied_index: u64,
    pub(super) zones: Vec<Zone>,
    #[serde(rename = "broken_links", serialize_with = "broken_links")]
    pub(super) survey: Survey,
}

/// Writes one entry for each faulty direction of a link.
fn broken_links<S: serde::Serializer>(survey: &Survey, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Link {
        from_node_id: u64,
        to_node_id: u64,
        state: &'static str,
    }
    serializer.collect_seq(survey.links.iter().flat_map(|link| {
        let BrokenLink { from, to, is_mutual, fault } = *link;
        let state = if fault == LinkFault::Down { "DOWN" } else { "UNSTABLE" };
        let ways = [(from, to)].into_iter().chain(is_mutual.then_some((to, from)));
        ways.map(move |(from_node_id, to_node_id)| Link { from_node_id, to_node_id, state })
    }))
}

/// A zone and its nodes.
#[derive(Debug, Serialize)]
pub(super) struct Zone {
    pub(super) zone: String,
    pub(super) vpc: String,
    pub(super) vswitch: String,
    pub(super) cidr: String,
    pub(super) nodes: Vec<Node>,
}

/// A member.
#[derive(Debug, Serialize)]
pub(super) struct Node {
    pub(super) node_id: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(serialize_with = "names::serialize")]
    pub(super) role: v1::NodeRole,
    #[serde(serialize_with = "names::serialize")]
    pub(super) standing: v1::Standing,
    /// Whether it was promoted, but does not vote yet; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) promotion_pending: bool,
    pub(super) leads: bool,
    pub(super) client_address: String,
    pub(super) peer_address: String,
    /// Whether a responding node had recent contact with this node; `null` if unknown.
    pub(super) reachable: Option<bool>,
    /// How many committed log entries it does not hold or has not applied; absent if that is not
    /// known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) entries_behind: Option<u64>,
    /// Whether the leader finds that its disk or link delays entries; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) slow: bool,
    /// The progress of the snapshot that the leader is sending it; absent without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) snapshot_percent: Option<u32>,
    /// The node's own report; absent for a witness and for an unreachable node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) own: Option<NodeReport>,
}

/// A node's own status report.
#[derive(Debug, Serialize)]
pub(super) struct NodeReport {
    /// The address at which the node responded.
    #[serde(skip)]
    pub(super) address: String,
    pub(super) sealed: bool,
    pub(super) sealed_by_operator: bool,
    pub(super) auto_unseal: Vec<String>,
    pub(super) disk_unconfirmed: bool,
    /// Whether it serves no callers until the cluster is migrated; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) needs_migration: bool,
    /// Whether it refuses calls because its audit log accepts no records; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) audit_blocked: bool,
    /// The seconds left of an operator's override for a lost quorum; absent without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keep_serving_s: Option<u32>,
    /// Whether it has been stale for longer than every grace period; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) grace_ended: bool,
    pub(super) applied_index: u64,
    pub(super) software_version: String,
    /// Until when the node's zone is known to hold every acknowledged change; absent if it does not
    /// know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) zone_complete_until: Option<String>,
}

impl Status {
    pub(super) fn mode(&self) -> Mode {
        self.replication.as_ref().map_or(Mode::Unknown, Replication::mode)
    }

    /// Queries the cluster. With `pinned`, shows the view of that one node.
    pub(super) async fn of(client: &Client, pinned: bool) -> Result<Self, twinkeep_client::Error> {
        Self::with_endpoints(client, pinned, &[]).await
    }

    /// As [`Self::of`], and also looks for unreachable nodes at the host names in `endpoints`.
    pub(super) async fn with_endpoints(
        client: &Client,
        pinned: bool,
        endpoints: &[String],
    ) -> Result<Self, twinkeep_client::Error> {
        let client = client.any_state();
        let seen = from_leader(&client, pinned).await?;
        let members = seen.members.iter().filter(|member| !removed(member));
        let asked = members.clone().map(|member| ask(&client, member, endpoints));
        let own = join_all(asked).await;
        let mut views: Vec<_> = own.iter().flatten().map(|(_, view)| view.clone()).collect();
        if views.iter().all(|view| view.node_id != seen.node_id) {
            // Its recorded address may not be reachable from here.
            views.push(seen.clone());
        }
        let survey = combine(&seen.members, &views, Survey::of);
        let nodes = members.zip(own).map(|(member, own)| Node::of(member, own, &seen, &survey));
        let zones = by_zone(nodes.collect());
        let replication = seen.replication.as_ref().map(Replication::of);
        // The verdict is about the cluster, also if a pinned node has lost its leader.
        let leads = |view: &v1::GetStatusResponse| {
            view.observations.as_ref().is_some_and(|observed| observed.leader_confirmed)
        };
        let has_leader = seen.leader_node_id != 0 || views.iter().any(leads);
        Ok(Self {
            health: health::verdict(&seen, &zones, &survey, has_leader),
            single_zone: seen.single_zone,
            replication,
            leadership: Leadership::of(seen.leadership),
            snapshot_schedule: seen.snapshot_schedule.map(ScheduleView::of),
            backup_disabled: seen.backup_disabled,
            rate_limits: seen.rate_limits.map(RateLimitsView::of),
            cluster_time: time(seen.cluster_time_unix_ms),
            zones,
            survey,
            cluster_id: seen.cluster_id,
            incarnation: seen.incarnation,
            cluster_version: seen.cluster_version,
            timing_profile: seen.timing_profile,
            asked_node_id: seen.node_id,
            leader_node_id: seen.leader_node_id,
            term: seen.term,
            last_log_index: seen.last_log_index,
            committed_index: seen.committed_index,
            applied_index: seen.applied_index,
        })
    }
}

/// Whether a member is reachable, as far as the responding node can know. The leader is in contact
/// with every member; other nodes know only about the leader and themselves.
pub(super) fn heard(member: &v1::Member, seen: &v1::GetStatusResponse) -> Option<bool> {
    let leads = seen.leader_node_id == seen.node_id && seen.node_id != 0;
    if member.reachable || [seen.node_id, seen.leader_node_id].contains(&member.node_id) {
        return Some(true);
    }
    leads.then_some(false)
}

fn by_zone(nodes: Vec<(v1::Placement, Node)>) -> Vec<Zone> {
    let mut zones: Vec<Zone> = Vec::new();
    for (place, node) in nodes {
        match zones.iter_mut().find(|zone| zone.zone == place.zone) {
            Some(zone) => zone.nodes.push(node),
            None => zones.push(Zone {
                zone: place.zone,
                vpc: place.vpc,
                vswitch: place.vswitch,
                cidr: place.cidr,
                nodes: vec![node],
            }),
        }
    }
    zones.sort_by(|a, b| a.zone.cmp(&b.zone));
    zones
}

impl Node {
    fn of(
        member: &v1::Member,
        own: Option<(String, v1::GetStatusResponse)>,
        seen: &v1::GetStatusResponse,
        survey: &Survey,
    ) -> (v1::Placement, Self) {
        let place = member.placement.clone().unwrap_or_default();
        let own = own.map(|(address, status)| NodeReport::of(address, status));
        // The leader notices a stop a second before the others' reports expire.
        let is_cut_off = survey.links.iter().any(|link| link.touches(member.node_id));
        let is_alive = member.slow || is_cut_off || survey.disks.contains_key(&member.node_id);
        let reachable = match heard(member, seen) {
            Some(false) if !is_alive => Some(false),
            _ if survey.running.contains(&member.node_id) => Some(true),
            // Without a leader, the data nodes' probes are the only evidence.
            None if seen.leader_node_id == 0 && !survey.stale.is_empty() => Some(false),
            heard => heard,
        };
        let at = match &own {
            Some(own) => Some(own.applied_index),
            None => Some(member.matched_index).filter(|&index| index > 0),
        };
        let node = Self {
            node_id: member.node_id,
            name: member.name.clone(),
            role: member.role(),
            standing: member.standing(),
            promotion_pending: member.promotion_pending,
            leads: member.node_id == seen.leader_node_id,
            client_address: place.client_address.clone(),
            peer_address: place.peer_address.clone(),
            reachable,
            entries_behind: at.map(|index| seen.committed_index.saturating_sub(index)),
            slow: member.slow,
            snapshot_percent: member.snapshot_percent,
            own,
        };
        (place, node)
    }

    /// Returns its id, and its name if it has one.
    pub(super) fn label(&self) -> String {
        super::names::label(self.node_id, &self.name)
    }

    /// Whether it is a witness, which has no callers.
    pub(super) fn is_witness(&self) -> bool {
        self.role == v1::NodeRole::Witness
    }

    /// Whether quorums count its vote.
    pub(super) fn votes(&self) -> bool {
        self.standing == v1::Standing::Voter && !self.promotion_pending
    }

    /// Whether the node responded or is reachable by its peers; `None` if no queried node can know.
    pub(super) fn is_up(&self) -> Option<bool> {
        if self.own.is_some() { Some(true) } else { self.reachable }
    }
}

impl NodeReport {
    fn of(address: String, status: v1::GetStatusResponse) -> Self {
        let seal = status.seal.unwrap_or_default();
        Self {
            address,
            sealed: status.sealed,
            sealed_by_operator: seal.sealed_by_operator,
            auto_unseal: seal.auto_unseal,
            disk_unconfirmed: status.disk_unconfirmed,
            needs_migration: status.needs_migration,
            keep_serving_s: (status.observations.as_ref())
                .map(|observed| observed.keep_serving_s)
                .filter(|seconds| *seconds > 0),
            grace_ended: status.observations.as_ref().is_some_and(|observed| observed.grace_ended),
            audit_blocked: status.observations.is_some_and(|observed| observed.audit_blocked),
            applied_index: status.applied_index,
            software_version: status.software_version,
            zone_complete_until: status
                .replication
                .map(|replication| replication.zone_complete_until_unix_ms)
                .filter(|until| *until > 0)
                .map(time),
        }
    }
}

/// Returns a data node's own status, and the address at which it responded.
async fn ask(
    client: &Client,
    member: &v1::Member,
    endpoints: &[String],
) -> Option<(String, v1::GetStatusResponse)> {
    let place = member.placement.as_ref().filter(|_| member.role() == v1::NodeRole::Data)?;
    let at = |address: String| async move {
        let node = client.at(&address)?.with_deadline(NODE_LIMIT);
        // An unreachable node is not an error: the diagram shows it as silent.
        let status = node.get_status(v1::GetStatusRequest::default()).await.ok()?;
        // Otherwise it is a former node at the same address.
        (status.node_id == member.node_id).then_some((address, status))
    };
    if let Some(own) = at(place.client_address.clone()).await {
        return Some(own);
    }
    let mut names = endpoints.to_vec();
    names.retain(|address| address.parse::<SocketAddr>().is_err());
    names.extend(named_address(place).filter(|name| !endpoints.contains(name)));
    let asked: Vec<_> = names.into_iter().map(&at).collect();
    join_all(asked).await.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leader_reports_a_member_as_unreachable() {
        let seen = |node_id, leader_node_id| v1::GetStatusResponse {
            node_id,
            leader_node_id,
            ..Default::default()
        };
        let member = |node_id, reachable| v1::Member { node_id, reachable, ..Default::default() };
        assert_eq!(heard(&member(5, false), &seen(1, 1)), Some(false));
        assert_eq!(heard(&member(5, true), &seen(1, 1)), Some(true));
        assert_eq!(heard(&member(5, false), &seen(2, 1)), None);
        assert_eq!(heard(&member(1, false), &seen(2, 1)), Some(true), "it follows the leader");
        assert_eq!(heard(&member(2, false), &seen(2, 0)), Some(true), "it has answered");
        assert_eq!(heard(&member(5, false), &seen(0, 0)), None);
    }
}
