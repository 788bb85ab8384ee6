//! A zone and the witness are lost permanently. The other zone starts the cluster's next
//! incarnation, and the lost nodes cannot run beside it when they return. Packet filters separate
//! the two sides while clients send writes to both.

use std::iter;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use twinkeep_client::{Client, v1};
use twinkeep_tests::network::{Fault, Network, among_clients};
use twinkeep_tests::{Cluster, Node, Process, eventually, program, rounds, seed, unix_ms, until};

/// Drills, one of each kind; `TWINKEEP_TEST_ROUNDS` asks for more.
const ROUNDS: usize = 3;
/// Longest time for a guided recovery, from the plan to the first write.
const RECOVERY_MAX: Duration = Duration::from_secs(300);
/// Longest wait, on a busy machine, for a new cluster to create a key or to have a zone in sync.
const READY_MAX: Duration = Duration::from_secs(30);
/// How long writes are sent to the lost side after it returns.
const BOTH_SIDES_TIME: Duration = Duration::from_secs(4);
/// Longest wait for a lost node to exit after it learns of the recovery.
const FENCED_MAX: Duration = Duration::from_secs(20);

/// The parameters of a drill.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// The surviving zone.
    zone: &'static str,
    /// How long keys are created before the first fault.
    before: Duration,
    /// How long the surviving zone is partitioned first. The others continue once they have marked
    /// it unavailable.
    cut_off: Option<Duration>,
    /// Whether the partition lasts until the zone is marked unavailable, so that keys are certainly
    /// lost.
    is_marked_unavailable: bool,
    /// Whether its nodes are also paused, so that they read stale responses when they resume.
    is_paused: bool,
    /// Whether it is partitioned when the lost side returns.
    is_cut_off_later: bool,
}

impl Kind {
    /// The kinds alternate by round; their timing is random.
    fn of(round: usize, random: &mut StdRng) -> Self {
        let zone = if round.is_multiple_of(2) { "b" } else { "a" };
        let before = Duration::from_millis(random.random_range(200..800));
        let cut_off = Duration::from_millis(random.random_range(100..2_500));
        let cut_off = (round % 3 == 1).then_some(cut_off);
        Self {
            zone,
            before,
            cut_off,
            is_marked_unavailable: round % 6 == 1,
            is_paused: random.random(),
            is_cut_off_later: round % 4 != 3,
        }
    }
}

/// A key with the time at which its creation was acknowledged, milliseconds since 1970.
type Acknowledged = (String, u64);

/// A cluster, and its network if this user may create namespaces.
struct Site<'a> {
    cluster: Cluster,
    network: Option<&'a Network>,
}

impl Site<'_> {
    /// Partitions a zone from all other nodes. Without a network, pauses the zone instead.
    fn cut_off(&self, zone: &str) -> anyhow::Result<()> {
        match self.network {
            Some(network) => network.inject(Fault::Isolated(zone)),
            None => self.cluster.signal(zone, Signal::STOP),
        }
    }

    /// Ends the partition and resumes the zone's nodes. Returns how many packets were dropped.
    fn heal(&self, zone: &str) -> anyhow::Result<u64> {
        self.cluster.signal(zone, Signal::CONT)?;
        self.network.map_or(Ok(0), Network::heal)
    }

    /// Starts a node that must refuse to start, and returns its error.
    async fn refused_start(&self, node: &Node) -> anyhow::Result<String> {
        let said_before = self.cluster.messages(node).len();
        let mut process = self.cluster.spawn_in(self.network, node)?;
        let status = process.ended(Instant::now() + FENCED_MAX).await?;
        ensure!(status.is_some_and(|status| !status.success()), "{} starts", node.name);
        Ok(self.cluster.messages(node).split_off(said_before))
    }

    /// Returns a client that is pinned to one node of a zone.
    fn caller_in(&self, caller: &str, zone: &str) -> anyhow::Result<Client> {
        let node = self.cluster.zone(zone).next().context("no such zone")?;
        Ok(self.cluster.client_at(caller, node)?.with_deadline(Duration::from_secs(2)))
    }
}

/// Creates keys one after another until it is stopped.
async fn create_keys(
    app: Client,
    request: v1::CreateKeyRequest,
    tell: UnboundedSender<Acknowledged>,
) {
    loop {
        if let Ok(v1::CreateKeyResponse { key: Some(key), .. }) =
            app.create_key(request.clone()).await
            && tell.send((key.key_id, unix_ms())).is_err()
        {
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until a node knows that its zone has every write acknowledged so far. Returns that time,
/// in Unix milliseconds.
async fn until_complete(admin: &Client) -> u64 {
    loop {
        let now_ms = unix_ms();
        let status = admin.get_status(v1::GetStatusRequest::default()).await;
        let replication = status.ok().and_then(|status| status.replication);
        if replication.is_some_and(|printed| printed.zone_complete_until_unix_ms > now_ms) {
            return now_ms;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn config(cluster: &Cluster, node: &Node) -> String {
    cluster.path(&node.name).join("twinkeepd.toml").display().to_string()
}

/// Runs `twinkeepd` and returns what it printed.
fn twinkeepd(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program("twinkeepd")?).args(arguments).output()?;
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "twinkeepd {}: {error}", arguments.join(" "));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// A recovery order with the operators' approvals.
struct Approved {
    order: PathBuf,
    approvals: Vec<String>,
    /// The time up to which no write is lost; 0 if the order states none.
    complete_until_ms: u64,
    /// The former ids of the surviving nodes. The first provides the state.
    survivor_ids: Vec<u64>,
}

impl Approved {
    /// Creates the plan, retrying while the lost nodes were seen recently, and has both operators
    /// approve it.
    async fn of(cluster: &Cluster, zone: &str) -> anyhow::Result<Self> {
        let order = cluster.path("order.toml");
        let path = order.display().to_string();
        let arguments = ["recover", "plan", "--zone", zone, "-o", &path, "--output", "json"];
        let began = Instant::now();
        let planned = loop {
            let tried = cluster.try_twinkeep(&arguments)?;
            if tried.status.success() {
                break serde_json::from_slice::<serde_json::Value>(&tried.stdout)?;
            }
            let why = String::from_utf8_lossy(&tried.stderr).into_owned();
            let soon = why.contains("was seen") || why.contains("no node is reachable");
            ensure!(soon && began.elapsed() < Duration::from_secs(30), "no plan: {why}");
            sleep(Duration::from_millis(300)).await;
        };
        let approve = |name: &str| {
            let key = cluster.path(&format!("{name}.age")).display().to_string();
            twinkeepd(&["operator-approve", "--key", &key, "--name", name, &path])
        };
        let approvals = ["operator-1", "operator-2"].map(approve);
        let complete_until_ms = planned["statement"]["complete_until_ms"].as_u64();
        let survivor_ids =
            planned["go_on"].as_array().context("the plan has no surviving nodes")?;
        Ok(Self {
            order,
            approvals: approvals.into_iter().collect::<anyhow::Result<_>>()?,
            complete_until_ms: complete_until_ms.context("no statement")?,
            survivor_ids: survivor_ids.iter().filter_map(serde_json::Value::as_u64).collect(),
        })
    }

    /// Applies the order on a node and returns what it printed.
    fn apply(&self, cluster: &Cluster, node: &Node, receipts: &[String]) -> anyhow::Result<String> {
        let (config, order) = (config(cluster, node), self.order.display().to_string());
        let out = cluster.path("").display().to_string();
        let mut arguments = vec!["recover-apply", "--config", &config, &order, "--out", &out];
        for approval in &self.approvals {
            arguments.extend(["--approval", approval]);
        }
        for receipt in receipts {
            arguments.extend(["--receipt", receipt]);
        }
        twinkeepd(&arguments)
    }
}

/// Returns the node with an id of the first incarnation. Those ids follow the order of the layout.
fn former(cluster: &Cluster, id: u64) -> anyhow::Result<&Node> {
    let at = usize::try_from(id)?.checked_sub(1).context("ids count from 1")?;
    cluster.nodes().get(at).with_context(|| format!("no node {id}"))
}

/// Starts the next incarnation on the surviving nodes. Returns the order, the time to the first
/// write, and that write's state index.
async fn recover(site: &Site<'_>, kind: Kind) -> anyhow::Result<(Approved, Duration, u64)> {
    let cluster = &site.cluster;
    let began = Instant::now();
    let approved = Approved::of(cluster, kind.zone).await?;
    let first = former(cluster, approved.survivor_ids[0])?;
    cluster.kill(cluster.zone(kind.zone))?;
    let early = approved.apply(cluster, first, &[]);
    let early = format!("{:#}", early.err().context("the order was applied without a receipt")?);
    ensure!(early.contains("receipt of node"), "{early}");
    let mut receipts = Vec::new();
    for id in &approved.survivor_ids[1..] {
        let other = former(cluster, *id)?;
        receipts.push(approved.apply(cluster, other, &[])?);
        // Until it has its pass, the node starts in neither incarnation.
        let configured = config(cluster, other);
        let printed = site.refused_start(other).await?;
        ensure!(printed.contains("recovery-pass.toml"), "{printed}");
        // If the first node failed now, this node would have the only copy.
        let order = approved.order.display().to_string();
        twinkeepd(&["recover-undo", "--config", &configured, &order, "--yes"])?;
        let identity = std::fs::read_to_string(cluster.data(other).join("identity.toml"))?;
        ensure!(identity.contains("incarnation = 1"), "{identity}");
        let again = approved.apply(cluster, other, &[])?;
        ensure!(receipts.last() == Some(&again), "another receipt");
    }
    approved.apply(cluster, first, &receipts)?;
    for (id, new) in approved.survivor_ids[1..].iter().zip(102_u64..) {
        let pass = cluster.path(&format!("pass-{new}.toml"));
        std::fs::copy(pass, cluster.data(former(cluster, *id)?).join("recovery-pass.toml"))?;
    }
    cluster.twinkeep(&["dev", "start-zone", kind.zone])?;
    let app = cluster.client_in("app", kind.zone)?;
    loop {
        let created = app.create_key(cluster.new_key()?).await;
        if created.is_ok() {
            return Ok((approved, began.elapsed(), app.state_index()));
        }
        ensure!(began.elapsed() < RECOVERY_MAX, "no write succeeds: {created:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Finds acknowledged keys that are missing. Returns those whose loss the order's statement allows.
async fn lost_keys(
    cluster: &Cluster,
    zone: &str,
    keys: &[Acknowledged],
    complete_until_ms: u64,
    state_index: u64,
) -> anyhow::Result<usize> {
    let app = cluster.client_in("app", zone)?;
    app.require_state_index(state_index);
    let mut lost = 0;
    for (key_id, acknowledged_ms) in keys {
        let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        match app.describe_key(request).await {
            Ok(_) => {}
            Err(twinkeep_client::Error::NotFound(_) | twinkeep_client::Error::Denied(_)) => {
                ensure!(
                    *acknowledged_ms > complete_until_ms,
                    "{key_id} was acknowledged at {acknowledged_ms}, is lost, and the order says \
                     that all is kept up to {complete_until_ms}"
                );
                lost += 1;
            }
            Err(error) => bail!("{key_id}: {error}"),
        }
    }
    Ok(lost)
}

/// Waits until the data nodes among `nodes` respond. A node that is still starting would trivially
/// acknowledge nothing.
async fn until_answering(cluster: &Cluster, nodes: &[&Node]) -> anyhow::Result<()> {
    let began = Instant::now();
    for node in nodes.iter().filter(|node| !node.witness) {
        let admin = cluster.client_at("admin", node)?;
        while let Err(error) = admin.get_status(v1::GetStatusRequest::default()).await {
            ensure!(began.elapsed() < READY_MAX, "{} does not respond: {error}", node.name);
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// Sends writes to both sides, and fails if a lost node acknowledges one. Returns how many the
/// survivor acknowledged.
async fn write_to_both_sides(
    cluster: &Cluster,
    lost: &[&Node],
    survivor: &Client,
) -> anyhow::Result<usize> {
    let mut clients = Vec::new();
    for node in lost.iter().filter(|node| !node.witness) {
        clients.push(cluster.client_at("app", node)?.with_deadline(Duration::from_millis(500)));
    }
    let (began, mut beside) = (Instant::now(), 0);
    while began.elapsed() < BOTH_SIDES_TIME {
        for client in &clients {
            let request = cluster.new_key()?;
            let (old, new) =
                tokio::join!(client.create_key(request.clone()), survivor.create_key(request));
            ensure!(
                old.is_err(),
                "the lost side acknowledged a change beside the recovered cluster"
            );
            beside += usize::from(new.is_ok());
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(beside)
}

/// Waits until all processes have exited, and kills those that have not.
async fn ended(processes: Vec<Process>) -> anyhow::Result<bool> {
    let deadline = Instant::now() + FENCED_MAX;
    for mut process in processes {
        if process.ended(deadline).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

struct Drilled {
    took: Duration,
    acknowledged: usize,
    lost: usize,
    /// Writes that the survivors acknowledged while the lost side was running behind packet
    /// filters.
    beside: usize,
}

async fn drill(network: Option<&Network>, kind: Kind) -> anyhow::Result<Drilled> {
    let cluster = match network {
        Some(network) => Cluster::start_with(&["--namespaces", network.beginning()]).await?,
        None => Cluster::start().await?,
    };
    let site = Site { cluster, network };
    let drilled = drill_on(&site, kind).await;
    if drilled.is_err() {
        for node in site.cluster.nodes() {
            let messages = site.cluster.messages(node);
            let last: Vec<_> = messages.lines().rev().take(15).collect();
            eprintln!("--- {} said last (newest first):\n{}", node.name, last.join("\n"));
        }
    }
    drilled
}

/// Returns a key that the partitioned zone cannot have.
async fn created_without(site: &Site<'_>, zone: &str) -> anyhow::Result<Acknowledged> {
    let app = site.caller_in("app", if zone == "a" { "b" } else { "a" })?.with_deadline(READY_MAX);
    // The first key waits until the zone is marked unavailable, and may be in the socket buffer of
    // a paused node.
    app.create_key(site.cluster.new_key()?).await?;
    let key = app.create_key(site.cluster.new_key()?).await?.key.context("no key")?;
    Ok((key.key_id, unix_ms()))
}

/// Loses nodes while keys are created in both zones. Returns those keys, and a time up to which the
/// survivors were complete.
async fn lose(
    site: &Site<'_>,
    lost: &[&Node],
    kind: Kind,
) -> anyhow::Result<(Vec<Acknowledged>, u64)> {
    let (tell, mut told) = unbounded_channel();
    let mut creating = JoinSet::new();
    for zone in ["a", "b"] {
        let (app, request) = (site.caller_in("app", zone)?, site.cluster.new_key()?);
        creating.spawn(create_keys(app, request, tell.clone()));
    }
    let first = timeout(READY_MAX, told.recv()).await.context("no key is created")?;
    sleep(kind.before).await;
    let admin = site.caller_in("admin", kind.zone)?;
    let complete = timeout(READY_MAX, until_complete(&admin)).await;
    let complete_ms = complete.context("the zone is not in sync")?;
    if let Some(cut_off) = kind.cut_off {
        if kind.is_paused {
            site.cluster.signal(kind.zone, Signal::STOP)?;
        }
        site.cut_off(kind.zone)?;
        sleep(cut_off).await;
    }
    if kind.is_marked_unavailable {
        tell.send(created_without(site, kind.zone).await?)?;
    }
    site.cluster.kill(lost.iter().copied())?;
    // The partition stays: the kernel keeps sending what killed processes have written, which a
    // lost machine would not.
    site.cluster.signal(kind.zone, Signal::CONT)?;
    sleep(Duration::from_millis(200)).await;
    creating.shutdown().await;
    let keys = first.into_iter().chain(iter::from_fn(|| told.try_recv().ok()));
    Ok((keys.collect(), complete_ms))
}

/// Starts the lost nodes and checks that they fence themselves; returns [`Drilled::beside`].
async fn bring_back(site: &Site<'_>, lost: &[&Node], kind: Kind) -> anyhow::Result<usize> {
    let cluster = &site.cluster;
    site.heal(kind.zone)?;
    if kind.is_cut_off_later {
        site.cut_off(kind.zone)?;
    }
    let returned = lost.iter().map(|node| cluster.spawn_in(site.network, node));
    let returned = returned.collect::<anyhow::Result<Vec<_>>>()?;
    if kind.is_cut_off_later {
        until_answering(cluster, lost).await?;
    }
    let beside = write_to_both_sides(cluster, lost, &site.caller_in("app", kind.zone)?).await?;
    let dropped = site.heal(kind.zone)?;
    let is_filtered = kind.is_cut_off_later && site.network.is_some();
    if is_filtered {
        ensure!(dropped > 0, "the filters have dropped no packet");
        ensure!(beside > 0, "the survivors accepted no write while they were partitioned");
    }
    let all_ended = ended(returned).await?;
    for node in lost {
        let printed = cluster.messages(node);
        ensure!(all_ended, "{} is still running after the recovery: {printed}", node.name);
        ensure!(
            printed.contains("this node was excluded by a recovery"),
            "{} said: {printed}",
            node.name
        );
    }
    let again = site.refused_start(lost[0]).await?;
    ensure!(again.contains("this node was excluded by a recovery"), "{again}");
    Ok(if is_filtered { beside } else { 0 })
}

async fn drill_on(site: &Site<'_>, kind: Kind) -> anyhow::Result<Drilled> {
    let cluster = &site.cluster;
    let lost: Vec<&Node> = cluster.nodes().iter().filter(|node| node.zone != kind.zone).collect();
    let (keys, complete_ms) = lose(site, &lost, kind).await?;
    let (approved, took, state_index) = recover(site, kind).await?;
    let stated_ms = approved.complete_until_ms;
    // An order without a statement would allow any loss.
    ensure!(
        stated_ms >= complete_ms,
        "the order says {stated_ms}, and all is kept up to {complete_ms}"
    );
    let gone = lost_keys(cluster, kind.zone, &keys, stated_ms, state_index).await?;
    ensure!(
        gone == 0 || kind.cut_off.is_some(),
        "{gone} keys are lost, although no zone was partitioned"
    );
    ensure!(
        gone > 0 || !kind.is_marked_unavailable,
        "a zone has keys that were created without it"
    );
    let beside = bring_back(site, &lost, kind).await?;
    if gone > 0 {
        // The writes that only the lost side has are in the log of one of its nodes.
        let listed = twinkeepd(&[
            "recover-export",
            "--config",
            &config(cluster, lost[0]),
            &approved.order.display().to_string(),
        ])?;
        let listed = listed.lines().filter(|line| line.contains("create a key")).count();
        ensure!(listed >= gone, "{gone} keys are lost and {listed} are listed");
    }
    cluster.twinkeep(&["cluster", "promote", "102"])?;
    let app = cluster.client_in("app", kind.zone)?;
    app.create_key(cluster.new_key()?).await.context("no write succeeds with both voters")?;
    Ok(Drilled { took, acknowledged: keys.len(), lost: gone, beside })
}

#[test]
fn slow_lost_zone_and_witness_are_fenced_off_from_the_recovered_cluster() -> anyhow::Result<()> {
    among_clients(drills)
}

async fn drills(network: Option<&Network>) -> anyhow::Result<()> {
    let (rounds, seed) = (rounds(ROUNDS), seed());
    println!("seed {seed} (TWINKEEP_TEST_SEED)");
    let mut random = StdRng::seed_from_u64(seed);
    let (mut slowest, mut acknowledged, mut lost, mut beside) = (Duration::ZERO, 0, 0, 0);
    for round in 0..rounds {
        let kind = Kind::of(round, &mut random);
        let drilled =
            drill(network, kind).await.with_context(|| format!("round {round}: {kind:?}"))?;
        println!(
            "round {} of {rounds}: {kind:?}: changes again {:.1} s after the plan, {} keys \
             acknowledged, {} lost in the window that the order states",
            round + 1,
            drilled.took.as_secs_f64(),
            drilled.acknowledged,
            drilled.lost
        );
        slowest = slowest.max(drilled.took);
        acknowledged += drilled.acknowledged;
        lost += drilled.lost;
        beside += drilled.beside;
    }
    println!(
        "{rounds} recoveries, the slowest {:.1} s; {acknowledged} keys acknowledged, {lost} lost \
         in stated windows, 0 others; behind packet filters the survivors acknowledged {beside} \
         changes, and the lost side none",
        slowest.as_secs_f64()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_is_refused_while_a_quorum_or_the_witness_is_alive() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let plan = |zone: &str| -> anyhow::Result<String> {
        let tried = cluster.try_twinkeep(&["recover", "plan", "--zone", zone])?;
        ensure!(!tried.status.success(), "a plan was created");
        Ok(String::from_utf8(tried.stderr)?)
    };
    let printed = plan("b")?;
    ensure!(printed.contains("is reachable, and would have to be powered off"), "{printed}");
    cluster.kill(cluster.zone("a"))?;
    // At first the refusal names a node of zone a. A plan that succeeds fails the test at once.
    eventually(|| match plan("b") {
        Ok(printed) if !printed.contains("of zone w was seen") => {
            bail!("the witness is alive: {printed}")
        }
        other => Ok(other.map(drop)),
    })?
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_peer_confirmation_waits_for_a_manual_override() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    // A node that does not know yet that the others are voters would wait only for the first node.
    cluster.until_caught_up().await?;
    cluster.kill(cluster.nodes())?;
    let left: Vec<&Node> = cluster.nodes().iter().filter(|node| node.zone != "a").collect();
    let _running = cluster.spawn_all(&left)?;
    let app = cluster.client_in("app", "b")?.with_deadline(Duration::from_millis(500));
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        ensure!(
            app.create_key(cluster.new_key()?).await.is_err(),
            "a write succeeded without peer confirmation"
        );
        sleep(Duration::from_millis(50)).await;
    }
    for node in &left {
        eventually(|| {
            let printed = cluster.messages(node);
            ensure!(printed.contains("twinkeep recover override"), "{} said: {printed}", node.name);
            Ok(())
        })?;
        let socket = cluster.data(node).join("admin.sock").display().to_string();
        cluster.twinkeep(&["recover", "override", "--socket", &socket, "--yes"])?;
    }
    let app = app.with_deadline(READY_MAX);
    let created = until(async || Ok(app.create_key(cluster.new_key()?).await?)).await;
    created.map(drop).context("no write succeeds after the override")
}
