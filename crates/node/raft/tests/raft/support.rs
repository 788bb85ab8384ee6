//! A cluster of nodes in this process.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Extensions;
use tonic::transport::{Endpoint, Server};
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, KeyId, KeyVersionNumber, NodeId, Revision};
use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_core::record::{
    Binding, ClusterRecord, ClusterVersion, CommandKey, KeyVersionRecord, NodeRecord, Record as _,
};
use twinkeep_core::signing::{Purpose, Signer};
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_keyring::CommandVerifier;
use twinkeep_net::transport::network;
use twinkeep_net::{Connector, Limits, incoming};
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;
use twinkeep_pki::tls::PeerTls;
use twinkeep_pki::{Authority, Credential, Nodes, PeerTrust, PrivateKey, Validity};
use twinkeep_raft::transport::{Channel, InvalidAddress};
use twinkeep_raft::{
    CommandSigner, Config, Contact, Node, NodeIdentity, OpenError, Parts, Pin, ProposeError,
    Proposed, Roster, Stores, TlsTransport, Transport,
};
use twinkeep_state::apply::Trust;
use twinkeep_state::command::{Batch, Command, Genesis, Proposal, SignedBatch, StandingChange};
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_testkit::records::cluster_record;

use crate::{disk, slow_disk};

pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([0xc1; 16]);

/// The command key of the first epoch.
pub(crate) static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());
/// The command key after a root key rotation.
pub(crate) static NEXT_KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[10; 32]).unwrap());
/// A key that the cluster does not know.
pub(crate) static UNKNOWN_KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[8; 32]).unwrap());
/// The only operator's key, which signs approvals of admissions.
pub(crate) static OPERATOR: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[9; 32]).unwrap());

pub(crate) fn public(key: &Ed25519KeyPair) -> [u8; 32] {
    key.public_key().as_ref().try_into().unwrap()
}

/// Signs for a node while it is unsealed.
pub(crate) struct TestSigner {
    node: NodeId,
    pub(crate) is_sealed: AtomicBool,
    is_rotated: AtomicBool,
}

impl TestSigner {
    pub(crate) fn new(node: u64, is_sealed: bool) -> Arc<Self> {
        let (is_sealed, is_rotated) = (AtomicBool::new(is_sealed), AtomicBool::new(false));
        Arc::new(Self { node: id(node), is_sealed, is_rotated })
    }

    fn key(&self) -> &'static Ed25519KeyPair {
        if self.is_rotated.load(Ordering::SeqCst) { &NEXT_KEY } else { &KEY }
    }
}

impl CommandSigner for TestSigner {
    fn sign(&self, purpose: Purpose, payload: &[u8]) -> Option<(Epoch, [u8; 64])> {
        if self.is_sealed.load(Ordering::Relaxed) {
            return None;
        }
        let key = self.key();
        Some((epoch_of(key), sign_with(key, self.node, purpose, payload)))
    }

    fn epoch(&self) -> Option<Epoch> {
        (!self.is_sealed()).then(|| epoch_of(self.key()))
    }

    fn follow(&self, current: &CommandKey) {
        self.is_rotated.store(current.public == public(&NEXT_KEY), Ordering::SeqCst);
    }

    fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::Relaxed)
    }
}

fn epoch_of(key: &Ed25519KeyPair) -> Epoch {
    if public(key) == public(&NEXT_KEY) { Epoch::new(2).unwrap() } else { Epoch::FIRST }
}

pub(crate) fn sign_with(
    key: &Ed25519KeyPair,
    node: NodeId,
    purpose: Purpose,
    payload: &[u8],
) -> [u8; 64] {
    let (cluster, incarnation, epoch) = (CLUSTER, Incarnation::FIRST, epoch_of(key));
    let message = Signer { cluster, incarnation, epoch, node }.message(purpose, payload);
    key.sign(&message).as_ref().try_into().unwrap()
}

/// A batch signed with a key in the name of a node.
pub(crate) fn signed(key: &Ed25519KeyPair, node: u64, commands: Vec<Command>) -> Bytes {
    signed_for(key, node, None, commands)
}

/// A batch that a caller asked for.
pub(crate) fn signed_as(
    key: &Ed25519KeyPair,
    node: u64,
    caller: &str,
    commands: Vec<Command>,
) -> Bytes {
    signed_for(key, node, Some(caller), commands)
}

fn signed_for(
    key: &Ed25519KeyPair,
    node: u64,
    caller: Option<&str>,
    commands: Vec<Command>,
) -> Bytes {
    let actor = caller.map(|caller| caller.parse().unwrap());
    let commands =
        commands.into_iter().map(|command| Proposal::new(actor.clone(), command)).collect();
    let batch = Batch { not_after_ms: u64::MAX, commands }.to_bytes();
    let signature = sign_with(key, id(node), Purpose::Command, &batch);
    let (incarnation, epoch, signer) = (Incarnation::FIRST, epoch_of(key), id(node));
    SignedBatch { incarnation, epoch, signer, batch, signature }.to_bytes().into()
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).unwrap()
}

/// A wall clock that advances with tokio's paused clock.
pub(crate) struct TestClock {
    started: Instant,
    /// The real time at the start, because TLS checks certificates against the machine's clock.
    started_unix: Duration,
    /// How far the wall clock has been set ahead.
    pub(crate) stepped: Mutex<Duration>,
}

impl TestClock {
    #[expect(clippy::disallowed_methods, reason = "certificates must be valid in real time")]
    fn start() -> Self {
        let started_unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        Self { started: Instant::now(), started_unix, stepped: Mutex::default() }
    }

    /// Returns a validity that covers both the real and the virtual time of a test.
    fn validity(&self, hours: u64) -> Validity {
        Validity::starting(self.started_unix.as_secs(), Duration::from_secs(hours * 3600))
    }
}

impl Clock for TestClock {
    fn unix_ms(&self) -> u64 {
        (self.elapsed() + *self.stepped.lock()).as_millis() as u64
    }

    fn elapsed(&self) -> Duration {
        self.started_unix + self.started.elapsed()
    }
}

/// The refused and the silent directions between nodes: `(from, to)`.
#[derive(Default)]
pub(crate) struct Partitions(Mutex<Vec<(u64, u64)>>, Mutex<Vec<(u64, u64)>>);

impl Partitions {
    /// Cuts both directions between two groups.
    pub(crate) fn between(&self, one: &[u64], other: &[u64]) {
        let mut partitions = self.0.lock();
        for a in one {
            for b in other {
                partitions.extend([(*a, *b), (*b, *a)]);
            }
        }
    }

    /// Cuts one direction.
    pub(crate) fn one_way(&self, from: &[u64], to: u64) {
        self.0.lock().extend(from.iter().map(|from| (*from, to)));
    }

    /// Lets a node open no new channel to some others, so that it does not see their refusals.
    pub(crate) fn silence(&self, from: u64, to: &[u64]) {
        self.1.lock().extend(to.iter().map(|to| (from, *to)));
    }

    pub(crate) fn heal(&self) {
        self.0.lock().clear();
        self.1.lock().clear();
    }

    fn has(&self, from: u64, to: u64) -> bool {
        self.0.lock().contains(&(from, to))
    }
}

/// TLS that refuses partitioned peers.
struct PartitionedTransport {
    tls: Arc<TlsTransport>,
    me: u64,
    partitions: Arc<Partitions>,
}

impl Transport for PartitionedTransport {
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, InvalidAddress> {
        let is_silent = self.partitions.1.lock().contains(&(self.me, node.get()));
        self.tls.channel(node, if is_silent { "not an address" } else { address })
    }

    fn peer(&self, connection: &Extensions) -> Option<NodeId> {
        self.tls.peer(connection).filter(|from| !self.partitions.has(from.get(), self.me))
    }
}

/// What a node keeps while it is down.
pub(crate) struct Machine {
    pub(crate) number: u64,
    pub(crate) role: NodeRole,
    pub(crate) record: NodeRecord,
    pub(crate) folder: PathBuf,
    key: PrivateKey,
    pub(crate) address: SocketAddr,
    /// The nodes that its join response named: the members at that time.
    pins: Vec<Pin>,
    /// The command key that it trusts before it has any state.
    pub(crate) pinned_key: [u8; 32],
    pub(crate) test_signer: Arc<TestSigner>,
    pub(crate) wall_clock: Arc<TestClock>,
}

/// An open node.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) state: Arc<StateDb>,
    pub(crate) log: Arc<LogDb>,
    /// The task that serves the peer port, once the node is started.
    server: Option<JoinHandle<()>>,
}

/// Log, state and snapshots in a folder.
pub(crate) fn stores(folder: &Path, number: u64, test_signer: Arc<TestSigner>) -> Stores {
    let identity = Identity { cluster: CLUSTER, node: id(number) };
    let log = LogDb::open(&folder.join("log"), identity).unwrap();
    stores_with(Arc::new(log), folder, number, test_signer)
}

fn stores_with(
    log: Arc<LogDb>,
    folder: &Path,
    number: u64,
    test_signer: Arc<TestSigner>,
) -> Stores {
    let identity = Identity { cluster: CLUSTER, node: id(number) };
    let state = StateDb::open(&folder.join("state"), identity).unwrap();
    Stores {
        me: NodeIdentity { cluster: CLUSTER, incarnation: Incarnation::FIRST, node: id(number) },
        log,
        state: Arc::new(state),
        snapshots: Arc::new(SnapshotStore::open(&folder.join("snapshots"), CLUSTER).unwrap()),
        roster: Roster::new(NodeId::FIRST, Vec::new()),
        trust: Trust { cluster: CLUSTER, genesis_key: public(&KEY) },
        verifier: Arc::new(CommandVerifier),
        signer: test_signer,
    }
}

pub(crate) struct Cluster {
    root: PathBuf,
    clock: Arc<TestClock>,
    authority: Authority<Nodes>,
    pub(crate) config: Config,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) running: BTreeMap<u64, Running>,
    /// The tasks that shut down killed nodes.
    ending: Mutex<BTreeMap<u64, JoinHandle<()>>>,
    is_trusting: bool,
    /// Whether the logs are those of [`slow_disk`]. Set it before a node starts.
    pub(crate) has_slow_disks: bool,
    /// The version at which the cluster is initialized.
    version: ClusterVersion,
}

/// The initial cluster record.
fn record() -> ClusterRecord {
    cluster_record(CLUSTER, public(&KEY), public(&OPERATOR))
}

fn everybody() -> Arc<dyn PeerTrust> {
    Arc::new(|_, _, _: &[u8; 32]| true)
}

impl Cluster {
    /// Creates a cluster without nodes. The test's clock must be paused.
    pub(crate) fn new(config: Config) -> Self {
        crate::network::install();
        let clock = Arc::new(TestClock::start());
        let authority = Authority::create(CLUSTER, clock.validity(2)).unwrap();
        let (machines, running, ending) = Default::default();
        Self {
            root: disk::folder(),
            clock,
            authority,
            config,
            partitions: Arc::default(),
            machines,
            running,
            ending,
            is_trusting: false,
            has_slow_disks: false,
            version: record().version,
        }
    }

    /// A cluster of data nodes 1 and 2 in zone a, 3 and 4 in zone b, and the witness 5, all voting.
    pub(crate) async fn five(config: Config) -> Self {
        Self::five_at(record().version, config).await
    }

    /// As [`Self::five`], at a cluster version.
    pub(crate) async fn five_at(version: ClusterVersion, config: Config) -> Self {
        let mut cluster = Self { version, ..Self::new(config) };
        cluster.bootstrap().await;
        for (number, zone) in [(2, "a"), (3, "b"), (4, "b")] {
            cluster.join(number, zone, NodeRole::Data).await;
        }
        cluster.join(5, "w", NodeRole::Witness).await;
        cluster.set_standings(&[2, 3, 4, 5], Standing::Voter).await;
        cluster.wait_reconciled().await;
        // A lagging node counts as reconciled, although it may not even know the witness yet.
        cluster.all_applied(cluster.node(1).status().last_index.unwrap()).await;
        cluster
    }

    /// Lets nodes that start from now on take connections from any certificate of the cluster.
    pub(crate) fn trust_everybody(&mut self) {
        self.is_trusting = true;
    }

    /// Prepares a node that is not started.
    pub(crate) fn machine(&mut self, number: u64, zone: &str, role: NodeRole) {
        let net = match zone {
            "a" => 1,
            "b" => 2,
            _ => 3,
        };
        let ip = Ipv4Addr::new(127, 0, net, u8::try_from(number).unwrap());
        let address = SocketAddr::new(ip.into(), 7401);
        let key = PrivateKey::generate().unwrap();
        let record = NodeRecord {
            id: id(number),
            role,
            standing: if number == 1 { Standing::Voter } else { Standing::Learner },
            placement: Placement {
                zone: format!("zone-{zone}").parse().unwrap(),
                vpc: "vpc".parse().unwrap(),
                vswitch: format!("vsw-{zone}").parse().unwrap(),
                cidr: format!("127.0.{net}.0/24").parse().unwrap(),
                client_address: SocketAddr::new(ip.into(), 1),
                peer_address: address,
            },
            spki_sha256: key.public_key().sha256(),
            incarnation: Incarnation::FIRST,
            revision: Revision::FIRST,
            removed_ms: None,
            peer_host: None,
        };
        let folder = self.root.join(number.to_string());
        std::fs::create_dir_all(&folder).unwrap();
        let test_signer = TestSigner::new(number, role == NodeRole::Witness);
        let members = self.machines.values().map(|member| &member.record);
        let pins = members.map(|member| Pin {
            node: member.id,
            incarnation: member.incarnation,
            spki_sha256: member.spki_sha256,
        });
        let (pins, wall_clock) = (pins.collect(), Arc::clone(&self.clock));
        let machine = Machine {
            number,
            role,
            record,
            folder,
            key,
            address,
            pins,
            pinned_key: public(&KEY),
            test_signer,
            wall_clock,
        };
        self.machines.insert(number, machine);
    }

    /// Opens a node on what its folder has.
    pub(crate) async fn open(&self, number: u64) -> Result<(Running, Arc<PeerTls>), OpenError> {
        self.wait_stopped(number).await;
        let machine = &self.machines[&number];
        let roster = Roster::new(NodeId::FIRST, machine.pins.clone());
        let trust: Arc<dyn PeerTrust> =
            if self.is_trusting { everybody() } else { Arc::clone(&roster) as _ };
        let tls = self.tls(machine, trust);
        let clock: Arc<dyn Clock> = machine.wall_clock.clone();
        let incarnation = Incarnation::FIRST;
        let wire =
            TlsTransport::new(tls.clone(), CLUSTER, incarnation, clock.clone(), &self.config);
        let wire = Arc::new(PartitionedTransport {
            tls: wire,
            me: number,
            partitions: Arc::clone(&self.partitions),
        });
        let trust = Trust { cluster: CLUSTER, genesis_key: machine.pinned_key };
        let (folder, signer) = (&machine.folder, machine.test_signer.clone());
        let stores = if self.has_slow_disks {
            let log = slow_disk::open_log(folder, Identity { cluster: CLUSTER, node: id(number) });
            stores_with(log, folder, number, signer)
        } else {
            let stores = stores(folder, number, signer);
            tokio::spawn(disk::pace_clock(Arc::downgrade(&stores.log)));
            stores
        };
        let stores = Stores { roster, trust, ..stores };
        let (log, state) = (Arc::clone(&stores.log), Arc::clone(&stores.state));
        let (role, config) = (machine.role, self.config.clone());
        let boot_id = [7; 16];
        let parts = Parts { role, config, stores, wire, clock, boot_id };
        let node = Node::open(parts).await?;
        Ok((Running { node, state, log, server: None }, Arc::new(tls)))
    }

    /// Starts a node on what its folder has.
    pub(crate) async fn start(&mut self, number: u64) {
        let (mut running, tls) = self.open(number).await.unwrap();
        let listener = network().listen(self.machines[&number].address).await.unwrap();
        let connections = incoming(listener, tls.server().unwrap(), Limits::default());
        let (folder, routes) = (self.machines[&number].folder.clone(), running.node.peer_service());
        let service =
            tower::service_fn(move |call| slow_disk::serve(folder.clone(), routes.clone(), call));
        let serving = Server::builder().serve_with_incoming(service, connections);
        let serving = async move { serving.await.unwrap() };
        running.server = Some(tokio::spawn(serving));
        running.node.run();
        self.running.insert(number, running);
    }

    /// Kills a node abruptly: closes its port and connections, and stops its tasks. The node
    /// transfers no leadership and returns no lease.
    pub(crate) fn kill(&mut self, number: u64) {
        let Running { node, state, log, server } = self.running.remove(&number).unwrap();
        server.unwrap().abort();
        let ending = tokio::spawn(async move {
            node.shutdown().await;
            drop(node);
            // This task closes the databases, after all other users have released them.
            while Arc::strong_count(&log) > 1 || Arc::strong_count(&state) > 1 {
                sleep(Duration::from_millis(1)).await;
            }
            // The boot handshake tells a node's starts apart by their time.
            sleep(Duration::from_millis(1)).await;
            drop((log, state));
        });
        self.ending.lock().insert(number, ending);
    }

    /// Waits until nothing of a killed node is left: no database, no file that it writes, no
    /// listener.
    pub(crate) async fn wait_stopped(&self, number: u64) {
        let ending = self.ending.lock().remove(&number);
        if let Some(ending) = ending {
            let ended = timeout_at(soon(), ending).await;
            ended.unwrap_or_else(|_| panic!("node {number} still holds its databases")).unwrap();
        }
    }

    pub(crate) fn node(&self, number: u64) -> &Node {
        &self.running[&number].node
    }

    /// Initializes the cluster on node 1.
    pub(crate) async fn bootstrap(&mut self) {
        self.machine(1, "a", NodeRole::Data);
        self.start(1).await;
        let machine = &self.machines[&1];
        let contact = Contact::new(machine.address.to_string());
        self.node(1).initialize(contact).await.unwrap();
        let genesis = Genesis {
            cluster: ClusterRecord { version: self.version, ..record() },
            node: machine.record.clone(),
            seals: Vec::new(),
            sealed: Vec::new(),
            admin: Binding {
                caller: "admin".parse().unwrap(),
                grants: Vec::new(),
                revision: Revision::FIRST,
                attached: twinkeep_core::policy::Attachments::default(),
            },
            unix_ms: machine.wall_clock.unix_ms(),
        };
        self.apply(1, vec![Command::Genesis(Box::new(genesis))]).await;
    }

    /// Proposes on a node and expects every command to be applied.
    pub(crate) async fn apply(&self, number: u64, commands: Vec<Command>) -> Vec<Outcome> {
        let count = commands.len();
        let done = self.propose(number, commands).await.unwrap();
        assert_eq!(done.outcomes.len(), count);
        for outcome in &done.outcomes {
            assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        }
        done.outcomes
    }

    pub(crate) async fn propose(
        &self,
        number: u64,
        commands: Vec<Command>,
    ) -> Result<Proposed, ProposeError> {
        let batch = signed(self.machines[&number].test_signer.key(), number, commands);
        self.node(number).propose(batch, soon()).await
    }

    /// Proposes a clock command through a node: the smallest write, and an idempotent one. A
    /// proposal whose leader dies has an unknown outcome and is retried.
    pub(crate) async fn tick(&self, number: u64) -> u64 {
        let deadline = soon();
        loop {
            match self.propose(number, vec![Command::Clock { unix_ms: 1 }]).await {
                Ok(done) => return done.index,
                Err(ProposeError::Timeout) if Instant::now() < deadline => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Admits, records and starts a learner.
    pub(crate) async fn join(&mut self, number: u64, zone: &str, role: NodeRole) {
        self.machine(number, zone, role);
        self.admit(number).await;
        self.start(number).await;
    }

    pub(crate) async fn admit(&mut self, number: u64) {
        let machine = &self.machines[&number];
        let through =
            *self.running.keys().find(|n| self.machines[n].role == NodeRole::Data).unwrap();
        let (spki_sha256, role) = (machine.record.spki_sha256, machine.role);
        let zone = machine.record.placement.zone.clone();
        let expires_ms = machine.wall_clock.unix_ms() + 60_000;
        let order = record().admission_order(spki_sha256, role, zone.clone(), expires_ms);
        let signature = OPERATOR.sign(&order.message()).as_ref().try_into().unwrap();
        let approvals = vec![Approval { operator: "operator".parse().unwrap(), signature }];
        let admit = Command::AdmitNode { spki_sha256, role, zone, expires_ms, approvals };
        let outcomes = self.apply(through, vec![admit]).await;
        let [Outcome::Applied(Applied::Admission(admission))] = outcomes.as_slice() else {
            panic!("{outcomes:?}")
        };
        assert_eq!(admission.node, id(number));
        let join = Command::JoinNode { node: Box::new(machine.record.clone()) };
        self.apply(through, vec![join]).await;
    }

    pub(crate) async fn set_standings(&self, numbers: &[u64], to: Standing) {
        let changes = numbers.iter().map(|number| (*number, to)).collect::<Vec<_>>();
        self.change_standings(&changes).await;
    }

    pub(crate) async fn change_standings(&self, changes: &[(u64, Standing)]) {
        let through =
            *self.running.keys().find(|n| self.machines[n].role == NodeRole::Data).unwrap();
        let records = self.node(through).roster().records();
        let changes = changes
            .iter()
            .map(|(node, to)| StandingChange {
                node: id(*node),
                to: *to,
                expected: records[node].revision,
            })
            .collect();
        self.apply(through, vec![Command::SetStandings { changes }]).await;
    }

    /// Returns a raw peer client with a node's certificate.
    pub(crate) fn client(
        &self,
        from: u64,
        to: u64,
    ) -> PeerServiceClient<tonic::transport::Channel> {
        let machine = &self.machines[&from];
        let tls = self.tls(machine, everybody());
        let connector = Connector::new(tls.client(Some(id(to))).unwrap(), Duration::from_secs(2));
        let endpoint = Endpoint::from_shared(format!("http://{}", self.machines[&to].address));
        PeerServiceClient::new(endpoint.unwrap().connect_with_connector_lazy(connector))
    }

    fn tls(&self, machine: &Machine, trust: Arc<dyn PeerTrust>) -> PeerTls {
        let (public_key, node) = (machine.key.public_key(), id(machine.number));
        let (validity, now_s) = (self.clock.validity(1), self.clock.unix_ms() / 1_000);
        let certificate =
            self.authority.issue_node(&public_key, node, Incarnation::FIRST, validity).unwrap();
        let credential = Credential::new(vec![certificate], &machine.key, now_s).unwrap();
        let root = vec![self.authority.root().clone()];
        PeerTls::new(Arc::new(credential), root, CLUSTER, trust)
    }

    /// Returns the first version of a key as a node has it.
    pub(crate) fn find_version(&self, number: u64, key: KeyId) -> Option<KeyVersionRecord> {
        let state = &self.running[&number].state;
        KeyVersionRecord::load(&state.latest(), &(key, KeyVersionNumber::FIRST)).unwrap()
    }

    pub(crate) fn version(&self, number: u64, key: KeyId) -> KeyVersionRecord {
        self.find_version(number, key).unwrap()
    }

    pub(crate) fn seal(&self, number: u64) {
        self.machines[&number].test_signer.is_sealed.store(true, Ordering::Relaxed);
    }

    /// Waits until the membership matches the records on every running node.
    pub(crate) async fn wait_reconciled(&self) {
        for running in self.running.values() {
            running.node.wait_membership_reconciled(soon()).await.unwrap();
        }
    }

    /// Waits until one of the given nodes leads, and returns it.
    pub(crate) async fn leader_among(&self, numbers: &[u64]) -> u64 {
        let deadline = soon();
        loop {
            for number in numbers {
                let status = self.running.get(number).map(|running| running.node.status());
                if status.is_some_and(|status| status.role == twinkeep_raft::RaftRole::Leader) {
                    return *number;
                }
            }
            assert!(Instant::now() < deadline, "nobody of {numbers:?} leads");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until a started node participates.
    pub(crate) async fn wait_participating(&self, number: u64) {
        let deadline = soon();
        while !self.node(number).is_participating() {
            assert!(Instant::now() < deadline, "node {number} does not take part");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until all running nodes have applied an entry.
    pub(crate) async fn all_applied(&self, index: u64) {
        for running in self.running.values() {
            running.node.wait_applied(index, soon()).await.unwrap();
        }
    }
}

/// A deadline far beyond any expected wait.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// The default timing and limits.
pub(crate) fn config() -> Config {
    Config::default()
}
