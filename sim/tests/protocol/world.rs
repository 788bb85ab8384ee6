//! The simulated world: machines that run in time slices, and the cluster on them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use tower::util::BoxCloneService;
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::health::View;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId, Revision};
use twinkeep_core::legacy::Rules;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{Binding, ClusterRecord, ClusterVersion, NodeRecord, Token};
use twinkeep_core::signing::{Purpose, SignatureVerifier, Signer};
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_raft::{
    CommandSigner, Config, Contact, Fatal, Node, NodeIdentity, Parts, Pin, ProposeError, Proposed,
    RaftRole, Roster, Status, Stores,
};
use twinkeep_sim::disk::Disk;
use twinkeep_sim::event_log::EventLog;
use twinkeep_sim::system;
use twinkeep_state::apply::Trust;
use twinkeep_state::command::{Batch, Command, Genesis, Proposal, SignedBatch, StandingChange};
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_testkit::records::{cluster_record, create_key, node_record};

use crate::clock::{Clocks, Processor, TICK, set_world};
use crate::load::{OF_ANOTHER_INCARNATION, UNSIGNED};
use crate::net::{Net, Port};
use crate::profile::Profiles;

pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([0xc1; 16]);
/// Public halves of keys that only simulations know.
const COMMAND_KEY: [u8; 32] = [7; 32];
const OPERATOR_KEY: [u8; 32] = [9; 32];

/// Longest time for a response while there are no faults.
const RESPONSE_MAX: Duration = Duration::from_secs(60);
/// The deadline of a forged proposal.
const FORGING_MAX: Duration = Duration::from_secs(1);

/// The data nodes and the witness of a 2+2+1 cluster, with their zones.
pub(crate) const NODES: [(u64, &str); 5] = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "w")];
/// Those that serve.
pub(crate) const DATA: [u64; 4] = [1, 2, 3, 4];
pub(crate) const WITNESS: u64 = 5;

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("no node is 0")
}

/// Signs with a checksum: forgery is not what simulations are about, and Ed25519 would take most of
/// their time.
fn checksum(key: &[u8; 32], message: &[u8]) -> [u8; 64] {
    let mut signature = [0; 64];
    signature[..4]
        .copy_from_slice(&crc32c::crc32c_append(crc32c::crc32c(key), message).to_be_bytes());
    signature
}

struct Checksums;

impl SignatureVerifier for Checksums {
    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        checksum(public, message) == *signature
    }
}

/// Signs for a node. The witness's signer is sealed.
struct TestSigner {
    node: NodeId,
    is_sealed: bool,
}

impl CommandSigner for TestSigner {
    fn sign(&self, purpose: Purpose, payload: &[u8]) -> Option<(Epoch, [u8; 64])> {
        let signer = Signer {
            cluster: CLUSTER,
            incarnation: Incarnation::FIRST,
            epoch: Epoch::FIRST,
            node: self.node,
        };
        let signature = checksum(&COMMAND_KEY, &signer.message(purpose, payload));
        (!self.is_sealed).then_some((Epoch::FIRST, signature))
    }

    fn is_sealed(&self) -> bool {
        self.is_sealed
    }
}

/// A node as it joins, in a zone with a vSwitch of its own.
pub(crate) fn placed(node: u64, zone: &str) -> NodeRecord {
    let net = match zone {
        "a" => 1,
        "b" => 2,
        _ => 3,
    };
    let address = format!("127.0.{net}.{node}:7401").parse().expect("an address");
    let record = node_record(node);
    NodeRecord {
        role: if node == 5 { NodeRole::Witness } else { NodeRole::Data },
        standing: if node == 1 { Standing::Voter } else { Standing::Learner },
        placement: Placement {
            zone: format!("zone-{zone}").parse().expect("a name"),
            vswitch: format!("vsw-{zone}").parse().expect("a name"),
            cidr: format!("127.0.{net}.0/24").parse().expect("a range"),
            client_address: address,
            peer_address: address,
            ..record.placement
        },
        spki_sha256: [u8::try_from(node).expect("a small number"); 32],
        ..record
    }
}

/// A proposal of the administrator. With a token it is applied once, however often it is sent.
pub(crate) fn proposal(command: Command, token: Option<Token>) -> Proposal {
    Proposal { token, ..Proposal::new(Some("admin".parse().expect("a name")), command) }
}

/// A batch that a node signs.
pub(crate) fn signed(node: u64, commands: Vec<Proposal>) -> SignedBatch {
    let batch = Batch { not_after_ms: u64::MAX, commands }.to_bytes();
    let signer = id(node);
    let test_signer = TestSigner { node: signer, is_sealed: false };
    let (epoch, signature) = test_signer.sign(Purpose::Command, &batch).expect("it is not sealed");
    SignedBatch { incarnation: Incarnation::FIRST, epoch, signer, batch, signature }
}

/// A batch that creates a key and that no data node of this incarnation has signed.
fn forged(is_former: bool) -> SignedBatch {
    let number = if is_former { OF_ANOTHER_INCARNATION } else { UNSIGNED };
    let honest = signed(1, vec![proposal(create_key(number), None)]);
    if !is_former {
        return SignedBatch { signature: [0; 64], ..honest };
    }
    let incarnation = Incarnation::new(2).expect("it is not 0");
    let signer = Signer { cluster: CLUSTER, incarnation, epoch: Epoch::FIRST, node: honest.signer };
    let message = signer.message(Purpose::Command, &honest.batch);
    SignedBatch { incarnation, signature: checksum(&COMMAND_KEY, &message), ..honest }
}

/// How long a disk takes for a sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SyncTime {
    #[default]
    Fast,
    /// A random time, up to this many milliseconds.
    UpTo(u64),
    /// This many milliseconds.
    Fixed(u64),
    /// This many milliseconds. A change that arrives meanwhile waits for the next sync.
    Busy(u64),
    /// No sync completes until the setting changes.
    Hung,
}

impl SyncTime {
    /// Waits for as long as one sync takes.
    async fn pass(setting: &mut watch::Receiver<Self>, random: &mut StdRng) {
        let ms = match *setting.borrow() {
            Self::Fast | Self::Hung => random.random_range(0..=1),
            Self::UpTo(ms) => random.random_range(0..=ms),
            Self::Fixed(ms) | Self::Busy(ms) => ms,
        };
        tokio::time::sleep(Duration::from_millis(ms)).await;
        setting.wait_for(|time| *time != Self::Hung).await.expect("machines are never dropped");
    }
}

/// What is left of a node while it is down.
pub(crate) struct Machine {
    record: NodeRecord,
    pub(crate) zone: &'static str,
    /// Whether the node was removed from the cluster, and stays off.
    is_retired: bool,
    pub(crate) disk: Arc<Disk>,
    pub(crate) sync_time: watch::Sender<SyncTime>,
    pub(crate) clocks: Arc<Clocks>,
}

/// A node that runs.
pub(crate) struct Running {
    processor: Processor,
    pub(crate) node: Node,
    log: Arc<LogDb>,
    pub(crate) state: Arc<StateDb>,
    /// Whether the process is paused, so that nothing on this machine runs.
    pub(crate) is_stopped: bool,
    fatal: oneshot::Receiver<Fatal>,
}

/// The result of work that was spawned on a machine.
pub(crate) type PendingReply<T> = oneshot::Receiver<T>;

pub(crate) struct World {
    pub(crate) profiles: Profiles,
    pub(crate) now: Duration,
    pub(crate) random: StdRng,
    pub(crate) net: Arc<Net>,
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) running: BTreeMap<u64, Running>,
    /// A copy of a disk, with its node and the time of the copy.
    copied: Option<(u64, Duration, Disk)>,
    /// The node that started from an old copy, its previous disk, and whether it was refused.
    rolled_back: Option<(u64, Disk, bool)>,
    /// The node that has continued from an old copy. It may still be refused once a peer that
    /// remembers more returns, and then no disk has all of its data.
    continued_on_old_disk: Option<u64>,
    /// The node that was refused that late; an operator would replace it.
    pub(crate) lost: Option<u64>,
    folder: TempDir,
    event_log: EventLog,
}

impl World {
    pub(crate) fn new(seed: u64, profiles: Profiles, event_log: EventLog) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let net = Net::new(random.random(), profiles.witness_delay());
        let folder = system::folder();
        let (machines, running, now) = Default::default();
        let (copied, rolled_back, continued_on_old_disk, lost) = (None, None, None, None);
        set_world(now);
        Self {
            profiles,
            now,
            random,
            net,
            machines,
            running,
            copied,
            rolled_back,
            continued_on_old_disk,
            lost,
            folder,
            event_log,
        }
    }

    /// Reseeds the world's randomness.
    pub(crate) fn seed(&mut self, seed: u64) {
        self.random = StdRng::seed_from_u64(seed);
        self.net.seed(self.random.random());
    }

    /// Removes the folder without the cost of shutting down every node.
    pub(crate) fn remove_folder(self) {
        let Self { folder, running, .. } = self;
        std::mem::forget(running);
        drop(folder);
    }

    /// Adds a line to the event log.
    pub(crate) fn note(&self, what: impl Display) {
        self.event_log.note(self.now, what);
    }

    /// Lets every machine run for one tick.
    pub(crate) fn step(&mut self) {
        let next = self.now + TICK;
        for running in self.running.values().filter(|running| !running.is_stopped) {
            running.processor.run_to(next);
        }
        self.now = next;
        set_world(next);
    }

    /// Asks a running machine to do something.
    pub(crate) fn ask<T, F>(&self, node: u64, work: impl FnOnce(Node) -> F) -> PendingReply<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (tell, asked) = oneshot::channel();
        let running = &self.running[&node];
        let work = work(running.node.clone());
        running.processor.handle().spawn(async move {
            // The receiver may have been dropped.
            let _ = tell.send(work.await);
        });
        asked
    }

    /// Returns a node's status by that node's clock, since the world's clock is constant between
    /// steps.
    pub(crate) fn status(&self, number: u64) -> Status {
        let running = &self.running[&number];
        running.processor.run(async { running.node.status() })
    }

    /// Returns a node's view of the cluster's health, by that node's clock.
    pub(crate) fn health(&self, number: u64) -> View {
        let running = &self.running[&number];
        running.processor.run(async { running.node.health() })
    }

    /// Returns whether a node calls its disk hung, by that node's clock.
    pub(crate) fn is_disk_hung(&self, number: u64) -> bool {
        let running = &self.running[&number];
        running.processor.run(async { running.node.is_disk_hung() })
    }

    /// Advances time until a result arrives; `None` if the machine was killed first.
    pub(crate) fn answered<T>(&mut self, mut asked: PendingReply<T>) -> Option<T> {
        let end = self.now + RESPONSE_MAX;
        loop {
            assert!(self.now < end, "no answer within {RESPONSE_MAX:?}");
            match asked.try_recv() {
                Ok(answer) => return Some(answer),
                Err(oneshot::error::TryRecvError::Closed) => return None,
                Err(oneshot::error::TryRecvError::Empty) => self.step(),
            }
        }
    }

    /// Lets time pass until something holds; `false` when it does not in time.
    pub(crate) fn until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + limit;
        while !holds(self) {
            if self.now >= end {
                return false;
            }
            self.step();
        }
        true
    }

    /// Proposes a batch through a node.
    pub(crate) fn propose(
        &self,
        node: u64,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> PendingReply<Result<Proposed, ProposeError>> {
        let commands = commands.into_iter().map(|command| proposal(command, None)).collect();
        let batch = signed(node, commands).to_bytes().into();
        self.ask(node, |node| async move { node.propose(batch, Instant::now() + timeout).await })
    }

    /// Makes the leader propose a batch that is unsigned, or signed in another incarnation.
    pub(crate) fn forge(&mut self, fault: u64) {
        let is_former = self.random.random();
        self.note(format_args!(
            "fault {fault}: the leader forges, from another incarnation: {is_former}"
        ));
        let batch = Bytes::from(forged(is_former).to_bytes());
        for node in self.running.keys() {
            let batch = batch.clone();
            // The result is checked at the end.
            drop(self.ask(*node, |node| async move {
                if node.status().role == RaftRole::Leader {
                    let _ = node.propose(batch, Instant::now() + FORGING_MAX).await;
                }
            }));
        }
    }

    /// Returns the nodes that have joined and were not removed.
    pub(crate) fn nodes(&self) -> Vec<u64> {
        self.all_but(&[])
    }

    /// As [`Self::nodes`], without some.
    pub(crate) fn all_but(&self, nodes: &[u64]) -> Vec<u64> {
        let members = self.machines.iter().filter(|(_, machine)| !machine.is_retired);
        members.map(|(node, _)| *node).filter(|node| !nodes.contains(node)).collect()
    }

    /// Returns the data nodes of a zone.
    pub(crate) fn data_of(&self, zone: &str) -> Vec<u64> {
        let data = self.all_but(&[WITNESS]).into_iter();
        data.filter(|node| self.machines[node].zone == zone).collect()
    }

    /// Adds a machine with an empty disk.
    pub(crate) fn add_machine(&mut self, node: u64, zone: &'static str) {
        let (disk, sync_time, clocks) = (Arc::default(), watch::Sender::default(), Clocks::new());
        let (record, is_retired) = (placed(node, zone), false);
        self.machines.insert(node, Machine { record, zone, is_retired, disk, sync_time, clocks });
    }

    /// Turns off a removed node permanently.
    pub(crate) fn retire(&mut self, node: u64) {
        self.note(format_args!("node {node} is retired"));
        self.kill(node);
        self.machines.get_mut(&node).expect("it has joined").is_retired = true;
    }

    /// Initializes a cluster in which all of `nodes` vote. Without a lease, it has the default one.
    pub(crate) fn begin(
        &mut self,
        nodes: &[(u64, &'static str)],
        version: ClusterVersion,
        freshness_lease_ms: Option<u32>,
    ) {
        for (node, zone) in nodes {
            self.add_machine(*node, zone);
        }
        // Earlier versions allow several voters in one zone only if that zone is preferred.
        let is_preferred = nodes.len() == 1 && !Rules::of(version).allows_one_zone();
        let preferred_zone = is_preferred.then(|| self.machines[&1].record.placement.zone.clone());
        self.start(1);
        let contact = Contact::new(self.machines[&1].record.placement.peer_address.to_string());
        let begun = self.ask(1, |node| async move { node.initialize(contact).await });
        self.answered(begun).expect("it runs").expect("it is new");
        let genesis = Genesis {
            cluster: ClusterRecord {
                version,
                preferred_zone,
                freshness_lease_ms,
                ..cluster_record(CLUSTER, COMMAND_KEY, OPERATOR_KEY)
            },
            node: self.machines[&1].record.clone(),
            seals: Vec::new(),
            sealed: Vec::new(),
            admin: Binding {
                caller: "admin".parse().expect("a name"),
                grants: Vec::new(),
                revision: Revision::FIRST,
                attached: twinkeep_core::policy::Attachments::default(),
            },
            unix_ms: self.machines[&1].clocks.unix_ms(),
        };
        self.apply(vec![Command::Genesis(Box::new(genesis))]);
        for (node, _) in &nodes[1..] {
            self.join(*node);
        }
        let change = |node: &u64| StandingChange {
            node: id(*node),
            to: Standing::Voter,
            expected: Revision::FIRST,
        };
        let changes = self.all_but(&[1]).iter().map(change).collect();
        self.apply(vec![Command::SetStandings { changes }]);
        for node in self.nodes() {
            let followed = self.ask(node, |node| async move {
                node.wait_membership_reconciled(Instant::now() + RESPONSE_MAX).await
            });
            self.answered(followed).expect("it runs").expect("nothing is broken yet");
        }
    }

    fn join(&mut self, node: u64) {
        let record = self.machines[&node].record.clone();
        self.apply(vec![self.admission(&record)]);
        self.apply(vec![Command::JoinNode { node: Box::new(record) }]);
        self.start(node);
    }

    /// Returns the command that admits a node, with the operator's approval.
    pub(crate) fn admission(&self, record: &NodeRecord) -> Command {
        let (spki_sha256, role) = (record.spki_sha256, record.role);
        let zone = record.placement.zone.clone();
        let expires_ms = self.machines[&1].clocks.unix_ms() + 60_000;
        let cluster = cluster_record(CLUSTER, COMMAND_KEY, OPERATOR_KEY);
        let order = cluster.admission_order(spki_sha256, role, zone.clone(), expires_ms);
        let signature = checksum(&OPERATOR_KEY, &order.message());
        let approvals = vec![Approval { operator: "operator".parse().expect("a name"), signature }];
        Command::AdmitNode { spki_sha256, role, zone, expires_ms, approvals }
    }

    /// Applies commands while nothing is broken yet.
    pub(crate) fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let done = self.propose(1, commands, Duration::from_secs(10));
        let done = self.answered(done).expect("it runs").expect("nothing is broken yet");
        for outcome in &done.outcomes {
            assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        }
        done.outcomes
    }

    /// Starts a node on what its disk has.
    pub(crate) fn start(&mut self, number: u64) {
        let timing = self.profiles.sample(&mut self.random);
        self.note(format_args!("node {number} starts with the {} profile", timing.profile));
        let machine = &self.machines[&number];
        let processor = Processor::start(number);
        let identity = Identity { cluster: CLUSTER, node: id(number) };
        let folder = self.folder.path().join(number.to_string());
        let queued = Arc::new(Notify::new());
        let tell = Arc::clone(&queued);
        let rows = Arc::new(machine.disk.log.clone());
        let log = LogDb::open_on(rows, identity, Box::new(move || tell.notify_one()));
        let log = Arc::new(log.expect("a log that lost power opens"));
        let state = StateDb::open_on(machine.disk.clone(), &folder.join("state"), identity);
        let state = Arc::new(state.expect("a state that lost power opens"));
        let snapshots = SnapshotStore::open(&folder.join("snapshots"), CLUSTER);
        let stores = Stores {
            me: NodeIdentity {
                cluster: CLUSTER,
                incarnation: Incarnation::FIRST,
                node: id(number),
            },
            log: Arc::clone(&log),
            state: Arc::clone(&state),
            snapshots: Arc::new(snapshots.expect("an empty folder")),
            roster: Roster::new(NodeId::FIRST, self.pins()),
            trust: Trust { cluster: CLUSTER, genesis_key: COMMAND_KEY },
            verifier: Arc::new(Checksums),
            signer: Arc::new(TestSigner { node: id(number), is_sealed: number == WITNESS }),
        };
        let parts = Parts {
            role: machine.record.role,
            config: Config { timing, snapshot_every: u64::from(u32::MAX), ..Config::default() },
            stores,
            wire: Arc::new(Port { net: Arc::clone(&self.net), node: id(number), timing }),
            clock: machine.clocks.clone(),
            boot_id: [7; 16],
        };
        let node = processor.run(Node::open(parts)).expect("what a disk keeps fits together");
        let handler = BoxCloneService::new(node.peer_service());
        self.net.serve(number, processor.handle(), handler);
        let (mut sync_time, writing) = (machine.sync_time.subscribe(), Arc::clone(&log));
        let mut random = StdRng::seed_from_u64(self.random.random());
        processor.handle().spawn(async move {
            loop {
                queued.notified().await;
                if !matches!(*sync_time.borrow(), SyncTime::Busy(_)) {
                    SyncTime::pass(&mut sync_time, &mut random).await;
                    writing.write_queued();
                } else if let Some(write) = writing.begin_write() {
                    SyncTime::pass(&mut sync_time, &mut random).await;
                    write();
                }
            }
        });
        let (tell, fatal) = oneshot::channel();
        let watched = node.clone();
        processor.handle().spawn(async move {
            let _ = tell.send(watched.fatal().await);
        });
        processor.run(async { node.run() });
        let is_stopped = false;
        self.running.insert(number, Running { processor, node, log, state, is_stopped, fatal });
    }

    /// Returns the pins that a node without state trusts.
    fn pins(&self) -> Vec<Pin> {
        let pin = |machine: &Machine| Pin {
            node: machine.record.id,
            incarnation: Incarnation::FIRST,
            spki_sha256: machine.record.spki_sha256,
        };
        self.machines.values().map(pin).collect()
    }

    /// Cuts a machine's power.
    pub(crate) fn kill(&mut self, number: u64) {
        let Some(running) = self.running.remove(&number) else { return };
        self.net.hang_up(number);
        let Running { processor, node, log, state, .. } = running;
        processor.end();
        drop((node, state));
        // The last write may have reached the disk without being reported.
        if self.random.random() {
            log.write_queued();
        }
        drop(log);
        self.machines[&number].disk.lose_power(&mut self.random);
    }

    /// Returns a node that has exited unexpectedly, with the reason.
    pub(crate) fn unexpected_exit(&mut self) -> Option<(u64, Fatal)> {
        let fatal = |running: &mut Running| running.fatal.try_recv().ok();
        let (number, fatal) = self
            .running
            .iter_mut()
            .find_map(|(number, running)| Some((*number, fatal(running)?)))?;
        match (&fatal, &mut self.rolled_back) {
            (Fatal::RolledBack(_), Some((rolled_back, _, is_refused)))
                if *rolled_back == number =>
            {
                *is_refused = true;
                self.note(format_args!("node {number} is refused: {fatal}"));
                self.kill(number);
                None
            }
            (Fatal::RolledBack(_), _) if self.continued_on_old_disk == Some(number) => {
                self.note(format_args!("node {number} is refused permanently: {fatal}"));
                self.kill(number);
                self.lost = Some(number);
                None
            }
            _ => Some((number, fatal)),
        }
    }

    /// Copies a disk, to be restored later. Replaces an existing copy one time in four.
    pub(crate) fn copy_disk(&mut self, number: u64) {
        if self.copied.is_some() && self.random.random_range(0..4) > 0 {
            return;
        }
        let copy = self.machines[&number].disk.copy(&mut self.random);
        self.copied = Some((number, self.now, copy));
    }

    /// Restarts a node from the old copy of its disk, and returns the node. Does nothing if there
    /// is no such copy or another node was rolled back, since several rollbacks could go
    /// undetected.
    pub(crate) fn put_old_disk_back(&mut self, fault: u64, age_min: Duration) -> Option<u64> {
        if self.rolled_back.is_some() || self.continued_on_old_disk.is_some() {
            return None;
        }
        let is_old = |(_, at, _): &mut (u64, Duration, Disk)| *at + age_min <= self.now;
        let (number, at, copy) = self.copied.take_if(is_old)?;
        self.note(format_args!("fault {fault}: node {number} starts with its disk of {at:?}"));
        self.kill(number);
        let newest = self.machines[&number].disk.replace(&copy);
        self.rolled_back = Some((number, newest, false));
        self.start(number);
        Some(number)
    }

    /// Returns an entry as it is on a node's disk, or on the newest one of a node that runs on an
    /// old copy.
    pub(crate) fn entry_on_disk(&self, number: u64, index: u64) -> Option<Vec<u8>> {
        let newest = self.rolled_back.as_ref().filter(|(rolled_back, _, _)| *rolled_back == number);
        let on_newest = newest.and_then(|(_, newest, _)| newest.synced_entry(index));
        self.machines[&number].disk.synced_entry(index).or(on_newest)
    }

    /// Returns whether a node's disk may have lost what was synced: an old copy was put in its
    /// place.
    pub(crate) fn has_old_disk(&self, number: u64) -> bool {
        self.continued_on_old_disk == Some(number)
            || self.rolled_back.as_ref().is_some_and(|(rolled_back, _, _)| *rolled_back == number)
    }

    /// Returns whether a node must stay off: it was removed, is lost, or waits for its newest disk.
    pub(crate) fn is_refused(&self, number: u64) -> bool {
        if self.lost == Some(number) || self.machines[&number].is_retired {
            return true;
        }
        self.rolled_back
            .as_ref()
            .is_some_and(|(rolled_back, _, is_refused)| *rolled_back == number && *is_refused)
    }

    /// Gives a refused node its newest disk back. A node that was not refused has continued from
    /// the old copy, which is now its newest.
    pub(crate) fn put_newest_disk_back(&mut self, number: u64) {
        let Some((_, newest, is_refused)) =
            self.rolled_back.take_if(|(rolled_back, _, _)| *rolled_back == number)
        else {
            return;
        };
        if is_refused {
            self.machines[&number].disk.replace(&newest);
            self.start(number);
        } else {
            self.continued_on_old_disk = Some(number);
        }
    }

    /// Changes how long a machine's syncs take.
    pub(crate) fn set_sync_time(&self, number: u64, time: SyncTime) {
        self.machines[&number].sync_time.send_replace(time);
    }

    /// Pauses a machine, with its connections open.
    pub(crate) fn stop(&mut self, number: u64) {
        if let Some(running) = self.running.get_mut(&number) {
            running.is_stopped = true;
        }
    }

    /// Resumes a paused machine.
    pub(crate) fn resume(&mut self, number: u64) {
        if let Some(running) = self.running.get_mut(&number).filter(|running| running.is_stopped) {
            running.is_stopped = false;
            running.processor.resume();
        }
    }
}
