//! `twinkeep doctor` never promises what then fails (docs/reference/health.md).
//!
//! A group of seeds shares up to three lasting faults of nodes, disks and links. Once they have
//! been steady for [`STEADY`], each seed of the group runs the doctor's checks on the nodes' views,
//! tests the verdict, and applies a different loss from the failure table.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_core::health::{Survey, View, Voter};
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::replication::Mode;
use twinkeep_doctor::facts::{self, Facts, NodeReport};
use twinkeep_doctor::{Lost, Report, Tolerance};
use twinkeep_sim::system;
use twinkeep_testkit::records::create_key;

use crate::faults::{self, Faults};
use crate::invariants::{Violation, created_index};
use crate::liveness::{LARGE_WRITE_COMMANDS, remove_second_nodes};
use crate::partial::PartialFault;
use crate::world::{SyncTime, WITNESS, World};
use crate::zone_loss::{AFTER_LOSS, FAULT};
use crate::{Scenario, describe_nodes, mode};

pub(crate) const SEEDS: Range<u64> = 6_000_000_000_000..7_000_000_000_000;

/// The rows that can promise writes: any node, each zone, and the witness.
const ROWS: u64 = 4;
/// How long the faults last before the verdict must be right.
const STEADY: Duration = Duration::from_secs(30);
/// How long a write may take in a healthy cluster, and otherwise.
const HEALTHY_WRITE_MAX: Duration = Duration::from_secs(3);
const WRITE_MAX: Duration = Duration::from_secs(16);
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn run(
    scenario: &mut Scenario<'_>,
    faults: &mut Faults,
    seed: u64,
) -> Result<(), Violation> {
    let (group, row) = (seed / ROWS, seed % ROWS);
    system::seed(group);
    scenario.world.seed(group);
    if group.is_multiple_of(2) {
        remove_second_nodes(scenario)?;
    }
    let count = inject_faults(scenario.world);
    faults.count += count;
    // An idle cluster hides the most faults.
    let (has_callers, end) = (scenario.world.random.random(), scenario.world.now + STEADY);
    while scenario.world.now < end {
        scenario.step(has_callers && scenario.world.now + STEADY / 3 > end)?;
    }
    let acknowledged = check_verdict(scenario)?;

    scenario.world.seed(seed);
    let Report { healthy, survives: table, .. } = diagnose(scenario.world);
    let promised = table.iter().filter(|row| row.changes && row.keys && row.durable).count();
    if count == 0 && !(healthy && promised as u64 == ROWS) {
        return Err(broken(scenario.world, "a cluster without faults has one"));
    }
    for (number, promise) in (0..).zip(&table) {
        let lost = check_survivors(scenario.world, promise, acknowledged)?;
        if promise.changes && number == row {
            check_writes_without(scenario, &lost, promise)?;
            break;
        }
        assert!(number < ROWS || !promise.changes, "no seed tests `{}`", promise.sentence);
    }

    let world = &mut *scenario.world;
    world.net.heal(FAULT);
    world.nodes().into_iter().for_each(|node| world.set_sync_time(node, SyncTime::Fast));
    faults::start(world, world.nodes());
    scenario.until_healthy()
}

fn inject_faults(world: &mut World) -> u64 {
    let count = *[0, 1, 1, 1, 1, 2, 2, 3].choose(&mut world.random).expect("there are counts");
    for _ in 0..count {
        let node = *world.nodes().choose(&mut world.random).expect("there are nodes");
        match world.random.random_ratio(1, 8) {
            true => faults::kill(world, FAULT, &[node]),
            false => PartialFault::sample(world, node).inject(world, FAULT),
        }
    }
    count
}

/// Tests "healthy" and "writes work". Returns the index of a write that was acknowledged.
fn check_verdict(scenario: &mut Scenario<'_>) -> Result<Option<u64>, Violation> {
    let report = diagnose(scenario.world);
    if report.healthy {
        for node in data_nodes(scenario.world) {
            // A fail-closed key needs the lease, also a while after the verdict.
            if write(scenario, &[node], HEALTHY_WRITE_MAX)?.is_none()
                || !serves(scenario.world, node)
                || scenario.world.health(node).is_stale
            {
                return Err(broken(scenario.world, &format!("node {node} is healthy")));
            }
        }
    }
    if !report.verdict.service.writes_work {
        return Ok(None);
    }
    let index = write(scenario, &data_nodes(scenario.world), WRITE_MAX)?;
    index.map(Some).ok_or_else(|| broken(scenario.world, "writes work"))
}

/// Tests what a row promises of keys and of acknowledged writes, and returns its nodes.
fn check_survivors(
    world: &mut World,
    promise: &Tolerance,
    acknowledged: Option<u64>,
) -> Result<Vec<u64>, Violation> {
    let lost = match &promise.lost {
        Lost::AnyNode => world.nodes().choose(&mut world.random).copied().into_iter().collect(),
        Lost::Node(node) => vec![*node],
        Lost::Zone(zone) => world.data_of(zone),
        Lost::Witness => vec![WITNESS],
        Lost::ZoneAndWitness(zone) => [world.data_of(zone), vec![WITNESS]].concat(),
    };
    let left = world.all_but(&lost);
    let is_kept = |index| left.iter().any(|node| world.entry_on_disk(*node, index).is_some());
    let serves = |node: &u64| left.contains(node) && serves(world, *node);
    if (promise.durable && !acknowledged.is_none_or(is_kept))
        || (promise.keys && !data_nodes(world).iter().any(serves))
    {
        return Err(broken(world, &said(promise)));
    }
    Ok(lost)
}

/// A crypto call needs a confirmed state, and a disk for its audit record.
fn serves(world: &World, node: u64) -> bool {
    world.running[&node].node.is_disk_confirmed()
        && *world.machines[&node].sync_time.borrow() != SyncTime::Hung
}

fn check_writes_without(
    scenario: &mut Scenario<'_>,
    lost: &[u64],
    promise: &Tolerance,
) -> Result<(), Violation> {
    faults::kill(scenario.world, FAULT, lost);
    let index = write(scenario, &data_nodes(scenario.world), WRITE_MAX)?;
    index.map(drop).ok_or_else(|| broken(scenario.world, &said(promise)))
}

fn said(promise: &Tolerance) -> String {
    format!("without {}, {}", promise.loss, promise.sentence)
}

/// Sends large writes of one key through these nodes until one is acknowledged. Returns the index
/// of the entry that created the key.
fn write(
    scenario: &mut Scenario<'_>,
    through: &[u64],
    limit: Duration,
) -> Result<Option<u64>, Violation> {
    let (mut next, end, mut pending) = (scenario.world.now, scenario.world.now + limit, Vec::new());
    while scenario.world.now < end {
        if scenario.world.now >= next {
            next += RESEND_INTERVAL;
            for node in through {
                let commands = (0..LARGE_WRITE_COMMANDS).map(|_| create_key(AFTER_LOSS));
                pending.push(scenario.world.propose(*node, commands.collect(), limit));
            }
        }
        scenario.step(false)?;
        let mut is_acknowledged = false;
        pending.retain_mut(|reply| match reply.try_recv() {
            Ok(result) => {
                is_acknowledged |= result.is_ok();
                false
            }
            Err(error) => error == TryRecvError::Empty,
        });
        if is_acknowledged {
            // The response has the index of the key's marker, which needs only a majority.
            let index = created_index(scenario.world, AFTER_LOSS);
            return index.map(Some).ok_or_else(|| "an acknowledged key is missing".to_owned());
        }
    }
    Ok(None)
}

fn broken(world: &World, promise: &str) -> Violation {
    format!("the doctor wrongly said that {promise}: {}", describe_nodes(world))
}

fn data_nodes(world: &World) -> Vec<u64> {
    world.running.keys().copied().filter(|node| *node != WITNESS).collect()
}

fn views(world: &World) -> Vec<View> {
    data_nodes(world).into_iter().map(|node| world.health(node)).collect()
}

/// Runs the doctor's checks on what the running data nodes would tell it.
fn diagnose(world: &World) -> Report {
    let (views, members) = (views(world), world.nodes());
    let voter = |id: &u64| Voter { id: *id, can_lead: *id != WITNESS };
    let survey = Survey::of(&views, &members.iter().map(voter).collect::<Vec<_>>());
    world.note(format_args!("{survey:?}"));
    let best = views.iter().max_by_key(|v| (v.is_confirmed_leader, v.leader.is_some(), v.term));
    let report = |view: &View| NodeReport {
        is_disk_confirmed: world.running[&view.node].node.is_disk_confirmed(),
        takes_part: world.running[&view.node].node.is_participating(),
        is_fresh: !view.is_stale,
        ..NodeReport::default()
    };
    let node = |id: &u64| facts::Node {
        id: *id,
        name: String::new(),
        zone: world.machines[id].zone.to_owned(),
        is_witness: *id == WITNESS,
        is_voter: true,
        is_promotion_pending: false,
        is_up: Some(survey.running.contains(id)),
        behind: None,
        snapshot_percent: None,
        own: views.iter().find(|view| view.node == *id).map(report),
    };
    let short = |zone: &str| zone.trim_start_matches("zone-").to_owned();
    Report::of(&Facts {
        leader: best.and_then(|view| view.leader),
        nodes: members.iter().map(node).collect(),
        mode: match best.map(|view| mode(world, view.node)) {
            Some(Mode::Degraded { zone }) => facts::Mode::Degraded(short(zone.as_str())),
            Some(Mode::Recovering { zone, .. }) => facts::Mode::Recovering(short(zone.as_str())),
            Some(Mode::Sync) | None => facts::Mode::Sync,
        },
        survey,
        is_single_zone: false,
        mode_since: String::new(),
        preferred_zone: None,
        drained_zone: None,
        drained_since: String::new(),
        majority_zone: None,
        cluster_version: ClusterVersion::NEWEST.0,
        snapshot_schedule: None,
        backup_disabled: true,
        timing_profile: Default::default(),
        operators: None,
        approvals_min: 0,
        dev: true,
        certificates: Vec::new(),
        root_key_created_unix: None,
        root: None,
        key_policy_warnings: Ok(Vec::new()),
        now_unix: 0,
    })
}
