//! Instances: the time to enable one, the cost of many, the QPS quota, and how fast DNS drops a
//! dead zone.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};
use twinkeep_client::{Client, v1};
use twinkeep_report::Target;
use twinkeep_tests::Node;

use super::requests::{self, ENCRYPT};
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::open;
use crate::load::sample::{count, median};
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window};
use crate::load::wire::frame;
use crate::servers::cluster::{APP, Nodes};
use crate::subject::{Load, OnServerCore, Subject};
use crate::system::process::resident_bytes;

/// The quota of the instance that is overloaded.
const QUOTA: i32 = 1000;
/// Calls per second of the instance beside it.
const QUIET_RATE: f64 = 5000.0;

/// A cluster that fills up with instances.
struct Deployment {
    nodes: Nodes,
    node: Node,
    admin: Client,
    /// How long each enabling took, in milliseconds.
    enabling_ms: Vec<f64>,
}

impl Deployment {
    async fn start(bench: &mut Bench) -> anyhow::Result<Self> {
        let nodes = bench.start_second_cluster()?;
        let (admin, (_, node)) =
            (nodes.cluster().client("admin")?, nodes.leader_and_follower().await?);
        for (zone, cidr) in [("a", "127.0.16.0/20"), ("b", "127.0.32.0/20")] {
            let (vswitch, vpc) = (format!("wide-{zone}"), "vpc-dev".to_owned());
            admin
                .create_vswitch(v1::CreateVswitchRequest {
                    vswitch,
                    vpc,
                    zone: zone.to_owned(),
                    cidr: cidr.to_owned(),
                    ..Default::default()
                })
                .await?;
        }
        Ok(Self { nodes, node, admin, enabling_ms: Vec::new() })
    }

    /// Enables an instance with a quota, uses a key of it once, and returns the key's id.
    async fn add_instance(&mut self, app: &Client, qps: i32) -> anyhow::Result<String> {
        let request = v1::CreateInstanceRequest {
            name: format!("tenant-{}", self.enabling_ms.len()),
            r#type: v1::InstanceType::Software.into(),
            no_enable: true,
            specification: Some(v1::InstanceSpecification {
                qps: Some(qps),
                keys: Some(100),
                ..Default::default()
            }),
            ..Default::default()
        };
        let instance_id =
            self.admin.create_instance(request).await?.instance.context("no instance")?.instance_id;
        let (vpc, vswitches) =
            ("vpc-dev".to_owned(), vec!["wide-a".to_owned(), "wide-b".to_owned()]);
        let began = Instant::now();
        self.admin
            .enable_instance(v1::EnableInstanceRequest {
                instance_id: instance_id.clone(),
                vpc,
                vswitches,
                ..Default::default()
            })
            .await?;
        self.enabling_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        app.require_state_index(self.admin.state_index());
        let key = app
            .create_key(v1::CreateKeyRequest { instance_id, ..self.nodes.cluster().new_key()? })
            .await?
            .key;
        let key_id = key.context("no key")?.key_id;
        app.encrypt(requests::encrypt(&key_id, 32)).await?;
        Ok(key_id)
    }

    fn subject(&self, key_id: &str) -> anyhow::Result<Subject> {
        let call = Call::same(ENCRYPT, frame(&requests::encrypt(key_id, 1024)));
        Ok(Subject::alone(self.nodes.server(&self.node, APP)?, call, Load::Unary(64)))
    }
}

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(bench).await?;
    let (app, process) = (
        deployment.nodes.client(&deployment.node)?,
        deployment.nodes.server(&deployment.node, APP)?.process,
    );
    let (roomy, limited) = (
        deployment.add_instance(&app, i32::MAX).await?,
        deployment.add_instance(&app, QUOTA).await?,
    );
    let before = resident_bytes(process)?;
    for _ in 2..if bench.is_quick() { 10 } else { 1000 } {
        deployment.add_instance(&app, QUOTA).await?;
    }
    let mib = count(resident_bytes(process)?.saturating_sub(before)) / f64::from(1 << 20);
    let slowest_ms = deployment.enabling_ms.iter().copied().fold(0.0, f64::max);
    bench.report.add(
        "enabling an instance, slowest of 1,000",
        slowest_ms,
        "ms",
        Target::AtMost(1000.0),
    );
    bench.show("enabling an instance, median", median(deployment.enabling_ms.clone()), "ms");
    bench.report.add(
        "memory of 1,000 instances with a used key each",
        mib,
        "MiB",
        Target::AtMost(50.0),
    );

    let (alone, crowded) = (gate_pair(bench).await?.ours, deployment.subject(&roomy)?);
    let [alone, among] =
        bench.compare("Encrypt alone, among 1,000", Effort::Gate, [&alone, &crowded]).await?;
    bench.report.add(
        "Encrypt with VPC and quota among 1,000 instances, to alone",
        among.rate / alone.rate,
        "×",
        Target::AtLeast(0.95),
    );

    let noisy = deployment.subject(&limited)?;
    overload(bench, &deployment, &noisy).await?;
    neighbor(bench, &crowded, &noisy).await?;
    let seconds = dns_failover(&deployment).await?;
    bench.report.add("a dead zone leaves DNS", seconds, "s", Target::AtMost(3.0));
    Ok(())
}

/// Offers ten times the quota to the nodes of one zone.
async fn overload(
    bench: &mut Bench,
    deployment: &Deployment,
    noisy: &Subject,
) -> anyhow::Result<()> {
    let mut connections = Vec::new();
    for node in deployment.nodes.cluster().zone(&deployment.node.zone) {
        connections.extend(deployment.nodes.server(node, APP)?.connect(2).await?);
    }
    let steady = Timing { warm_up: Duration::from_secs(3), measure: Duration::from_secs(5) };
    let timing = if bench.is_quick() { bench.timing(Effort::Gate) } else { steady };
    let (stage, window) = (OnServerCore::set(bench, noisy)?, Window::new());
    let tally = Tally::new(&window);
    let (passed, ()) = tokio::try_join!(
        stage.run(&window, timing),
        open::run(&connections, &noisy.call, 10.0 * f64::from(QUOTA), &tally)
    )?;
    let admitted = count(tally.responses()) / passed.time.as_secs_f64() / f64::from(QUOTA);
    bench.report.add(
        "admitted rate in one zone, off the quota by",
        (admitted - 1.0).abs() * 100.0,
        "%",
        Target::AtMost(10.0),
    );
    Ok(())
}

/// Alternates short windows with and without the overloaded neighbor.
async fn neighbor(bench: &mut Bench, quiet: &Subject, noisy: &Subject) -> anyhow::Result<()> {
    let stage = OnServerCore::set(bench, quiet)?;
    let mut p99_us = [Vec::new(), Vec::new()];
    for round in 0..8 * bench.rounds(Effort::Gate) {
        // A window ends by cancelling its open calls, and the server closes a connection that
        // resets many streams.
        let (own, theirs) = (quiet.server.connect(4).await?, noisy.server.connect(4).await?);
        let window = Window::new();
        let (tally, other) = (Tally::new(&window), Tally::new(&window));
        let noise = async {
            if round % 2 == 0 {
                Ok(())
            } else {
                open::run(&theirs, &noisy.call, 10.0 * f64::from(QUOTA), &other).await
            }
        };
        tokio::try_join!(
            stage.run(&window, bench.timing(Effort::Glance)),
            open::run(&own, &quiet.call, QUIET_RATE, &tally),
            noise
        )?;
        p99_us[round % 2].push(tally.latency_us(99.0));
    }
    let [without, with] = p99_us.map(median);
    bench.report.add(
        "p99 of Encrypt beside a neighbor at 10 × its quota, to without",
        with / without,
        "×",
        Target::AtMost(1.4),
    );
    bench.show("p99 of Encrypt without that neighbor", without, "us");
    Ok(())
}

/// Kills the other zone, and returns the seconds until the node's DNS lists only its own.
async fn dns_failover(deployment: &Deployment) -> anyhow::Result<f64> {
    let cluster = deployment.nodes.cluster();
    let name =
        Name::from_ascii(format!("{}.cryptoservice.kms.internal.", cluster.first_instance()?))?;
    let query = Message::query().add_query(Query::query(name, RecordType::A)).to_vec()?;
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(deployment.node.dns_address.context("the node has no DNS listener")?).await?;
    let until_listed = async |nodes| {
        let (began, mut buffer) = (Instant::now(), [0; 512]);
        loop {
            socket.send(&query).await?;
            let len = timeout(Duration::from_secs(2), socket.recv(&mut buffer)).await??;
            if Message::from_vec(&buffer[..len])?.answers.len() == nodes {
                return Ok(());
            }
            ensure!(began.elapsed() < Duration::from_secs(20), "DNS does not list {nodes} nodes");
            sleep(Duration::from_millis(20)).await;
        }
    };
    until_listed(4).await?;
    let began = Instant::now();
    cluster.kill(cluster.data_nodes().filter(|node| node.zone != deployment.node.zone))?;
    until_listed(2).await?;
    Ok(began.elapsed().as_secs_f64())
}
