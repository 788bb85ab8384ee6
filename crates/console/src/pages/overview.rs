//! The overview: whether the service would survive a zone loss right now.

use std::time::Duration;

use twinkeep_client::v1;
use twinkeep_core::access::Permission;

use crate::health::{Backup, Finding, Health, Loss, Node, Role, State, Zone};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Card, Cell, Chart, Page, Series, Tone, facts, row, sentence, words,
};

const INTERVALS: usize = 60;
const INTERVAL_S: f64 = 10.0;

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    let mut page = Page::new("Overview", "");
    if let Err(problem) = r.require(Permission::Diagnose, On::Cluster) {
        let links = [("Keys", "keys"), ("Secrets", "secrets"), ("Your access", "access/me")];
        let links = Block::Actions(links.map(|(label, href)| Action::link(label, href)).into());
        page.cards = vec![Card::new("Cluster health", [Block::from(&problem), links])];
        return Ok(page.into());
    }
    let client = r.client.any_state().with_deadline(Duration::from_secs(4));
    let (health, network, trust) = tokio::join!(
        r.clusters.health(&client),
        client.describe_network(Default::default()),
        Box::pin(super::trust::cards(&client))
    );
    let health = health.map_err(Problem::unavailable)?;
    page.is_live = true;
    page.cards =
        vec![Card::bare([verdict(&health)]), summary(&health, &network.unwrap_or_default().region)];
    page.cards.extend(health.zones.iter().map(zone));
    page.cards.extend(charts(&health.traffic));
    page.cards.extend([losses(&health.losses), findings(&health.findings)]);
    page.cards.extend(trust);
    Ok(page.into())
}

/// Describes what does not work right now.
fn outage(health: &Health) -> Option<(&'static str, &'static str)> {
    let data = || {
        health.zones.iter().flat_map(|zone| &zone.nodes).filter(|node| node.role != Role::Witness)
    };
    if data().all(|node| node.state != State::Up) {
        return Some((
            "The service is down",
            "Every data node is sealed, unconfirmed or unreachable. See the findings below.",
        ));
    }
    let text = "The cluster has no leader or no quorum. Keys stay usable only for their grace period. See the findings below.";
    (!health.takes_writes).then_some(("Writes are unavailable", text))
}

fn verdict(health: &Health) -> Block {
    if let Some((title, text)) = outage(health) {
        return Block::Note(Tone::Bad, title.to_owned(), text.to_owned());
    }
    let is_down = |zone: &&Zone| {
        zone.nodes.iter().all(|node| node.state != State::Up)
            && zone.nodes.iter().any(|node| node.role != Role::Witness)
    };
    let down: Vec<_> = health
        .zones
        .iter()
        .filter(is_down)
        .map(|zone| format!("Zone {} is not serving.", zone.name))
        .collect();
    let zones = || health.losses.iter().filter(|loss| loss.is_zone);
    let risks: Vec<_> =
        zones().filter(|loss| !(loss.keys && loss.writes && loss.durable)).collect();
    if down.is_empty() && risks.is_empty() && zones().next().is_some() {
        let text = "Keys would stay usable, writes would continue, and no acknowledged write would be lost.";
        return Block::Note(
            Tone::Good,
            "Ready to survive the loss of a zone".to_owned(),
            text.to_owned(),
        );
    }
    let text: String =
        risks.iter().map(|loss| format!("If {} is lost: {}. ", loss.what, loss.sentence)).collect();
    match down.is_empty() {
        true => Block::Note(
            Tone::Warn,
            "The loss of a zone would interrupt the service".to_owned(),
            text,
        ),
        false => Block::Note(
            Tone::Bad,
            down.join(" "),
            format!("The other nodes serve keys and accept writes. {text}"),
        ),
    }
}

fn summary(health: &Health, region: &str) -> Card {
    let nodes =
        || health.zones.iter().flat_map(|zone| zone.nodes.iter().map(move |node| (zone, node)));
    let leader = match nodes().find(|(_, node)| health.takes_writes && node.role == Role::Leader) {
        Some((zone, node)) => format!("Node {} in zone {}", node.id, zone.name).into(),
        None => Cell::badge(Tone::Bad, "No leader"),
    };
    let replication = match health.replication {
        "" => Cell::from(""),
        "SYNC" => Cell::badge(Tone::Good, "In sync"),
        other => Cell::badge(Tone::Warn, words(other, "")),
    };
    let backup = match &health.backup {
        Backup::Unscheduled => Cell::from("Not scheduled"),
        Backup::Paused => Cell::badge(Tone::Warn, "Paused"),
        Backup::Snapshots => Cell::from("Scheduled snapshots"),
        Backup::AwaitsSnapshot => Cell::badge(Tone::Warn, "Waiting for a snapshot"),
        Backup::Continuous { lag, is_healthy } => {
            let tone = if *is_healthy { Tone::Good } else { Tone::Warn };
            Cell::badge(tone, format!("Continuous, lag {lag}"))
        }
    };
    let up = nodes().filter(|(_, node)| node.state == State::Up).count();
    Card::new(
        "",
        [facts![
            ("Replication", replication),
            ("Leader", leader),
            ("Nodes up", format!("{up} of {}", nodes().count())),
            ("Backup", backup),
            ("Region ID", region),
            ("Cluster version", health.cluster_version.to_string()),
            ("Timing profile", health.timing_profile.clone()),
            ("Rate limits", health.rate_limits.clone()),
        ]],
    )
}

fn zone(zone: &Zone) -> Card {
    let node = |node: &Node| {
        let state = match node.state {
            State::Up => Cell::badge(Tone::Good, "Up"),
            State::Sealed => Cell::badge(Tone::Warn, "Sealed"),
            State::Unconfirmed => Cell::badge(Tone::Warn, "Disk unconfirmed"),
            State::Unreachable => Cell::badge(Tone::Bad, "Unreachable"),
            State::Unknown => Cell::badge(Tone::Info, "Unknown"),
        };
        (Cell::name(&format!("Node {} · {:?}", node.id, node.role), &node.address, ""), state)
    };
    Card::new(
        format!("Zone {} · {}", zone.name, zone.cidr),
        [Block::List(zone.nodes.iter().map(node).collect())],
    )
    .third()
}

fn losses(losses: &[Loss]) -> Card {
    let cell = |is_good, good, bad| {
        if is_good { Cell::badge(Tone::Good, good) } else { Cell::badge(Tone::Bad, bad) }
    };
    let line = |loss: &Loss| {
        let keys = if loss.keys && !loss.writes {
            Cell::badge(Tone::Warn, "Grace period")
        } else {
            cell(loss.keys, "Usable", "Unusable")
        };
        row![
            sentence(&loss.what).trim_end_matches('.'),
            keys,
            cell(loss.writes, "Continue", "Stop"),
            cell(loss.durable, "Safe", "At risk")
        ]
    };
    Card::new(
        "If this is lost now",
        [Block::table(&["Loss", "Keys", "Writes", "Data"], losses.iter().map(line))],
    )
    .half()
}

fn findings(findings: &[Finding]) -> Card {
    let note = |one: &Finding| {
        Block::Note(
            if one.is_warning { Tone::Warn } else { Tone::Info },
            sentence(&one.text),
            sentence(&one.remedy),
        )
    };
    let healthy = findings
        .iter()
        .all(|one| !one.is_warning)
        .then(|| Block::note(Tone::Good, "No action is needed."));
    Card::new(
        "Doctor findings",
        healthy.into_iter().chain(findings.iter().map(note)).collect::<Vec<_>>(),
    )
    .half()
}

/// One interval, summed over the nodes.
#[derive(Default, Clone)]
struct Total {
    latency: [f64; 32],
    failed: f64,
}

impl Total {
    fn calls(&self) -> f64 {
        self.latency.iter().sum()
    }

    /// Interpolates within a bucket, as Prometheus does.
    fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = self.calls() * quantile;
        for (power, count) in (0..).zip(self.latency) {
            if count > 0.0 && rank <= count {
                return Some(2_f64.powi(power - 1) * (1.0 + rank / count) / 1000.0);
            }
            rank -= count;
        }
        None
    }
}

fn totals(traffic: &[Vec<v1::TrafficInterval>]) -> Vec<Total> {
    let mut totals = vec![Total::default(); INTERVALS];
    for node in traffic {
        for (total, interval) in totals.iter_mut().zip(node) {
            total.failed += f64::from(interval.failed);
            total
                .latency
                .iter_mut()
                .zip(&interval.latency_counts)
                .for_each(|(sum, count)| *sum += f64::from(*count));
        }
    }
    totals
}

fn charts(traffic: &[Vec<v1::TrafficInterval>]) -> [Card; 2] {
    let totals = totals(traffic);
    let series =
        |label, value: fn(&Total) -> Option<f64>| Series(label, totals.iter().map(value).collect());
    let rate = [
        series("All", |one| Some(one.calls() / INTERVAL_S)),
        series("Failed", |one| Some(one.failed / INTERVAL_S)),
    ];
    let latency =
        [series("Median", |one| one.quantile_ms(0.5)), series("p99", |one| one.quantile_ms(0.99))];
    [
        Card::new("Key operations per second", [Block::Chart(Chart::new("/s", &rate))]).half(),
        Card::new("Latency in milliseconds", [Block::Chart(Chart::new(" ms", &latency))]).half(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_all_nodes() {
        let node = |bucket, calls| {
            let latency_counts = [vec![0; bucket], vec![calls]].concat();
            vec![v1::TrafficInterval { latency_counts, failed: 1 }]
        };
        let totals = totals(&[node(7, 50), node(11, 50)]);
        assert_eq!((totals[0].calls(), totals[0].failed), (100.0, 2.0));
        assert_eq!(
            [0.25, 0.75].map(|rank| totals[0].quantile_ms(rank)),
            [Some(0.096), Some(1.536)]
        );
        assert_eq!(totals[1].quantile_ms(0.5), None);
    }
}
