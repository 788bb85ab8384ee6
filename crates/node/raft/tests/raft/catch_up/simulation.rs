//! A returning node catches up at any supported link speed and sync time, during continuous
//! deletions and with interrupted transfers.
//!
//! `TWINKEEP_SEED` runs one seed, or `TWINKEEP_SEEDS` from that one on.

use std::iter::from_fn;
use std::mem::take;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep_until};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::{Config, Member};
use twinkeep_testkit::tier::sized;

use super::{MIB, SLOWEST, VALUE_BYTES, Writer};
use crate::support::{Cluster, config, soon};
use crate::{network, slow_disk};

/// The worst corner, and two that take little time.
const QUICK_SEEDS: [u64; 3] = [0, 3, 6];
const FULL_SEEDS: u64 = 24;

const RETURNING: u64 = 2;
const WITNESS: u64 = 3;
/// 1 Gbit/s.
const FASTEST: u32 = 100 * SLOWEST;
const SYNC_MAX: Duration = Duration::from_secs(2);
const STATE_MIB_MAX: u64 = 100;
/// The states of the corner cases. A MiB of secrets takes about one file, so at [`SYNC_MAX`] the
/// first already needs longer than the leader waits for a chunk.
const CORNER_STATES_MIB: [u64; 3] = [28, 0, STATE_MIB_MAX];
/// The syncs of an installation, besides one for each file.
const INSTALL_SYNCS: u32 = 40;
/// A node has caught up once it gets each entry within this time.
const LAG_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Case {
    bytes_per_second: u32,
    sync: Duration,
    state_mib: u64,
    /// The size of the secret that is created and deleted each second.
    churn_bytes: usize,
    /// A voter of 1+1+1, or else the learner of a single voter.
    is_voter: bool,
    interruptions: Vec<Interruption>,
}

#[derive(Debug)]
struct Interruption {
    /// The transfer's progress at which it begins. At 100, the node is syncing the snapshot.
    percent: u32,
    /// The node is killed, or else its link is cut.
    is_restart: bool,
    lasts: Duration,
}

impl Case {
    /// The first twelve seeds combine the ends of the ranges.
    fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let interruptions = (0..random.random_range(1..=3)).map(|_| Interruption {
            percent: random.random_range(1..150_u32).min(100),
            is_restart: random.random(),
            lasts: Duration::from_secs_f64(2.0 * 45_f64.powf(random.random())),
        });
        let mut interruptions: Vec<_> = interruptions.collect();
        interruptions.sort_by_key(|interruption| interruption.percent);
        let speed = f64::from(FASTEST / SLOWEST).powf(random.random());
        let sampled = Self {
            bytes_per_second: (f64::from(SLOWEST) * speed) as u32,
            sync: SYNC_MAX.mul_f64(random.random()),
            state_mib: (STATE_MIB_MAX as f64).powf(random.random()) as u64,
            churn_bytes: random.random_range(32..=VALUE_BYTES),
            is_voter: random.random(),
            interruptions,
        };
        let Some(&state_mib) = CORNER_STATES_MIB.get(seed as usize / 4) else { return sampled };
        let bytes_per_second = if seed & 1 == 0 { SLOWEST } else { FASTEST };
        let sync = if seed & 2 == 0 { SYNC_MAX } else { Duration::ZERO };
        let corner =
            Self { bytes_per_second, sync, state_mib, churn_bytes: VALUE_BYTES, ..sampled };
        if seed > 0 {
            return corner;
        }
        // Short enough for the quick tier, since each virtual second takes processor time.
        let restart = Interruption { percent: 50, is_restart: true, lasts: Duration::from_secs(2) };
        Self { is_voter: false, interruptions: vec![restart], ..corner }
    }

    fn time_on_link(&self, bytes: u64) -> Duration {
        Duration::from_secs(bytes) / self.bytes_per_second
    }
}

struct Run {
    case: Case,
    writer: Writer,
    folder: PathBuf,
    next_churn: Instant,
    churned_bytes: u64,
}

impl Run {
    /// Stops a member, and writes a state that it can get only from a snapshot.
    async fn with_node_away(case: Case) -> Self {
        // The leader replaces its snapshot every 12 s, and purges all that no node holds.
        let erasure_deadline = Duration::from_secs(120);
        let config = Config { snapshot_every: 50, log_kept: 2, erasure_deadline, ..config() };
        let mut cluster = Cluster::new(config);
        cluster.has_slow_disks = true;
        cluster.bootstrap().await;
        cluster.join(RETURNING, "b", NodeRole::Data).await;
        if case.is_voter {
            cluster.join(WITNESS, "w", NodeRole::Witness).await;
            cluster.set_standings(&[RETURNING, WITNESS], Standing::Voter).await;
            cluster.wait_reconciled().await;
        }
        cluster.all_applied(cluster.tick(1).await).await;
        let (writer, next_churn) = (Writer::new(cluster).await, Instant::now());
        let folder = writer.cluster.machines[&RETURNING].folder.clone();
        let mut run = Self { case, writer, folder, next_churn, churned_bytes: 0 };
        run.writer.cluster.kill(RETURNING);
        for _ in 0..run.case.state_mib * MIB / VALUE_BYTES as u64 {
            run.writer.create(VALUE_BYTES).await;
        }
        let last = run.last_index();
        run.next_churn = Instant::now();
        // A scrub also splits the state into its usual files.
        run.churn_for(Duration::from_secs(4)).await;
        while run.writer.cluster.running[&1].log.purged().is_none_or(|(index, _)| index <= last) {
            run.churn_for(Duration::from_secs(1)).await;
        }
        run
    }

    async fn churn_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while self.next_churn <= end {
            sleep_until(self.next_churn).await;
            self.writer.churn_of(self.case.churn_bytes).await;
            self.churned_bytes += self.case.churn_bytes as u64;
            self.next_churn = Instant::now() + Duration::from_secs(1);
        }
        sleep_until(end).await;
    }

    fn last_index(&self) -> u64 {
        self.writer.cluster.node(1).status().last_index.unwrap()
    }

    /// Returns the leader's view of the returning node.
    fn member(&self) -> Member {
        let members = self.writer.cluster.node(1).status().members;
        members.into_iter().find(|member| member.node == RETURNING).unwrap()
    }

    /// Returns how many snapshots the node has installed. Each gets the next database folder.
    fn installs(&self) -> usize {
        let names = self.folder.join("state").read_dir().unwrap();
        let number = |name: &str| name.strip_prefix("db-")?.parse::<usize>().ok();
        names.filter_map(|entry| number(entry.unwrap().file_name().to_str()?)).max().unwrap() - 1
    }

    /// Fails once the deadline has passed.
    fn check_time(&self, deadline: Instant) {
        let is_in_time = Instant::now() < deadline;
        assert!(is_in_time, "no catch-up after {} snapshots: {:?}", self.installs(), self.member());
    }

    async fn catch_up(mut self) {
        let cluster = &mut self.writer.cluster;
        let address = cluster.machines[&RETURNING].address;
        let snapshot = cluster.node(1).take_snapshot(soon()).await.unwrap();
        let (bytes, chunks) = (snapshot.manifest().bytes(), snapshot.manifest().chunks() as u32);
        drop(snapshot);
        let needed = self.case.time_on_link(bytes) + self.case.sync * (chunks + INSTALL_SYNCS);
        let allowed = 2 * needed + Duration::from_secs(60);
        network::throttle(address, self.case.bytes_per_second);
        slow_disk::throttle(&self.folder, self.case.sync);
        cluster.start(RETURNING).await;
        let (returned, missed) = (Instant::now(), self.last_index());
        self.churned_bytes = 0;

        let mut interrupted = 0;
        for Interruption { percent, is_restart, lasts } in take(&mut self.case.interruptions) {
            let deadline = Instant::now() + allowed;
            let is_installed = |run: &Self| run.member().matched_index >= Some(missed);
            while self.member().snapshot_percent < Some(percent) && !is_installed(&self) {
                self.check_time(deadline);
                self.churn_for(self.case.time_on_link(MIB / 2).max(self.case.sync / 4)).await;
            }
            if percent == 100 {
                self.churn_for(self.case.sync * chunks / 2).await;
            }
            if is_restart {
                self.writer.cluster.kill(RETURNING);
                self.churn_for(lasts).await;
                self.writer.cluster.start(RETURNING).await;
            } else {
                network::cut(address, lasts);
                self.churn_for(lasts).await;
            }
            interrupted += 1;
        }

        let (deadline, mut in_time) = (Instant::now() + allowed, 0);
        while in_time < 2 {
            self.check_time(deadline);
            let written = Some(self.last_index());
            self.churn_for(LAG_MAX).await;
            in_time = if self.member().matched_index >= written { in_time + 1 } else { 0 };
        }
        let cluster = &self.writer.cluster;
        cluster.node(RETURNING).wait_applied(self.last_index(), soon()).await.unwrap();

        let (installs, syncs) = (self.installs(), slow_disk::snapshot_syncs(&self.folder));
        let (took, received) = (returned.elapsed(), network::received(address));
        let churned = self.churned_bytes;
        println!(
            "{}: {took:.0?}, {installs} snapshots, {syncs} syncs and {received} bytes, for \
             {chunks} chunks of {bytes} bytes and {churned} bytes of writes",
            thread::current().name().unwrap()
        );
        assert!(syncs > chunks / 2, "the snapshot's syncs took no time");
        assert!((1..=1 + interrupted).contains(&installs), "a snapshot did not suffice");
        let repeated = 8 * MIB * (1 + interrupted as u64);
        assert!(received < bytes + 2 * churned + repeated, "a transfer did not resume");
    }
}

/// Runs a seed on a new thread, which has its own network and disks.
fn passes(seed: u64) -> bool {
    let case = Case::of(seed);
    println!("seed {seed}: {case:?}");
    let run = thread::Builder::new().name(format!("seed {seed}")).spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(Box::pin(async { Run::with_node_away(case).await.catch_up().await }));
    });
    run.unwrap().join().is_ok()
}

#[test]
fn returning_node_catches_up_at_any_supported_speed_and_sync_time() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = match number("TWINKEEP_SEED") {
        Some(first) => (first..first + number("TWINKEEP_SEEDS").unwrap_or(1)).collect(),
        None => sized(QUICK_SEEDS.to_vec(), (0..FULL_SEEDS).collect()),
    };
    let (seeds, failed) = (Mutex::new(seeds.into_iter()), Mutex::new(Vec::new()));
    let work = || {
        for seed in from_fn(|| seeds.lock().next()).filter(|seed| !passes(*seed)) {
            failed.lock().push(seed);
        }
    };
    thread::scope(|scope| {
        scope.spawn(work);
        work();
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "repeat each with TWINKEEP_SEED: {failed:?}");
}
