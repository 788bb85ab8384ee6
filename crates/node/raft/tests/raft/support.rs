//! A cluster of nodes in this process.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};
use tonic::Extensions;
use tonic::transport::{Endpoint, Server};
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, KeyId, KeyVersionNumber, NodeId, Revision};
use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_core::record::{
    Binding, ClusterRecord, CommandKey, KeyVersionRecord, NodeRecord, Record as _,
};
use twinkeep_core::signing::{Purpose, Signer};
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_keyring::CommandVerifier;
use twinkeep_net::{Connector, Limits, incoming};
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;
use twinkeep_pki::tls::PeerTls;
use twinkeep_pki::{Authority, Credential, Nodes, PeerTrust, PrivateKey, Validity};
use twinkeep_raft::transport::{Channel, InvalidAddress, KeepAlive};
use twinkeep_raft::{
    CommandSigner, Config, Contact, Node, NodeIdentity, OpenError, Parts, Pin, ProposeError,
    Proposed, Roster, Stores, TlsTransport, Transport,
};
use twinkeep_state::apply::Trust;
use twinkeep_state::command::{Batch, Command, Genesis, Proposal, SignedBatch, StandingChange};
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_testkit::records::cluster_record;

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
    let commands = commands
        .into_iter()
        .map(|command| Proposal { actor: actor.clone(), token: None, command, guard: None })
        .collect();
    let batch = Batch { not_after_ms: u64::MAX, commands }.to_bytes();
    let signature = sign_with(key, id(node), Purpose::Command, &batch);
    let (incarnation, epoch, signer) = (Incarnation::FIRST, epoch_of(key), id(node));
    SignedBatch { incarnation, epoch, signer, batch, signature }.to_bytes().into()
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).unwrap()
}

/// The wall clock with an adjustable offset.
#[derive(Default)]
pub(crate) struct TestClock {
    pub(crate) ahead_ms: AtomicU64,
}

impl Clock for TestClock {
    fn unix_ms(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        now.as_millis() as u64 + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
    }
}

/// The blocked directions between nodes: `(from, to)`.
#[derive(Default)]
pub(crate) struct Partitions(Mutex<Vec<(u64, u64)>>);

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

    pub(crate) fn heal(&self) {
        self.0.lock().clear();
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
    fn channel(
        &self,
        node: NodeId,
        address: &str,
        keep_alive: KeepAlive,
    ) -> Result<Channel, InvalidAddress> {
        self.tls.channel(node, address, keep_alive)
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
    address: SocketAddr,
    /// The nodes that its join response named: the members at that time.
    pins: Vec<Pin>,
    /// The command key that it trusts before it has any state.
    pub(crate) pinned_key: [u8; 32],
    pub(crate) test_signer: Arc<TestSigner>,
    pub(crate) wall_clock: Arc<TestClock>,
}

/// A node that runs, on threads of its own.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) state: Arc<StateDb>,
    runtime: Runtime,
}

/// Returns a loopback range for one cluster. Otherwise another listener on the same address could
/// take the port of a node that is down. Clusters of processes use 127.0.0.0/16.
fn next_range() -> u8 {
    static MADE: AtomicU64 = AtomicU64::new(0);
    let turn = u64::from(std::process::id()) + MADE.fetch_add(1, Ordering::Relaxed);
    u8::try_from(1 + turn % 254).unwrap()
}

/// Log, state and snapshots in a folder.
pub(crate) fn stores(folder: &Path, number: u64, test_signer: Arc<TestSigner>) -> Stores {
    let identity = Identity { cluster: CLUSTER, node: id(number) };
    let log = LogDb::open(&folder.join("log"), identity).unwrap();
    let state = StateDb::open(&folder.join("state"), identity).unwrap();
    Stores {
        me: NodeIdentity { cluster: CLUSTER, incarnation: Incarnation::FIRST, node: id(number) },
        log: Arc::new(log),
        state: Arc::new(state),
        snapshots: Arc::new(SnapshotStore::open(&folder.join("snapshots"), CLUSTER).unwrap()),
        roster: Roster::new(NodeId::FIRST, Vec::new()),
        trust: Trust { cluster: CLUSTER, genesis_key: public(&KEY) },
        verifier: Arc::new(CommandVerifier),
        signer: test_signer,
    }
}

/// Longest that a killed node may hold its databases.
const END_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits for the end of every node: a process that exits while RocksDB closes a database on another
/// thread aborts, since its locks are gone by then.
impl Drop for Cluster {
    fn drop(&mut self) {
        for number in self.running.keys().copied().collect::<Vec<_>>() {
            self.kill(number);
        }
        for (_, ending) in std::mem::take(self.ending.get_mut()) {
            let joined = ending.join();
            assert!(joined.is_ok() || std::thread::panicking(), "a node did not end");
        }
    }
}

pub(crate) struct Cluster {
    _root: TempDir,
    authority: Authority<Nodes>,
    pub(crate) config: Config,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) running: BTreeMap<u64, Running>,
    /// The threads that shut down killed nodes.
    ending: Mutex<BTreeMap<u64, JoinHandle<()>>>,
    /// The second octet of its addresses.
    range: u8,
    is_trusting: bool,
}

/// The initial cluster record.
fn record() -> ClusterRecord {
    cluster_record(CLUSTER, public(&KEY), public(&OPERATOR))
}

fn everybody() -> Arc<dyn PeerTrust> {
    Arc::new(|_, _, _: &[u8; 32]| true)
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn validity() -> Validity {
    Validity::starting(now_s(), Duration::from_secs(3600))
}

impl Cluster {
    pub(crate) fn new(config: Config) -> Self {
        let lifetime = Validity::starting(now_s(), Duration::from_secs(7200));
        let authority = Authority::create(CLUSTER, lifetime).unwrap();
        let root = TempDir::new().unwrap();
        let (machines, running, ending) = Default::default();
        let partitions = Arc::default();
        Self {
            _root: root,
            authority,
            config,
            partitions,
            machines,
            running,
            ending,
            range: next_range(),
            is_trusting: false,
        }
    }

    /// A cluster of data nodes 1 and 2 in zone a, 3 and 4 in zone b, and the witness 5, all voting.
    pub(crate) async fn five(config: Config) -> Self {
        let mut cluster = Self::new(config);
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
    pub(crate) async fn machine(&mut self, number: u64, zone: &str, role: NodeRole) {
        let net = match zone {
            "a" => 1,
            "b" => 2,
            _ => 3,
        };
        let ip = Ipv4Addr::new(127, self.range, net, u8::try_from(number).unwrap());
        // The port stays free for this node: nobody else uses its address.
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let key = PrivateKey::generate().unwrap();
        let record = NodeRecord {
            id: id(number),
            role,
            standing: if number == 1 { Standing::Voter } else { Standing::Learner },
            placement: Placement {
                zone: format!("zone-{zone}").parse().unwrap(),
                vpc: "vpc".parse().unwrap(),
                vswitch: format!("vsw-{zone}").parse().unwrap(),
                cidr: format!("127.{}.{net}.0/24", self.range).parse().unwrap(),
                client_address: SocketAddr::new(ip.into(), 1),
                peer_address: address,
            },
            spki_sha256: key.public_key().sha256(),
            incarnation: Incarnation::FIRST,
            revision: Revision::FIRST,
            removed_ms: None,
            peer_host: None,
        };
        let folder = self._root.path().join(number.to_string());
        std::fs::create_dir_all(&folder).unwrap();
        let test_signer = TestSigner::new(number, role == NodeRole::Witness);
        let members = self.machines.values().map(|member| &member.record);
        let pins = members.map(|member| Pin {
            node: member.id,
            incarnation: member.incarnation,
            spki_sha256: member.spki_sha256,
        });
        let (pins, wall_clock) = (pins.collect(), Arc::default());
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

    /// Opens a node on what its folder has, on a runtime of its own.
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
        let stores = Stores {
            roster,
            trust,
            ..stores(&machine.folder, number, machine.test_signer.clone())
        };
        let state = Arc::clone(&stores.state);
        let (role, config) = (machine.role, self.config.clone());
        let boot_id = [7; 16];
        let parts = Parts { role, config, stores, wire, clock, boot_id };
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        match runtime.spawn(Node::open(parts)).await.unwrap() {
            Ok(node) => Ok((Running { node, runtime, state }, Arc::new(tls))),
            Err(error) => {
                self.end_runtime(number, runtime);
                Err(error)
            }
        }
    }

    /// Starts a node on what its folder has.
    pub(crate) async fn start(&mut self, number: u64) {
        let (running, tls) = self.open(number).await.unwrap();
        let address = self.machines[&number].address;
        let service = running.node.peer_service();
        let starting = running.node.clone();
        let started = running.runtime.spawn(async move {
            let listener = TcpListener::bind(address).await.unwrap();
            let connections = incoming(listener, tls.server().unwrap(), Limits::default());
            let server = Server::builder().add_routes(service);
            tokio::spawn(async move { server.serve_with_incoming(connections).await.unwrap() });
            starting.run();
        });
        started.await.unwrap();
        self.running.insert(number, running);
    }

    /// Kills a node abruptly, with all its tasks and connections.
    pub(crate) fn kill(&mut self, number: u64) {
        let Running { node, runtime, state } = self.running.remove(&number).unwrap();
        drop((node, state));
        self.end_runtime(number, runtime);
    }

    fn end_runtime(&self, number: u64, runtime: Runtime) {
        // Waiting blocks, which a thread of the test's own runtime may not.
        let ending = std::thread::spawn(move || {
            let began = Instant::now();
            // `shutdown_timeout` does not report whether it timed out.
            runtime.shutdown_timeout(END_TIMEOUT);
            assert!(began.elapsed() < END_TIMEOUT, "a node did not end within {END_TIMEOUT:?}");
        });
        self.ending.lock().insert(number, ending);
    }

    /// Waits until nothing of a killed node is left: no database, no file that it writes, no
    /// listener.
    pub(crate) async fn wait_stopped(&self, number: u64) {
        let ending = self.ending.lock().remove(&number);
        if let Some(ending) = ending {
            tokio::task::spawn_blocking(move || ending.join()).await.unwrap().unwrap();
        }
    }

    pub(crate) fn node(&self, number: u64) -> &Node {
        &self.running[&number].node
    }

    /// Initializes the cluster on node 1.
    pub(crate) async fn bootstrap(&mut self) {
        self.machine(1, "a", NodeRole::Data).await;
        self.start(1).await;
        let machine = &self.machines[&1];
        let contact = Contact::new(machine.address.to_string());
        self.node(1).initialize(contact).await.unwrap();
        let genesis = Genesis {
            cluster: record(),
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
        let node = self.node(number).clone();
        let batch = signed(self.machines[&number].test_signer.key(), number, commands);
        // On the node's own threads, which are gone when it is.
        let call = async move { node.propose(batch, soon()).await };
        self.running[&number].runtime.spawn(call).await.unwrap()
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
        self.machine(number, zone, role).await;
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
        let certificate =
            self.authority.issue_node(&public_key, node, Incarnation::FIRST, validity()).unwrap();
        let credential = Credential::new(vec![certificate], &machine.key, now_s()).unwrap();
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

/// A deadline far beyond any expected wait, even on a slow and busy machine.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// Timing for a machine that runs many nodes at once.
pub(crate) fn config() -> Config {
    Config::default()
}
