//! A returning node catches up over a slow link, and the log stays within its size (ADR 124).

mod simulation;

use std::time::Duration;

use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::{Instant, sleep};
use twinkeep_core::topology::NodeRole;
use twinkeep_raft::Config;
use twinkeep_state::command::Command;
use twinkeep_testkit::records::{INSTANCE, create_instance, create_key};

use crate::erasure::{contains, create_with, delete};
use crate::network;
use crate::support::{Cluster, KEY, config, signed_as, soon};

const LEARNER: u64 = 2;
const VALUE_BYTES: usize = 60_000;
const MIB: u64 = 1 << 20;
/// 10 Mbit/s.
const SLOWEST: u32 = 1_250_000;

/// A cluster whose leader, node 1, writes secrets.
struct Writer {
    cluster: Cluster,
    secrets: u128,
}

impl Writer {
    async fn new(cluster: Cluster) -> Self {
        let writer = Self { cluster, secrets: 0 };
        writer.write(vec![create_instance("main", INSTANCE), create_key(1)]).await;
        writer
    }

    /// Starts a single voter with about 12 MiB of secrets that its log no longer has, and admits a
    /// learner behind a slow link.
    async fn before_catch_up(config: Config, bytes_per_second: u32) -> Self {
        let mut cluster = Cluster::new(config);
        cluster.bootstrap().await;
        let mut writer = Self::new(cluster).await;
        for _ in 0..200 {
            writer.create(VALUE_BYTES).await;
        }
        writer.churn().await;
        sleep(Duration::from_secs(3)).await;
        writer.cluster.machine(LEARNER, "b", NodeRole::Data);
        network::throttle(writer.cluster.machines[&LEARNER].address, bytes_per_second);
        writer.cluster.admit(LEARNER).await;
        writer.cluster.start(LEARNER).await;
        writer
    }

    async fn write(&self, commands: Vec<Command>) -> u64 {
        let batch = signed_as(&KEY, 1, "admin", commands);
        self.cluster.node(1).propose(batch, soon()).await.unwrap().index
    }

    /// Returns the new secret's ciphertext.
    async fn create(&mut self, bytes: usize) -> Vec<u8> {
        let mut value = vec![0; bytes];
        SystemRandom::new().fill(&mut value).unwrap();
        self.secrets += 1;
        let (name, id) = (format!("s{}", self.secrets), self.secrets.to_be_bytes());
        self.write(vec![create_with(&name, id, value.clone())]).await;
        value
    }

    /// Creates and deletes a small secret, and returns its ciphertext.
    async fn churn(&mut self) -> Vec<u8> {
        self.churn_of(32).await
    }

    async fn churn_of(&mut self, bytes: usize) -> Vec<u8> {
        let value = self.create(bytes).await;
        self.write(vec![delete(&format!("s{}", self.secrets), self.secrets.to_be_bytes())]).await;
        value
    }

    fn has_caught_up(&self) -> bool {
        let applied = |node| self.cluster.node(node).status().applied_index;
        applied(LEARNER) == applied(1)
    }

    fn received(&self) -> u64 {
        network::received(self.cluster.machines[&LEARNER].address)
    }

    fn log_bytes(&self, node: u64) -> u64 {
        self.cluster.running[&node].log.bytes_after(None)
    }
}

/// Snapshots and erasures follow each other much faster than a transfer ends.
fn hurried() -> Config {
    let erasure_deadline = Duration::from_secs(4);
    Config { snapshot_every: 10, log_kept: 2, erasure_deadline, ..config() }
}

#[tokio::test(start_paused = true)]
async fn one_snapshot_suffices_during_continuous_deletions() {
    let mut writer = Writer::before_catch_up(hurried(), SLOWEST).await;
    let (deadline, mut percents, mut awaited) = (soon(), Vec::new(), None);
    while !writer.has_caught_up() {
        assert!(Instant::now() < deadline, "sent {percents:?}");
        writer.churn().await;
        sleep(Duration::from_millis(250)).await;
        let status = writer.cluster.node(1).status();
        percents.extend(status.members.iter().find_map(|member| member.snapshot_percent));
        awaited = awaited.or(status.erasure_waits_for);
    }
    assert!(percents.is_sorted() && percents[0] < 50 && percents.ends_with(&[100]), "{percents:?}");
    assert_eq!(awaited, Some(LEARNER));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(writer.cluster.node(1).status().erasure_waits_for, None);
}

/// Messages of 4 MiB once timed out on such a link, and were sent again without end.
#[tokio::test(start_paused = true)]
async fn node_catches_up_from_the_log_at_5_mbit_per_second() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    let mut writer = Writer::new(cluster).await;
    for _ in 0..100 {
        writer.create(VALUE_BYTES).await;
    }
    writer.cluster.machine(LEARNER, "b", NodeRole::Data);
    network::throttle(writer.cluster.machines[&LEARNER].address, 625_000);
    writer.cluster.admit(LEARNER).await;
    writer.cluster.start(LEARNER).await;
    let began = Instant::now();
    while !writer.has_caught_up() {
        let (stored, received) = (writer.log_bytes(LEARNER), writer.received());
        assert!(began.elapsed().as_secs() < 100, "stored {stored} of {received} received bytes");
        sleep(Duration::from_secs(1)).await;
    }
    assert!(writer.log_bytes(LEARNER) > 5 * MIB, "the node got a snapshot");
}

#[tokio::test(start_paused = true)]
async fn transfer_resumes_after_restarts_of_the_receiver() {
    let mut writer = Writer::before_catch_up(hurried(), SLOWEST).await;
    for _ in 0..20 {
        let killed_at = Instant::now() + Duration::from_secs(6);
        while Instant::now() < killed_at {
            writer.churn().await;
            sleep(Duration::from_millis(250)).await;
            if writer.has_caught_up() {
                return assert!(writer.received() < 40 * MIB, "{}", writer.received());
            }
        }
        writer.cluster.kill(LEARNER);
        writer.cluster.start(LEARNER).await;
    }
    panic!("no catch-up between the kills");
}

#[tokio::test(start_paused = true)]
async fn transfer_delays_an_erasure_only_up_to_its_limit() {
    // The limit is 4.8 s, and the transfer takes 10 s.
    let config = Config { erasure_deadline: Duration::from_millis(400), ..hurried() };
    let mut writer = Writer::before_catch_up(config, SLOWEST).await;
    sleep(Duration::from_secs(1)).await;
    let deleted = writer.churn().await;
    let is_on_disk = || contains(&writer.cluster.machines[&1].folder, &deleted);
    sleep(Duration::from_secs(4)).await;
    assert!(is_on_disk());
    sleep(Duration::from_secs(3)).await;
    assert!(!is_on_disk() && !writer.has_caught_up());
}

#[tokio::test(start_paused = true)]
async fn large_entries_are_purged_on_every_node() {
    let cluster = Cluster::five(Config { log_bytes_max: 2 * MIB, ..config() }).await;
    let mut writer = Writer::new(cluster).await;
    for _ in 0..80 {
        writer.create(VALUE_BYTES).await;
        sleep(Duration::from_millis(200)).await;
        let sizes = [1, 2, 3, 4, 5].map(|node| writer.log_bytes(node));
        assert!(sizes.iter().all(|bytes| *bytes < 2 * MIB), "{sizes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_is_slower_than_the_writes_does_not_hold_the_log() {
    let mut cluster = Cluster::new(Config { log_bytes_max: 4 * MIB, ..config() });
    cluster.bootstrap().await;
    cluster.join(LEARNER, "b", NodeRole::Data).await;
    let mut writer = Writer::new(cluster).await;
    network::throttle(writer.cluster.machines[&LEARNER].address, SLOWEST);
    // Twice the link's rate.
    for _ in 0..600 {
        writer.create(VALUE_BYTES).await;
        sleep(Duration::from_millis(20)).await;
    }
    assert!(writer.log_bytes(1) < 8 * MIB, "{}", writer.log_bytes(1));
    let deadline = Instant::now() + Duration::from_secs(90);
    while !writer.has_caught_up() {
        assert!(Instant::now() < deadline, "no catch-up after the writes ended");
        sleep(Duration::from_secs(1)).await;
    }
}
