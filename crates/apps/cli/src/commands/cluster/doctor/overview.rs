//! The doctor's report in the form that the console shows.

use std::time::Duration;

use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::Client;
use twinkeep_console::health::{Backup, Finding, Health, Loss, Lost, Node, Role, State, Zone};
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::{Level, Report};

use super::super::status::{self, Status};
use super::collect;
use crate::commands::audit::values;

/// Peers report a node as reachable for a second after it has died.
const SETTLE_TIME: Duration = Duration::from_millis(1500);

pub(crate) async fn overview(client: &Client) -> anyhow::Result<Health> {
    let health = Box::pin(survey(client)).await?;
    if health.findings.iter().all(|one| one.code != "node-deaf") {
        return Ok(health);
    }
    tokio::time::sleep(SETTLE_TIME).await;
    Box::pin(survey(client)).await
}

async fn survey(client: &Client) -> anyhow::Result<Health> {
    let status = Status::of(client, false).await?;
    let (facts, diagnoses) = collect::facts(client, &status, None).await?;
    let Report { survives, findings, verdict, .. } = Report::of(&facts);
    let zones = status.zones.iter().map(|zone| Zone {
        name: zone.zone.clone(),
        cidr: zone.cidr.clone(),
        nodes: zone.nodes.iter().map(node).collect(),
    });
    let label = |id: u64| {
        let mut nodes = status.zones.iter().flat_map(|zone| &zone.nodes);
        let named = nodes.find(|node| node.node_id == id && !node.name.is_empty());
        named.map_or_else(|| id.to_string(), |node| node.name.clone())
    };
    let losses = survives.into_iter().map(|one| Loss {
        what: lost(one.lost, label),
        keys: one.keys && one.without_hsm.is_empty(),
        writes: one.changes,
        durable: one.durable,
    });
    let findings = findings.into_iter().filter(|one| one.caused_by.is_none()).map(|one| Finding {
        code: one.code,
        is_warning: one.level == Level::Warning,
        instances: one.instances,
        subject: one.parts.subject.map(label),
        statement: one.parts.statement,
        detail: one.parts.detail,
        action: one.parts.remedy.action,
        reference: one.parts.remedy.reference,
    });
    Ok(Health {
        is_single_zone: status.single_zone,
        // Without a leader, the last recorded mode says nothing about the present.
        replication: match verdict.service.writes_work && facts.is_mode_known() {
            true => facts.mode,
            false => Mode::Unknown,
        },
        verdict,
        cluster_version: status.cluster_version,
        timing_profile: status.timing_profile.clone(),
        rate_limits: status.rate_limits.unwrap_or_default().rates(),
        backup: backup(status.snapshot_schedule.as_ref()),
        zones: zones.collect(),
        losses: losses.collect(),
        findings: findings.collect(),
        traffic: diagnoses.into_iter().map(|one| one.traffic).collect(),
    })
}

fn lost(lost: twinkeep_doctor::Lost, label: impl Fn(u64) -> String) -> Lost {
    use twinkeep_doctor::Lost as Found;
    match lost {
        Found::AnyNode => Lost::AnyNode,
        Found::Node(id) => Lost::Node(label(id)),
        Found::Zone(zone) => Lost::Zone(zone),
        Found::Witness => Lost::Witness,
        Found::ZoneAndWitness(zone) => Lost::ZoneAndWitness(zone),
    }
}

fn backup(schedule: Option<&ScheduleView>) -> Backup {
    let Some(schedule) = schedule else { return Backup::Unscheduled };
    match &schedule.log {
        None if schedule.paused => Backup::Paused,
        None => Backup::Snapshots,
        Some(log) if log.awaits_snapshot => Backup::AwaitsSnapshot,
        Some(log) => Backup::Continuous {
            lag: values::duration(log.lag_s),
            is_healthy: !(log.lagging || log.is_failing()),
        },
    }
}

fn node(node: &status::Node) -> Node {
    let role = match () {
        () if node.is_witness() => Role::Witness,
        () if node.leads => Role::Leader,
        () if node.votes() => Role::Follower,
        () => Role::Learner,
    };
    let state = match (&node.own, node.reachable) {
        (Some(own), _) if own.sealed => State::Sealed,
        (Some(own), _) if own.disk_unconfirmed => State::Unconfirmed,
        (Some(_), _) | (None, Some(true)) => State::Up,
        (None, None) if node.is_witness() => State::Unknown,
        (None, _) => State::Unreachable,
    };
    let address = if node.is_witness() { &node.peer_address } else { &node.client_address };
    Node { id: node.node_id, name: node.name.clone(), role, address: address.clone(), state }
}
