//! The overview: what needs action, and whether the service would survive a zone loss right now.

mod checklist;
mod findings;
mod home;
mod traffic;

use std::time::Duration;

use twinkeep_core::access::Permission;
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::verdict::Outage;

use super::directory::Directory;
use super::operations::seals::Seals;
use crate::health::{Backup, Health, Loss, Lost, Node, Role, State, Zone};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Cell, Page, Tone, facts, node_label, number, row};

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    let mut page = Page::new(t!("overview"), "");
    if !r.may(Permission::Diagnose, On::Cluster) {
        return Box::pin(home::show(r)).await;
    }
    let client = r.client.any_state().with_deadline(Duration::from_secs(4));
    let instances = async {
        match r.may(Permission::ListInstances, On::Any) {
            true => Directory::listed(&client).await.ok(),
            false => None,
        }
    };
    let (health, instances) = tokio::join!(r.clusters.health(&client), instances);
    let health = health.map_err(Problem::unavailable)?;
    let instances: Option<Vec<_>> = instances.map(|all| all.into_iter().map(|one| one.0).collect());
    let checklist = match &instances {
        Some(instances) => checklist::card(r, &client, &health, instances).await,
        None => None,
    };
    let has_sealed = health.zones.iter().flat_map(states).any(|state| state == State::Sealed);
    let seals = match has_sealed && r.may(Permission::Unseal, On::Cluster) {
        true => Seals::load(r).await.ok(),
        false => None,
    };
    // Each cause is shown once, so these findings give way to a card of their own.
    let mut shown = vec!["one-node", "one-zone"];
    shown.extend(checklist.is_some().then_some("backup-unscheduled"));
    shown.extend(seals.is_some().then_some("all-sealed"));
    let (warnings, notes) = findings::cards(r, &health, &instances.unwrap_or_default(), &shown);
    let outage = outage(&health);
    page.is_live = true;
    page.cards.extend(outage.as_ref().map(|(title, text)| banner(Tone::Bad, title, text)));
    page.cards.extend(seals.map(|seals| seals.cards(r)).unwrap_or_default());
    page.cards.extend([checklist, warnings].into_iter().flatten());
    if page.cards.is_empty() {
        page.cards.push(Card::bare([Block::note(Tone::Good, t!("findings-none"))]));
    }
    page.cards.extend(outage.is_none().then(|| readiness(&health)));
    page.cards.push(summary(&health));
    page.cards.extend(health.zones.iter().map(|one| {
        let card = zone(one, health.verdict.service.writes_work);
        match health.zones.len() {
            1 => card,
            2 => card.half(),
            _ => card.third(),
        }
    }));
    page.cards.extend(traffic::charts(&health.traffic));
    page.cards.extend(health.verdict.service.writes_work.then(|| losses(&health.losses)));
    page.cards.extend(notes);
    Ok(page.into())
}

fn banner(tone: Tone, title: &str, text: &str) -> Card {
    Card::bare([Block::Note(tone, title.to_owned(), text.to_owned())])
}

/// Returns the states of a zone's data nodes.
fn states(zone: &Zone) -> impl Iterator<Item = State> {
    zone.nodes.iter().filter(|node| node.role != Role::Witness).map(|node| node.state)
}

fn is_lost(zone: &Zone) -> bool {
    states(zone).next().is_some() && states(zone).all(|state| state == State::Unreachable)
}

fn is_sealed(health: &Health) -> bool {
    health.verdict.outage == Some(Outage::AllSealed)
}

/// Describes what does not work right now.
fn outage(health: &Health) -> Option<(String, &'static str)> {
    if is_sealed(health) {
        return Some((t!("overview-sealed").to_owned(), t!("overview-sealed-text")));
    }
    if !health.verdict.service.keys_usable {
        return Some((t!("overview-down").to_owned(), t!("overview-down-text")));
    }
    if !health.verdict.service.writes_work {
        return Some((t!("overview-no-writes").to_owned(), t!("overview-no-writes-text")));
    }
    let zone = health.verdict.zone_not_serving.as_ref()?;
    Some((t!("overview-zone-down", zone = zone), t!("overview-zone-down-text")))
}

fn readiness(health: &Health) -> Card {
    if health.is_single_zone {
        let (title, text) = match health.findings.iter().any(|one| one.code == "one-node") {
            true => (t!("FINDING_ONE_NODE"), t!("overview-one-node")),
            false => (t!("FINDING_ONE_ZONE"), t!("overview-one-zone")),
        };
        return banner(Tone::Info, title, &format!("{text} {}", t!("overview-grow")));
    }
    let zones = || health.losses.iter().filter(|loss| matches!(loss.what, Lost::Zone(_)));
    match zones().next().is_some() && zones().all(|loss| loss.keys && loss.writes && loss.durable) {
        true => banner(Tone::Good, t!("overview-ready"), t!("overview-ready-text")),
        false => banner(Tone::Warn, t!("overview-at-risk"), t!("overview-at-risk-text")),
    }
}

fn rates(limits: [Option<u32>; 2]) -> String {
    if limits == [None, None] {
        return t!("off").to_owned();
    }
    let [writes, reads] =
        limits.map(|limit| limit.map_or("∞".to_owned(), |rate| number(rate.into())));
    t!("overview-rates", writes = writes, reads = reads)
}

fn summary(health: &Health) -> Card {
    let nodes =
        || health.zones.iter().flat_map(|zone| zone.nodes.iter().map(move |node| (zone, node)));
    let leader = match nodes()
        .find(|(_, node)| health.verdict.service.writes_work && node.role == Role::Leader)
    {
        Some((zone, node)) => {
            t!("overview-node-in", id = node_label(node.id, &node.name), zone = zone.name).into()
        }
        None if is_sealed(health) => t!("overview-no-leader-sealed").into(),
        None => Cell::badge(Tone::Bad, t!("overview-no-leader")),
    };
    let replication = match health.replication {
        _ if health.is_single_zone => Cell::from(t!("overview-single-zone")),
        Mode::Unknown => Cell::from(t!("unknown")),
        // The leader records the loss of a zone only after a few seconds.
        Mode::Sync if health.zones.iter().any(is_lost) => Cell::from(t!("unknown")),
        Mode::Sync => Cell::badge(Tone::Good, t!("REPLICATION_SYNC")),
        Mode::Degraded(_) => Cell::badge(Tone::Warn, t!("REPLICATION_DEGRADED")),
        Mode::Recovering(_) => Cell::badge(Tone::Warn, t!("REPLICATION_RECOVERING")),
    };
    let backup = match &health.backup {
        Backup::Unscheduled => Cell::badge(Tone::Warn, t!("overview-backup-none")),
        Backup::Paused => Cell::badge(Tone::Warn, t!("overview-backup-paused")),
        Backup::Snapshots => Cell::from(t!("overview-backup-snapshots")),
        Backup::AwaitsSnapshot => Cell::badge(Tone::Warn, t!("overview-backup-waiting")),
        Backup::Continuous { lag, is_healthy } => {
            let tone = if *is_healthy { Tone::Good } else { Tone::Warn };
            Cell::badge(tone, t!("overview-backup-continuous", lag = lag))
        }
    };
    let count = |state| nodes().filter(|(_, node)| node.state == state).count();
    let total = nodes().count();
    let running = total - count(State::Unreachable) - count(State::Unknown);
    let up = match count(State::Sealed) {
        0 => t!("count-of", count = running, total = total),
        sealed => t!("overview-nodes-sealed", count = running, total = total, sealed = sealed),
    };
    Card::new(
        "",
        [facts![
            (t!("overview-replication"), replication),
            (t!("overview-leader"), leader),
            (t!("overview-nodes-up"), up),
            (t!("overview-backup"), backup),
            (t!("overview-version"), health.cluster_version.to_string()),
            (t!("overview-timing"), health.timing_profile.clone()),
            (t!("overview-instance-limit"), rates(health.rate_limits[0])),
            (t!("overview-caller-limit"), rates(health.rate_limits[1])),
        ]],
    )
}

fn zone(zone: &Zone, has_leader: bool) -> Card {
    let node = |node: &Node| {
        let state = match node.state {
            State::Up => Cell::badge(Tone::Good, t!("overview-node-up")),
            State::Sealed => Cell::badge(Tone::Warn, t!("overview-node-sealed")),
            State::Unconfirmed => Cell::badge(Tone::Warn, t!("overview-node-unconfirmed")),
            State::Unreachable => Cell::badge(Tone::Bad, t!("overview-node-unreachable")),
            State::Unknown => Cell::badge(Tone::Info, t!("unknown")),
        };
        let role = match node.role {
            // Nodes remember the last leader after it has stopped leading.
            Role::Leader | Role::Follower if !has_leader => t!("overview-data-node"),
            Role::Leader => t!("overview-leader"),
            Role::Follower => t!("overview-follower"),
            Role::Learner => t!("overview-learner"),
            Role::Witness => t!("overview-witness"),
        };
        let name = t!("overview-node", id = node_label(node.id, &node.name));
        let place = format!("ID {} · {}", node.id, node.address);
        (Cell::name(&format!("{name} · {role}"), &place, ""), state)
    };
    Card::new(
        format!("{} · {}", t!("overview-zone", zone = zone.name), zone.cidr),
        [Block::List(zone.nodes.iter().map(node).collect())],
    )
}

fn losses(losses: &[Loss]) -> Card {
    let cell = |is_good, good, bad| {
        if is_good { Cell::badge(Tone::Good, good) } else { Cell::badge(Tone::Bad, bad) }
    };
    let line = |loss: &Loss| {
        let keys = if loss.keys && !loss.writes {
            Cell::badge(Tone::Warn, t!("loss-grace"))
        } else {
            cell(loss.keys, t!("loss-usable"), t!("loss-unusable"))
        };
        let what = match &loss.what {
            Lost::AnyNode => t!("loss-any-node").to_owned(),
            Lost::Node(id) => t!("overview-node", id = id),
            Lost::Zone(zone) => t!("overview-zone", zone = zone),
            Lost::Witness => t!("overview-witness").to_owned(),
            Lost::ZoneAndWitness(zone) => t!("loss-zone-and-witness", zone = zone),
        };
        row![
            what,
            keys,
            cell(loss.writes, t!("loss-continue"), t!("loss-stop")),
            cell(loss.durable, t!("loss-safe"), t!("loss-at-risk"))
        ]
    };
    Card::new(
        t!("loss-title"),
        [Block::table(
            &[t!("loss-what"), t!("keys"), t!("loss-writes"), t!("loss-data")],
            losses.iter().map(line),
        )],
    )
    .half()
}
