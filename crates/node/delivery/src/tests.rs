//! Whole deliveries from real logs to a directory.

mod gaps;
mod remote;
mod restores;
mod trails;

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tempfile::TempDir;
use twinkeep_audit::call::{
    Context, Decision, Principal, PrincipalKind, Resource, Resources, Surface,
};
use twinkeep_audit::signed::{PublicKey, Signer};
use twinkeep_audit::{Call, Filter, Identity, Log, Options, Text};
use twinkeep_core::audit::{self, Destination, Disabled, Policy, Retention};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, DestinationId, InstanceId, KeyId, NodeId, RequestId};
use twinkeep_outbound::{AllowList, Guard};

use crate::{
    Access, Bucket, BucketUrl, Cluster, Delivery, Range, Report, Search, Settings, verify,
};

const A: InstanceId = InstanceId::from_bytes([0xaa; 16]);
const B: InstanceId = InstanceId::from_bytes([0xbb; 16]);
const HOUR_MS: u64 = 3_600_000;
/// 2027-01-15T22:30:00Z.
const START_MS: u64 = 1_800_052_200_000;

/// The replicated state, the clock and the buckets that nodes share.
struct World {
    folder: TempDir,
    guard: Arc<Guard>,
    settings: Mutex<Settings>,
    started: Instant,
    ahead_ms: AtomicU64,
    calls: AtomicU64,
    /// Selects the audit key.
    key_seed: Mutex<u8>,
    /// The method that panics, if any.
    panics_in: Mutex<&'static str>,
}

impl Clock for World {
    fn unix_ms(&self) -> u64 {
        START_MS + self.ahead_ms.load(Ordering::SeqCst) + self.elapsed().as_millis() as u64
    }

    fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Signer for World {
    fn sign(&self, message: &[u8]) -> Option<(PublicKey, [u8; 64])> {
        assert_ne!(*self.panics_in.lock(), "sign");
        let pair = Ed25519KeyPair::from_seed_unchecked(&[*self.key_seed.lock(); 32]).unwrap();
        Some((
            PublicKey(pair.public_key().as_ref().try_into().unwrap()),
            pair.sign(message).as_ref().try_into().unwrap(),
        ))
    }
}

#[async_trait::async_trait]
impl Cluster for World {
    fn settings(&self) -> Option<Settings> {
        Some(self.settings.lock().clone())
    }

    fn access(&self, id: DestinationId) -> Result<Access, String> {
        assert_ne!(*self.panics_in.lock(), "access");
        let all = self.settings().unwrap().destinations;
        Ok(access(all.iter().find(|one| one.id == id).ok_or("gone")?.bucket.url.parse().unwrap()))
    }

    async fn report_drained(&self, _: DestinationId) {}
}

fn access(url: BucketUrl) -> Access {
    Access {
        url,
        access_key_id: "id".to_owned(),
        secret: "secret".to_owned().into(),
        session_token: None,
        ca_pem: String::new(),
    }
}

impl World {
    fn new(nodes: &[u64]) -> Arc<Self> {
        let settings = Settings {
            retention: Retention::default(),
            destinations: [].into(),
            nodes: nodes.to_vec(),
            restore: None,
            cluster_time_ms: u64::MAX,
            is_fresh: true,
            is_sealed: false,
        };
        let (ahead_ms, calls) = Default::default();
        let folder = tempfile::tempdir().unwrap();
        let directories = vec![folder.path().to_owned()];
        Arc::new(Self {
            folder,
            guard: Arc::new(Guard::new(AllowList { directories, ..AllowList::default() })),
            settings: Mutex::new(settings),
            started: Instant::now(),
            ahead_ms,
            calls,
            key_seed: Mutex::new(1),
            panics_in: Mutex::default(),
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn edit(&self, edit: impl FnOnce(&mut Vec<Destination>)) {
        let mut settings = self.settings.lock();
        let mut all = settings.destinations.to_vec();
        edit(&mut all);
        settings.destinations = all.into();
    }

    fn enable(&self, scope: InstanceId, bucket: &str, policy: Policy) -> DestinationId {
        std::fs::create_dir_all(self.path(bucket)).unwrap();
        let id = DestinationId::from_bytes([self.calls.fetch_add(1, Ordering::SeqCst) as u8; 16]);
        let bucket = audit::Bucket {
            url: BucketUrl::Directory(self.path(bucket)).to_string(),
            access_key_id: String::new(),
            ca_pem: String::new(),
        };
        self.edit(|all| {
            all.push(Destination {
                id,
                scope,
                bucket,
                policy,
                enabled_ms: self.unix_ms(),
                disabled: None,
            })
        });
        id
    }

    fn disable(&self, id: DestinationId) {
        let disabled = Disabled {
            at_ms: self.unix_ms(),
            by: Some("ann".parse().unwrap()),
            drained: BTreeSet::new(),
        };
        self.edit(|all| all.iter_mut().find(|one| one.id == id).unwrap().disabled = Some(disabled));
    }

    fn rename(&self, from: &str, to: &str) {
        std::fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn bucket(&self, name: &str) -> Bucket {
        Bucket::open(&access(BucketUrl::Directory(self.path(name)))).unwrap()
    }

    async fn verify(&self, bucket: &str, range: Range) -> Report {
        verify(&self.bucket(bucket), &[self.sign(b"").unwrap().0], range).await.unwrap()
    }

    /// Returns the numbers of the delivered calls that match, in the order of the search.
    async fn search(&self, bucket: &str, filter: Filter) -> Vec<u64> {
        let (bucket, mut numbers) = (self.bucket(bucket), Vec::new());
        let mut search = Search::start(&bucket, filter).await.unwrap();
        while let Some(found) = search.next().await.unwrap() {
            numbers.push(u64::from_str_radix(&found.request[20..], 16).unwrap());
        }
        numbers
    }
}

struct Node {
    world: Arc<World>,
    log: Arc<Log>,
    delivery: Arc<Delivery>,
}

impl Node {
    fn start(world: &Arc<World>, id: u64) -> Self {
        let identity = Identity {
            cluster: ClusterId::from_bytes([1; 16]),
            node: NodeId::new(id).unwrap(),
            zone: "a".parse().unwrap(),
        };
        let options = Options {
            segment_bytes: 1 << 20,
            reserve_bytes: 1 << 20,
            stall_limit: Duration::from_secs(60),
            ..Options::default()
        };
        let log = Arc::new(
            Log::open(&world.path(&format!("log-{id}")), identity, &options, world.clone())
                .unwrap(),
        );
        let delivery = Delivery::new(
            Arc::clone(&log),
            world.path(&format!("spool-{id}")),
            Arc::clone(&world.guard),
            world.clone(),
        );
        delivery.start(world.clone()).unwrap();
        Self { world: Arc::clone(world), log, delivery }
    }

    /// Records calls with about `noise` bytes that do not compress, and returns their numbers.
    async fn record(&self, instance: InstanceId, count: usize, noise: usize) -> Vec<u64> {
        let (mut numbers, mut ticket) = (Vec::new(), None);
        for _ in 0..count {
            let n = self.world.calls.fetch_add(1, Ordering::SeqCst);
            let noise: String = (0..noise / 32)
                .map(|part| crate::name::sha256(format!("{n} {part}").as_bytes()))
                .collect();
            let call = Call {
                context: Some(Context::from_pairs([("noise", noise.as_str())])),
                ..call(instance, n, self.world.unix_ms())
            };
            ticket = Some(self.log.append(call).unwrap());
            numbers.push(n);
        }
        ticket.unwrap().durable().await.unwrap();
        numbers
    }

    async fn try_flush(&self, id: DestinationId) -> crate::Progress {
        self.delivery.flush(id, Instant::now() + Duration::from_secs(60)).await
    }

    async fn flush(&self, id: DestinationId) {
        // The first attempt may report an upload that began while the bucket was away.
        if !self.try_flush(id).await.error.is_empty() {
            assert_eq!(self.try_flush(id).await.error, "");
        }
    }

    /// Stops without saving anything, as a crash does.
    async fn stop(self) {
        self.delivery.stop(false).await;
        let log = Arc::downgrade(&self.log);
        drop(self);
        until(|| log.strong_count() == 0).await;
    }
}

fn call(instance: InstanceId, n: u64, unix_ms: u64) -> Call {
    Call {
        time_unix_ns: unix_ms * 1_000_000,
        request: RequestId::from_bytes(u128::from(n).to_be_bytes()),
        client_trace: None,
        instance,
        principal: Principal {
            kind: PrincipalKind::Caller,
            name: Text::new("app"),
            credential: Some([3; 32]),
        },
        source: Some("10.0.0.7:4000".parse().unwrap()),
        surface: Surface::Grpc,
        operation: Text::new("Decrypt"),
        resources: Resources::new([Resource::Key {
            id: KeyId::from_bytes(*instance.as_bytes()),
            version: None,
        }]),
        algorithm: None,
        context: None,
        input_bytes: 1,
        output_bytes: 1,
        decision: Decision::Allow,
        outcome: Text::new("OK"),
        backend: None,
        latency_us: 37_000,
        retries: 0,
        state_age_ms: None,
        count: None,
    }
}

async fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(60), "it did not happen");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries =
        std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

fn sorted(mut numbers: Vec<u64>) -> Vec<u64> {
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn flush_delivers_after_the_clock_was_set_back() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    world.ahead_ms.store(50_000, Ordering::SeqCst);
    node.flush(id).await;
    world.ahead_ms.store(0, Ordering::SeqCst);
    let recorded = node.record(A, 3, 0).await;
    node.flush(id).await;
    assert_eq!(world.search("a", Filter::default()).await, recorded);
}

#[tokio::test]
async fn each_record_arrives_once_in_its_own_trail_through_restarts_and_outages() {
    let world = World::new(&[1]);
    let ids = [(A, "a"), (B, "b"), (InstanceId::CLUSTER, "all")]
        .map(|(scope, bucket)| world.enable(scope, bucket, Policy::DEFAULT));
    world.settings.lock().retention.max_bytes = Some(Retention::BYTES_MIN);
    let (mut a, mut b, mut none) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..6 {
        let node = Node::start(&world, 1);
        a.extend(node.record(A, 300, 512).await);
        b.extend(node.record(B, 200, 512).await);
        none.extend(node.record(InstanceId::CLUSTER, 3, 0).await);
        match round {
            1 => world.rename("a", "away"),
            3 => assert!(node.try_flush(ids[0]).await.error.contains("does not exist")),
            4 => world.rename("away", "a"),
            _ => {}
        }
        world.ahead_ms.fetch_add(HOUR_MS, Ordering::SeqCst);
        a.extend(node.record(A, 300, 512).await);
        node.flush(ids[1]).await;
        node.stop().await;
    }
    let node = Node::start(&world, 1);
    for id in ids {
        node.flush(id).await;
    }
    assert!(world.path("log-1/pruned").exists(), "a dead bucket must not stop retention");
    assert_eq!(world.search("a", Filter::default()).await, a);
    assert_eq!(world.search("b", Filter::default()).await, b);
    assert_eq!(world.search("all", Filter::default()).await, sorted([&a[..], &b, &none].concat()));
    let by_key = Filter {
        key: Some(KeyId::from_bytes([0xbb; 16])),
        operation: Some("decrypt".into()),
        ..Filter::default()
    };
    assert_eq!(world.search("all", by_key).await, b);
    let late = Filter { time: Filter::between(START_MS + 6 * HOUR_MS, 0), ..Filter::default() };
    assert_eq!(world.search("a", late).await, a[a.len() - 300..]);
    for bucket in ["a", "b", "all"] {
        let report = world.verify(bucket, Range::default()).await;
        assert!(report.intact && report.trails[0].gaps[0].contains("crashed"), "{report:?}");
    }
    assert!(
        ["15", "16"]
            .iter()
            .all(|day| world.path(&format!("a/{A}/records/date=2027-01-{day}")).exists())
    );
    assert_eq!(
        files(&world.path("spool-1"))
            .iter()
            .filter(|file| file.extension().is_some_and(|end| end != "json"))
            .count(),
        0
    );
}

#[tokio::test]
async fn every_kind_of_tampering_fails_verification() {
    let world = World::new(&[1, 2]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let nodes = [1, 2].map(|id| Node::start(&world, id));
    for _ in 0..4 {
        world.ahead_ms.fetch_add(HOUR_MS, Ordering::SeqCst);
        for node in &nodes {
            node.record(A, 5, 0).await;
            node.flush(id).await;
        }
    }
    let range = Range { until_ms: Some(START_MS + 4 * HOUR_MS), ..Range::default() };
    let report = world.verify("a", range).await;
    assert!(report.intact && report.trails[0].records == 40, "{report:?}");
    let saved: Vec<_> = files(&world.path("a"))
        .into_iter()
        .map(|path| (std::fs::read(&path).unwrap(), path))
        .collect();
    let of = |folder: &str, node: &str| -> Vec<_> {
        files(&world.path(&format!("a/{A}/{folder}")))
            .into_iter()
            .filter(|path| path.to_str().unwrap().contains(node))
            .collect()
    };
    let (records, manifests) = (of("records", "node-1"), of("manifests", "node-1"));
    let remove =
        |paths: &[PathBuf]| paths.iter().for_each(|path| std::fs::remove_file(path).unwrap());
    let swap = |paths: &[PathBuf]| {
        let (one, other) = (std::fs::read(&paths[0]).unwrap(), std::fs::read(&paths[1]).unwrap());
        std::fs::write(&paths[0], other).and_then(|()| std::fs::write(&paths[1], one)).unwrap();
    };
    let after = |hours: u64, node: &str| {
        let is_later = |path: &PathBuf| {
            crate::name::unix_ms(path.to_str().unwrap()).unwrap() >= START_MS + hours * HOUR_MS
        };
        remove(
            &[of("records", node), of("manifests", node)]
                .concat()
                .into_iter()
                .filter(is_later)
                .collect::<Vec<_>>(),
        );
    };
    let edit = || {
        std::fs::write(
            &manifests[1],
            std::fs::read_to_string(&manifests[1]).unwrap().replace("[1,2]", "[1]"),
        )
        .unwrap()
    };
    let cases: [(&str, &dyn Fn()); 11] = [
        ("was changed", &|| std::fs::write(&records[1], b"other").unwrap()),
        ("was changed", &|| swap(&records)),
        ("is missing", &|| remove(&records[1..2])),
        ("in no manifest", &|| {
            std::fs::write(records[0].with_file_name("planted.jsonl.gz"), b"").unwrap()
        }),
        ("signature does not match", &edit),
        ("was moved", &|| swap(&manifests)),
        ("manifests 1 to 1 are missing", &|| remove(&manifests[..1])),
        ("manifests 3 to 3 are missing", &|| remove(&manifests[2..3])),
        ("node 2: it has no manifests", &|| after(0, "node-2")),
        ("node 2: its manifests stop", &|| after(2, "node-2")),
        ("complete only until", &|| after(4, "node-")),
    ];
    tokio::time::pause();
    for (finding, tamper) in cases {
        tamper();
        let report = world.verify("a", range).await;
        assert!(
            !report.intact && report.findings.iter().any(|found| found.contains(finding)),
            "{finding}: {report:?}"
        );
        remove(&files(&world.path("a")));
        saved.iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    }
    assert!(!verify(&world.bucket("a"), &[PublicKey([9; 32])], range).await.unwrap().intact);

    // A lifecycle rule has deleted the first period.
    remove(&[manifests[0].clone(), records[0].clone()]);
    assert!(
        world.verify("a", Range { since_ms: Some(START_MS + 2 * HOUR_MS), ..range }).await.intact
    );
}

#[tokio::test]
async fn full_backlog_refuses_or_drops_for_its_own_instance_only() {
    let world = World::new(&[1]);
    let small = Policy { backlog_bytes: 1 << 20, ..Policy::DEFAULT };
    let (refusing, dropping) =
        (world.enable(A, "a", small), world.enable(B, "b", Policy { drops: true, ..small }));
    let whole = world.enable(InstanceId::CLUSTER, "all", Policy::DEFAULT);
    world.rename("a", "a-away");
    world.rename("b", "b-away");
    let node = Node::start(&world, 1);
    let (a, b) = (node.record(A, 700, 2048).await, node.record(B, 1000, 2048).await);
    node.flush(whole).await;
    until(|| node.delivery.refuses(A) && node.delivery.progress(dropping).dropped > 0).await;
    assert!(!node.delivery.refuses(B) && node.delivery.progress(dropping).backlog_bytes < 3 << 19);
    assert_eq!(world.search("all", Filter::default()).await.len(), 1700);

    world.rename("a-away", "a");
    world.rename("b-away", "b");
    node.flush(refusing).await;
    node.flush(dropping).await;
    until(|| !node.delivery.refuses(A)).await;
    assert_eq!(world.search("a", Filter::default()).await, a);
    let (kept, report) = (
        world.search("b", Filter::default()).await.len(),
        world.verify("b", Range::default()).await,
    );
    let declared = format!("{} records were dropped", b.len() - kept);
    assert!(report.intact && report.trails[0].gaps[0].contains(&declared), "{report:?}");
    assert!(
        !world
            .verify("b", Range { until_ms: Some(world.unix_ms() - 1), ..Range::default() })
            .await
            .intact
    );
}

#[tokio::test]
async fn trail_ends_with_a_last_manifest_and_its_successor_repeats_nothing() {
    let world = World::new(&[1, 2]);
    let first = world.enable(A, "a", Policy::DEFAULT);
    let (node, leaving) = (Node::start(&world, 1), Node::start(&world, 2));
    let mut all = leaving.record(A, 3, 0).await;
    leaving.delivery.stop(true).await;
    world.settings.lock().nodes = vec![1];
    world.disable(first);
    all.extend(node.record(A, 3, 0).await);
    let second = world.enable(A, "a", Policy::DEFAULT);
    all.extend(node.record(A, 3, 0).await);
    node.flush(first).await;
    node.flush(second).await;
    assert_eq!(sorted(world.search("a", Filter::default()).await), all);
    let report = world.verify("a", Range::default()).await;
    assert!(
        report.intact && report.trails[0].disabled.as_ref().unwrap().starts_with("by ann"),
        "{report:?}"
    );

    world.edit(|all| all.retain(|one| one.id != first));
    until(|| !world.path(&format!("spool-1/{first}")).exists()).await;
}

#[tokio::test]
async fn replaced_log_is_a_signed_gap() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    let mut all = node.record(A, 20, 0).await;
    node.flush(id).await;
    node.stop().await;
    world.rename("log-1", "set-aside");
    world.rename("log-1.head", "set-aside.head");
    let node = Node::start(&world, 1);
    all.extend(node.record(A, 30, 0).await);
    node.flush(id).await;
    assert_eq!(world.search("a", Filter::default()).await, all);
    assert!(world.verify("a", Range::default()).await.trails[0].gaps[0].contains("replaced"));
}

#[tokio::test]
async fn callers_text_forges_no_line_and_no_field() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy { alibaba_format: true, ..Policy::DEFAULT });
    let node = Node::start(&world, 1);
    // The first period ends at once, and must not end between the two records.
    node.flush(id).await;
    let hostile = "x\" OK -\r\n{\"kind\":\"call\"}\u{2028}\u{85}\t%20";
    let forging = Call {
        resources: Resources::new([Resource::Named {
            kind: Text::new("description"),
            name: Text::new(hostile),
        }]),
        context: Some(Context::from_pairs([(hostile, hostile)])),
        client_trace: Some(Text::new(hostile)),
        ..call(A, 2, START_MS)
    };
    drop(node.log.append(call(A, 1, START_MS)).unwrap());
    drop(node.log.append(forging).unwrap());
    node.flush(id).await;
    let lines = |folder: &str| {
        let (path, mut text) = (&files(&world.path(&format!("a/{A}/{folder}")))[0], String::new());
        flate2::read::MultiGzDecoder::new(std::fs::File::open(path).unwrap())
            .read_to_string(&mut text)
            .unwrap();
        text.split_terminator(['\n', '\r', '\u{85}', '\u{2028}'])
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let (json, alibaba) = (lines("records"), lines("alibaba"));
    assert_eq!((json.len(), alibaba.len()), (2, 2));
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json[1]).unwrap()["encryption_context"][hostile],
        hostile
    );
    assert!(alibaba.iter().all(|line| line.split_whitespace().count() == 16), "{alibaba:?}");
    let (key, cluster, credential) = ("aa".repeat(16), "01".repeat(16), "03".repeat(32));
    let request = RequestId::from_bytes(1_u128.to_be_bytes());
    assert_eq!(
        alibaba[0],
        format!(
            "2027-01-15T22:30:00 [INFO] 10.0.0.7 - {request} Decrypt key-{key} \
             sha256-{credential} app clu-{cluster} - {A} - 37 OK -"
        )
    );
}

/// The first manifest format, with the key whose seed is 32 bytes of 1.
#[tokio::test]
async fn stored_bucket_still_verifies() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1");
    let world = World::new(&[1]);
    if std::env::var_os("TWINKEEP_BLESS").is_some() && !fixture.exists() {
        let id = world.enable(A, "a", Policy::DEFAULT);
        world.settings.lock().retention.max_bytes = Some(400_000);
        let node = Node::start(&world, 1);
        node.flush(id).await;
        for _ in 0..12 {
            node.record(A, 400, 0).await;
            node.flush(id).await;
        }
        world.settings.lock().retention.max_bytes = Some(4 << 20);
        for _ in 0..10 {
            node.record(B, 400, 0).await;
        }
        world.disable(id);
        node.flush(id).await;
        node.delivery.stop(false).await;
        node.log.close().unwrap();
        std::fs::create_dir_all(&fixture).unwrap();
        let mut tar = std::process::Command::new("tar");
        tar.arg("-czf")
            .arg(fixture.join("delivery.tar.gz"))
            .args(["--exclude=spare-*", "-C"])
            .arg(world.path(""))
            .args(["a", "log-1", "spool-1"]);
        assert!(tar.status().unwrap().success());
    }
    let world = World::new(&[1]);
    let mut tar = std::process::Command::new("tar");
    assert!(
        tar.arg("-xzf")
            .arg(fixture.join("delivery.tar.gz"))
            .arg("-C")
            .arg(world.path(""))
            .status()
            .unwrap()
            .success()
    );
    let report = world.verify("a", Range::default()).await;
    assert!(report.intact && report.trails[0].records == 4800, "{report:?}");
    assert_eq!(world.search("a", Filter::default()).await.len(), 4800);
    let log =
        twinkeep_audit::verify_signed(&world.path("log-1"), None, &[world.sign(b"").unwrap().0])
            .unwrap();
    assert!(log.is_intact() && log.pruned.is_some(), "{log}");
    assert!(
        files(&world.path("log-1"))
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "tkz"))
    );
    let (spool, _) = crate::spool::Spool::open(
        &world.path(&format!("spool-1/{}", report.trails[0].destination)),
    )
    .unwrap();
    assert!(spool.state.is_ended);
}

#[tokio::test]
async fn spool_that_cannot_be_opened_keeps_the_log_and_stops_key_use() {
    let world = World::new(&[1]);
    world.settings.lock().retention.max_bytes = Some(Retention::BYTES_MIN);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    node.flush(id).await;
    node.stop().await;
    let state = format!("spool-1/{id}/state.json");
    world.rename(&state, "good");
    std::fs::write(world.path(&state), "damaged").unwrap();

    let node = Node::start(&world, 1);
    until(|| node.delivery.refuses(A)).await;
    let mut calls = Vec::new();
    while node.delivery.log_bytes() < 2 * Retention::BYTES_MIN {
        assert!(calls.len() < 20_000, "the log is being pruned");
        calls.extend(node.record(A, 200, 2048).await);
    }
    world.rename("good", &state);
    until(|| !node.delivery.refuses(A)).await;
    node.flush(id).await;
    assert_eq!(world.search("a", Filter::default()).await, calls);
}
