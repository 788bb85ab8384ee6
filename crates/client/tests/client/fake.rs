//! Fake nodes with scripted behavior. Each has its own runtime, so that it can be killed with all
//! its connections at once, as by SIGKILL.

use std::future::Future;
use std::pin::Pin;
use std::slice::from_ref;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls_pki_types::UnixTime;
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::{Builder as RuntimeBuilder, Runtime};
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_health::pb::health_server::HealthServer;
use twinkeep_client::{Builder, Client, v1};
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_net::{Limits, incoming};
use twinkeep_pki::authority::Hosts;
use twinkeep_pki::{Authority, Callers, Credential, Endpoints, PrivateKey, Validity, pem, tls};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::cluster_service_server::{ClusterService, ClusterServiceServer};
use twinkeep_proto::v1::crypto_service_server::{CryptoService, CryptoServiceServer};
use twinkeep_proto::v1::key_service_server::{KeyService, KeyServiceServer};

mod client_first;
mod health;
mod link;
mod stream;

pub(crate) use health::Health;
pub(crate) use link::Link;
pub(crate) use stream::{Counters, Streams, count};

use client_first::ClientFirst;
use stream::CallResponses;

/// Longer than a responsive node ever takes, even on a busy machine.
pub(crate) const LONG_HEDGE_DELAY: Duration = Duration::from_millis(400);

/// How a node treats calls.
#[derive(Clone)]
pub(crate) enum Behavior {
    Respond,
    /// Responds after a delay.
    Slow(Duration),
    /// Never responds.
    Hang,
    /// Fails, with a leader hint if one is given.
    Refuse(Code, Option<String>),
    /// Fails, and guarantees that nothing was changed.
    RefuseNotDone(Code),
    /// Fails with `RESOURCE_EXHAUSTED` and a retry delay in milliseconds.
    Busy(u32),
    /// Responds with a corrupted ciphertext.
    Corrupt,
    /// Responds from stale state.
    Stale,
    /// Acknowledges a write that only one zone has stored.
    SingleZone,
}

/// A call as a node saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) method: &'static str,
    /// Whether it came on a crypto stream.
    pub(crate) streamed: bool,
    pub(crate) traceparent: String,
    pub(crate) min_state_index: u64,
    pub(crate) token: Vec<u8>,
}

pub(crate) struct State {
    behavior: Mutex<Behavior>,
    pub(crate) streams: Mutex<Streams>,
    seen: Mutex<Vec<Seen>>,
    state_index: Mutex<u64>,
    topology: watch::Sender<Option<v1::WatchTopologyResponse>>,
    health: Mutex<Health>,
    pub(crate) counters: Counters,
    me: Weak<State>,
}

pub(crate) struct Node {
    pub(crate) address: String,
    state: Arc<State>,
    runtime: Option<Runtime>,
}

impl Node {
    pub(crate) fn set_behavior(&self, behavior: Behavior) {
        *self.state.behavior.lock().unwrap() = behavior;
    }

    pub(crate) fn refuses(&self, code: Code) {
        self.set_behavior(Behavior::Refuse(code, None));
    }

    /// Makes calls fail with a retry delay in milliseconds.
    pub(crate) fn set_busy(&self, retry_after_ms: u32) {
        self.set_behavior(Behavior::Busy(retry_after_ms));
    }

    pub(crate) fn streams(&self, streams: Streams) {
        *self.state.streams.lock().unwrap() = streams;
    }

    /// Sets how the node responds to health probes.
    pub(crate) fn set_health(&self, health: Health) {
        *self.state.health.lock().unwrap() = health;
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.state.counters
    }

    pub(crate) fn set_state_index(&self, state_index: u64) {
        *self.state.state_index.lock().unwrap() = state_index;
    }

    /// Returns the calls received, except `WatchTopology`.
    pub(crate) fn seen(&self) -> Vec<Seen> {
        self.state.seen.lock().unwrap().clone()
    }

    pub(crate) fn clear_seen(&self) {
        self.state.seen.lock().unwrap().clear();
    }

    pub(crate) fn set_topology(&self, topology: v1::WatchTopologyResponse) {
        self.state.topology.send_replace(Some(topology));
    }

    /// Returns how many clients watch the topology on this node.
    pub(crate) fn watchers(&self) -> usize {
        self.state.topology.receiver_count()
    }

    /// Ends all tasks and closes all sockets at once.
    pub(crate) fn kill(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// How a node treats a new connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Greeting {
    Normal,
    /// Sends nothing until the client has sent data.
    ClientFirst,
    /// Closes the connection after the handshake.
    Close,
}

/// The certificates of a cluster.
pub(crate) struct Cluster {
    callers: Authority<Callers>,
    endpoints: Authority<Endpoints>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::with_callers_of(id())
    }

    /// A cluster with an id of its own.
    pub(crate) fn of(id: [u8; 16]) -> Self {
        let cluster = ClusterId::from_bytes(id);
        Self {
            callers: Authority::create(cluster, validity()).unwrap(),
            endpoints: Authority::create(cluster, validity()).unwrap(),
        }
    }

    /// A cluster whose nodes trust a caller CA that issues certificates for the given cluster id.
    pub(crate) fn with_callers_of(cluster: ClusterId) -> Self {
        Self {
            callers: Authority::create(cluster, validity()).unwrap(),
            endpoints: Authority::create(id(), validity()).unwrap(),
        }
    }

    pub(crate) fn node(&self) -> Node {
        self.node_at("127.0.0.1:0", Greeting::Normal)
    }

    /// A node of the given incarnation of this cluster.
    pub(crate) fn node_of_incarnation(&self, incarnation: u64) -> Node {
        let incarnation = Incarnation::new(incarnation).unwrap();
        self.start("127.0.0.1:0", Greeting::Normal, incarnation)
    }

    /// A node at the address of a killed node.
    pub(crate) fn node_instead_of(&self, killed: &Node) -> Node {
        self.node_at(&killed.address, Greeting::Normal)
    }

    /// A node that sends nothing until the client has sent data.
    pub(crate) fn client_first_node(&self) -> Node {
        self.node_at("127.0.0.1:0", Greeting::ClientFirst)
    }

    /// A node that completes the handshake and closes the connection, like one that is shutting
    /// down.
    pub(crate) fn closing_node(&self) -> Node {
        self.node_at("127.0.0.1:0", Greeting::Close)
    }

    fn node_at(&self, address: &str, greeting: Greeting) -> Node {
        self.start(address, greeting, Incarnation::FIRST)
    }

    fn start(&self, address: &str, greeting: Greeting, incarnation: Incarnation) -> Node {
        let key = PrivateKey::generate().unwrap();
        let hosts = Hosts { addresses: vec!["127.0.0.1".parse().unwrap()], ..Hosts::default() };
        let node = NodeId::new(1).unwrap();
        let certificate =
            self.endpoints.issue_endpoint(&key.public_key(), node, incarnation, &hosts, short());
        let own = Arc::new(Credential::new(vec![certificate.unwrap()], &key, now()).unwrap());
        let config = tls::endpoint(own, from_ref(self.callers.root()), id()).unwrap();

        let state = Arc::new_cyclic(|me| State {
            behavior: Mutex::new(Behavior::Respond),
            streams: Mutex::new(Streams::Accept),
            seen: Mutex::default(),
            state_index: Mutex::new(1),
            topology: watch::channel(None).0,
            health: Mutex::new(Health::default()),
            counters: Counters::default(),
            me: Weak::clone(me),
        });
        let runtime = RuntimeBuilder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let listener = bind(address);
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serving = Arc::clone(&state);
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let incoming = incoming(listener, config, Limits::default());
            if greeting == Greeting::Close {
                tokio::pin!(incoming);
                while let Some(ready) = incoming.next().await {
                    ready.unwrap().shutdown().await.unwrap();
                }
                return Ok(());
            }
            let waits_for_client = greeting == Greeting::ClientFirst;
            Server::builder()
                .http2_max_pending_accept_reset_streams(Some(twinkeep_net::http2::EARLY_RESETS_MAX))
                .add_service(CryptoServiceServer::from_arc(Arc::clone(&serving)))
                .add_service(KeyServiceServer::from_arc(Arc::clone(&serving)))
                .add_service(HealthServer::from_arc(Arc::clone(&serving)))
                .add_service(ClusterServiceServer::from_arc(serving))
                .serve_with_incoming(
                    incoming.map(|ready| ready.map(|one| ClientFirst::new(one, waits_for_client))),
                )
                .await
        });
        Node { address, state, runtime: Some(runtime) }
    }

    /// A client in zone a. The nodes alternate between zones a and b.
    pub(crate) fn client(&self, nodes: &[&Node]) -> Client {
        self.builder(nodes).follow_topology(false).build().unwrap()
    }

    /// Like `client`, but its default deadlines are a minute long.
    pub(crate) fn patient_client(&self, nodes: &[&Node]) -> Client {
        let minute = Duration::from_secs(60);
        let builder = self.builder(nodes).crypto_deadline(minute).control_deadline(minute);
        builder.follow_topology(false).build().unwrap()
    }

    /// Like `client`, but it hedges, after at least `floor`.
    pub(crate) fn hedging_client(&self, nodes: &[&Node], floor: Duration) -> Client {
        self.builder(nodes).follow_topology(false).hedge_floor(floor).build().unwrap()
    }

    pub(crate) fn builder(&self, nodes: &[&Node]) -> Builder {
        let (chain, key) = self.identity();
        nodes
            .iter()
            .zip(["zone-a", "zone-b"].iter().cycle())
            .fold(self.bare_builder().identity(chain, key), |builder, (node, zone)| {
                builder.endpoint_in(*zone, &node.address)
            })
    }

    /// A builder with only the root and the zone. Hedging is off, because on a busy machine a
    /// handshake outlasts the hedge delay, and nodes would see calls that a test does not expect.
    pub(crate) fn bare_builder(&self) -> Builder {
        Client::builder().root(self.root()).zone("zone-a").hedge_floor(Duration::MAX)
    }

    /// The endpoint root certificate, in PEM.
    pub(crate) fn root(&self) -> String {
        pem::certificates(from_ref(self.endpoints.root()))
    }

    /// A fresh certificate and private key of a caller, in PEM.
    pub(crate) fn identity(&self) -> (Vec<u8>, Vec<u8>) {
        self.identity_for(Duration::from_secs(3600))
    }

    /// Like `identity`, with the given certificate lifetime.
    pub(crate) fn identity_for(&self, lifetime: Duration) -> (Vec<u8>, Vec<u8>) {
        let key = PrivateKey::generate().unwrap();
        let name = "app".parse().unwrap();
        let validity = Validity::starting(now(), lifetime);
        let certificate = self.callers.issue_caller(&key.public_key(), name, validity).unwrap();
        let chain = pem::certificates(&[certificate]);
        (chain.into(), pem::danger_private_key(&key).as_bytes().to_vec())
    }
}

fn id() -> ClusterId {
    ClusterId::from_bytes([7; 16])
}

/// Returns the Unix time in seconds, for the validity of certificates.
pub(crate) fn now() -> u64 {
    UnixTime::now().as_secs()
}

fn validity() -> Validity {
    Validity::starting(now(), Duration::from_secs(7200))
}

fn short() -> Validity {
    Validity::starting(now(), Duration::from_secs(3600))
}

/// Binds the address, waiting for a killed node to release it.
fn bind(address: &str) -> std::net::TcpListener {
    let started = std::time::Instant::now();
    loop {
        match std::net::TcpListener::bind(address) {
            Err(_) if started.elapsed() < Duration::from_secs(5) => {
                std::thread::sleep(Duration::from_millis(5));
            }
            bound => return bound.unwrap(),
        }
    }
}

/// Waits up to 10 s for a condition.
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let started = tokio::time::Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(60), "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns a loopback address on which nothing listens.
pub(crate) fn unused_address() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

impl State {
    /// Records the call and applies the scripted behavior.
    pub(crate) async fn take(&self, seen: Seen) -> Result<Behavior, Status> {
        // Read first: a test that sees this call may change the behavior for the next one.
        let behavior = self.behavior();
        self.seen.lock().unwrap().push(seen);
        match behavior {
            Behavior::RefuseNotDone(code) => {
                let mut status = Status::new(code, "as the test says");
                status.metadata_mut().insert(metadata::NOT_DONE, "1".parse().unwrap());
                Err(status)
            }
            Behavior::Busy(retry_after_ms) => Err(busy(retry_after_ms)),
            Behavior::Hang => std::future::pending().await,
            Behavior::Slow(time) => {
                tokio::time::sleep(time).await;
                Ok(Behavior::Respond)
            }
            Behavior::Refuse(code, leader) => {
                let mut status = Status::new(code, "as the test says");
                if let Some(leader) = leader {
                    status.metadata_mut().insert(metadata::LEADER, leader.parse().unwrap());
                }
                Err(status)
            }
            behavior => Ok(behavior),
        }
    }

    pub(crate) fn behavior(&self) -> Behavior {
        self.behavior.lock().unwrap().clone()
    }

    /// Returns a shared handle for spawned tasks.
    pub(crate) fn me(&self) -> Arc<Self> {
        self.me.upgrade().unwrap()
    }

    pub(crate) fn state_index(&self) -> u64 {
        *self.state_index.lock().unwrap()
    }
}

/// A `RESOURCE_EXHAUSTED` status with a retry delay; 0 means none.
fn busy(retry_after_ms: u32) -> Status {
    let mut status = Status::resource_exhausted("busy, as the test says");
    status.metadata_mut().insert(metadata::PUSHBACK_MS, u64::from(retry_after_ms).into());
    status
}

type ResponseFuture<'a, A> = Pin<Box<dyn Future<Output = Result<Response<A>, Status>> + Send + 'a>>;

/// The token of a request that has one.
trait Token {
    fn token(&self) -> Vec<u8> {
        Vec::new()
    }
}

impl Token for v1::CreateKeyRequest {
    fn token(&self) -> Vec<u8> {
        self.idempotency_token.to_vec()
    }
}

impl Token for v1::EnableKeyRequest {
    fn token(&self) -> Vec<u8> {
        self.idempotency_token.to_vec()
    }
}

/// Generates a method with scripted behavior, whose response is built by `$make`.
macro_rules! scripted {
    ($method:ident $request:ident $response:ident $make:expr) => {
        fn $method<'this, 'call>(
            &'this self,
            request: Request<v1::$request>,
        ) -> ResponseFuture<'call, v1::$response>
        where
            'this: 'call,
            Self: 'call,
        {
            Box::pin(async move {
                let traceparent = trace_of(request.metadata());
                let request = request.into_inner();
                let seen = Seen {
                    method: stringify!($method),
                    streamed: false,
                    traceparent,
                    min_state_index: request.min_state_index,
                    token: request.token(),
                };
                let behavior = self.take(seen).await?;
                let make: fn(v1::$request, Behavior) -> v1::$response = $make;
                let response = make(request, behavior);
                Ok(Response::new(v1::$response { state_index: self.state_index(), ..response }))
            })
        }
    };
}

/// Generates one method: scripted if the tests use it, otherwise unimplemented.
macro_rules! call {
    (encrypt $request:ident $response:ident) => {
        scripted!(encrypt $request $response encrypted);
    };
    (decrypt $request:ident $response:ident) => {
        scripted!(decrypt $request $response |request, _| decrypted(request));
    };
    (generate_data_key $request:ident $response:ident) => {
        scripted!(generate_data_key $request $response |_, _| data_key());
    };
    (create_key $request:ident $response:ident) => {
        scripted!(create_key $request $response |_, behavior| created(&behavior));
    };
    (describe_key $request:ident $response:ident) => {
        scripted!(describe_key $request $response |_, _| v1::DescribeKeyResponse::default());
    };
    (enable_key $request:ident $response:ident) => {
        scripted!(enable_key $request $response |_, _| v1::EnableKeyResponse::default());
    };
    (admit_node $request:ident $response:ident) => {
        scripted!(admit_node $request $response |_, _| v1::AdmitNodeResponse::default());
    };
    ($unused:ident $request:ident $response:ident) => {
        fn $unused<'this, 'call>(
            &'this self,
            _: Request<v1::$request>,
        ) -> ResponseFuture<'call, v1::$response>
        where
            'this: 'call,
            Self: 'call,
        {
            Box::pin(async { Err(Status::unimplemented("not in these tests")) })
        }
    };
}

/// Generates a service. Its streaming methods are given as `$streams`.
macro_rules! service {
    (
        { $service:ident $($streams:tt)* }
        unary { $(
            $(#[$doc:meta])*
            $call:ident $name:ident $method:ident
            $request:ident $response:ident $audit:ident $retry:ident;
        )* }
        batch { $(
            $(#[$b_doc:meta])*
            $b_call:ident $b_name:ident $b_method:ident
            $b_request:ident $b_response:ident $result:ident $module:ident;
        )* }
        stream $listed:tt
    ) => {
        impl $service for State {
            $(call!($call $request $response);)*
            $(call!($b_call $b_request $b_response);)*
            $($streams)*
        }
    };
}

impl Token for v1::EncryptRequest {}
impl Token for v1::DecryptRequest {}
impl Token for v1::GenerateDataKeyRequest {}
impl Token for v1::DescribeKeyRequest {}
impl Token for v1::AdmitNodeRequest {}

fn trace_of(metadata: &MetadataMap) -> String {
    metadata.get("traceparent").map(|text| text.to_str().unwrap().to_owned()).unwrap_or_default()
}

fn created(behavior: &Behavior) -> v1::CreateKeyResponse {
    let durability = match behavior {
        Behavior::SingleZone => v1::Durability::SingleZone,
        _ => v1::Durability::EveryZone,
    };
    v1::CreateKeyResponse { durability: durability.into(), ..Default::default() }
}

pub(crate) fn encrypted(request: v1::EncryptRequest, behavior: Behavior) -> v1::EncryptResponse {
    let mut ciphertext = request.plaintext.to_vec();
    ciphertext.reverse();
    let sum = crc32c::crc32c(&ciphertext);
    if matches!(behavior, Behavior::Corrupt) {
        ciphertext[0] ^= 1;
    }
    v1::EncryptResponse {
        ciphertext: ciphertext.into(),
        ciphertext_crc32c: sum,
        verified_plaintext_crc32c: request.plaintext_crc32c
            == Some(crc32c::crc32c(&request.plaintext)),
        state_age_ms: if matches!(behavior, Behavior::Stale) { 6_500 } else { 0 },
        ..Default::default()
    }
}

twinkeep_proto::crypto_service_rpcs!(service { CryptoService
    type CryptoStreamStream = CallResponses;

    fn crypto_stream<'this, 'call>(
        &'this self,
        request: Request<Streaming<v1::CryptoStreamRequest>>,
    ) -> ResponseFuture<'call, CallResponses>
    where
        'this: 'call,
        Self: 'call,
    {
        Box::pin(async { stream::serve(self.me(), request.into_inner()).map(Response::new) })
    }
});

/// A stand-in for wrapping a data key.
fn wrapped(key: &[u8]) -> Bytes {
    key.iter().map(|byte| byte ^ 0x55).collect()
}

pub(crate) fn data_key() -> v1::GenerateDataKeyResponse {
    let mut key = vec![0; 32];
    SystemRandom::new().fill(&mut key).unwrap();
    let ciphertext = wrapped(&key);
    v1::GenerateDataKeyResponse {
        plaintext_crc32c: crc32c::crc32c(&key),
        plaintext: key.into(),
        ciphertext_crc32c: crc32c::crc32c(&ciphertext),
        ciphertext,
        key_id: "key-00112233445566778899aabbccddeeff".to_owned(),
        ..Default::default()
    }
}

pub(crate) fn decrypted(request: v1::DecryptRequest) -> v1::DecryptResponse {
    let plaintext = wrapped(&request.ciphertext);
    v1::DecryptResponse {
        plaintext_crc32c: crc32c::crc32c(&plaintext),
        plaintext,
        verified_ciphertext_crc32c: request.ciphertext_crc32c
            == Some(crc32c::crc32c(&request.ciphertext)),
        key_id: "key-00112233445566778899aabbccddeeff".to_owned(),
        ..Default::default()
    }
}

twinkeep_proto::key_service_rpcs!(service { KeyService });

type Topology =
    Pin<Box<dyn tokio_stream::Stream<Item = Result<v1::WatchTopologyResponse, Status>> + Send>>;

twinkeep_proto::cluster_service_rpcs!(service { ClusterService
    type SaveSnapshotStream = tokio_stream::Empty<Result<v1::SaveSnapshotResponse, Status>>;
    type WatchTopologyStream = Topology;

    fn save_snapshot<'this, 'call>(
        &'this self,
        _: Request<v1::SaveSnapshotRequest>,
    ) -> ResponseFuture<'call, Self::SaveSnapshotStream>
    where
        'this: 'call,
        Self: 'call,
    {
        Box::pin(async { Err(Status::unimplemented("not in these tests")) })
    }

    fn watch_topology<'this, 'call>(
        &'this self,
        _: Request<v1::WatchTopologyRequest>,
    ) -> ResponseFuture<'call, Topology>
    where
        'this: 'call,
        Self: 'call,
    {
        let views = WatchStream::new(self.topology.subscribe());
        Box::pin(async {
            Ok(Response::new(Box::pin(views.filter_map(|view| view.map(Ok))) as Topology))
        })
    }
});

pub(crate) fn hello() -> v1::EncryptRequest {
    v1::EncryptRequest { plaintext: "hello".into(), ..Default::default() }
}
