//! A node refuses to start with foreign or damaged files, prints a one-line error, and loses no
//! data.
//!
//! Each case starts a second process on a copy of a stopped node's data directory, with one defect.
//! At the end, the original node restarts with all its keys.
//!
//! A snapshot that is damaged while the node runs is refused when a peer needs it.
//!
//! The shipped programs must contain no switch that disables a guarantee, so a test searches the
//! binaries for one.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use aho_corasick::AhoCorasick;
use anyhow::{Context, Result, ensure};
use rocksdb::{DB, Options};
use tempfile::TempDir;
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, program, refused_start};

/// Longest wait for a node to exit with its error.
const REFUSAL_MAX: Duration = Duration::from_secs(60);
/// Time within which a node starts a due snapshot, or purges its log after one.
const SNAPSHOT_AFTER: Duration = Duration::from_secs(2);
/// Key of the vote in the log database (docs/reference/formats.md).
const VOTE: &[u8] = &[0x02];

/// A stopped node, and directories for its defective copies.
struct Stopped<'a> {
    cluster: &'a Cluster,
    config: String,
    data: PathBuf,
    places: TempDir,
}

impl<'a> Stopped<'a> {
    fn of(cluster: &'a Cluster, name: &str) -> Result<Self> {
        let node = cluster.node(name)?;
        cluster.kill([node])?;
        let config = fs::read_to_string(cluster.path(name).join("twinkeepd.toml"))?;
        // The copy is started as another node, whose metrics address may be in use.
        let metrics = format!("\n[metrics]\naddress = \"{}\"\n", node.metrics_address);
        let config = config.replace(&metrics, "");
        Ok(Self { cluster, config, data: cluster.data(node), places: TempDir::new()? })
    }

    /// Copies the node's data directory, for modification.
    fn copy(&self, name: &str) -> Result<PathBuf> {
        let to = self.places.path().join(name);
        copy_folder(&self.data, &to)?;
        Ok(to)
    }

    /// Creates an empty directory.
    fn empty(&self, name: &str) -> Result<PathBuf> {
        let to = self.places.path().join(name);
        fs::DirBuilder::new().mode(0o700).create(&to)?;
        Ok(to)
    }

    /// Starts the node on a data directory, and expects it to exit with a one-line error that
    /// contains the text.
    fn expect_refused(&self, data: &Path, part: &str) -> Result<()> {
        let (own, other) = (self.data.display().to_string(), data.display().to_string());
        self.expect_refused_with(&self.config.replace(&own, &other), part)
    }

    /// Starts the node with a configuration, and expects it to exit with a one-line error that
    /// contains the text.
    fn expect_refused_with(&self, config: &str, part: &str) -> Result<()> {
        let path = self.places.path().join("twinkeepd.toml");
        fs::write(&path, config)?;
        let printed = refused_start(&path, REFUSAL_MAX).with_context(|| format!("`{part}`"))?;
        let lines: Vec<_> =
            printed.lines().filter(|line| line.starts_with("twinkeepd: ")).collect();
        ensure!(
            lines.len() == 1 && lines[0].contains(part),
            "expected one line with `{part}`, got:\n{printed}"
        );
        println!("refused: {}", lines[0]);
        Ok(())
    }

    /// As [`Self::expect_refused`] for a damaged log, which the node must leave unchanged.
    fn expect_log_refused(&self, data: &Path, part: &str) -> Result<()> {
        let before = contents(&data.join("log"))?;
        self.expect_refused(data, part)?;
        ensure!(before == contents(&data.join("log"))?, "the refused log was changed");
        Ok(())
    }

    /// Starts the original node, and checks that it has the key at this state index.
    async fn expect_intact(&self, name: &str, key_id: &str, index: u64) -> Result<()> {
        self.cluster.start_all()?;
        let client = self.cluster.client_at("app", self.cluster.node(name)?)?;
        client.require_state_index(index);
        let request = v1::DescribeKeyRequest {
            key_id: key_id.to_owned(),
            ..v1::DescribeKeyRequest::default()
        };
        client.describe_key(request).await.with_context(|| format!("{name} has lost a key"))?;
        Ok(())
    }
}

/// Files of a node of another cluster.
struct Stranger {
    folder: TempDir,
}

impl Stranger {
    async fn take(name: &str) -> Result<Self> {
        let cluster = Cluster::start().await?;
        let node = cluster.node(name)?;
        cluster.kill([node])?;
        let folder = TempDir::new()?;
        copy_folder(&cluster.data(node), &folder.path().join("data"))?;
        fs::copy(cluster.path(name).join("pass.toml"), folder.path().join("pass.toml"))?;
        Ok(Self { folder })
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn pass(&self) -> PathBuf {
        self.folder.path().join("pass.toml")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_certificates_folders_and_ids_are_refused() -> Result<()> {
    let stranger = Stranger::take("a2").await?;
    let cluster = Cluster::start().await?;
    let created = cluster.client("app")?.create_key(cluster.new_key()?).await?;
    let key_id = created.key.context("no key")?.key_id;
    let a2 = Stopped::of(&cluster, "a2")?;
    let neighbour = cluster.data(cluster.node("b1")?);
    cluster.kill([cluster.node("b1")?])?;

    // Refused before any database is opened.
    let elsewhere = a2.config.replace("127.0.1.0/24", "127.0.9.0/24");
    a2.expect_refused_with(&elsewhere, "is not in the CIDR 127.0.9.0/24")?;

    // The zone differs from the one that the cluster has recorded.
    let moved = a2.config.replace("zone = \"a\"", "zone = \"b\"").replace("vsw-a", "vsw-b");
    let moved = moved.replace("127.0.1.", "127.0.2.");
    a2.expect_refused_with(&moved, "node.zone is b, but the cluster has recorded node 2 with a")?;

    // The join pass is reused on an empty disk.
    let again = a2.empty("again")?;
    fs::copy(a2.data.join("node.key"), again.join("node.key"))?;
    a2.expect_refused(&again, "the cluster refuses this node: node id 2 was used before")?;

    // Certificates: another node's, alone and with its key; another cluster's.
    let borrowed = a2.copy("borrowed")?;
    fs::copy(neighbour.join("node.pem"), borrowed.join("node.pem"))?;
    a2.expect_refused(&borrowed, "the private key does not belong to the certificate")?;
    fs::copy(neighbour.join("node.key"), borrowed.join("node.key"))?;
    a2.expect_refused(&borrowed, "and this node is spiffe://")?;
    let foreign = a2.copy("foreign")?;
    for file in ["node.pem", "node.key", "node-root.pem"] {
        fs::copy(stranger.data().join(file), foreign.join(file))?;
    }
    a2.expect_refused(&foreign, "and this node is spiffe://")?;

    // Folders: another node's database, another cluster's, and another cluster's folder as a whole.
    for (from, whose) in [(&neighbour, "neighbour"), (&stranger.data(), "stranger")] {
        for (database, refusal) in
            [("log", "the log belongs to another node"), ("state", "the state belongs to")]
        {
            let mixed = a2.copy(&format!("{whose}-{database}"))?;
            fs::remove_dir_all(mixed.join(database))?;
            copy_folder(&from.join(database), &mixed.join(database))?;
            a2.expect_refused(&mixed, refusal)?;
        }
    }
    let whole = a2.empty("whole")?.join("data");
    copy_folder(&stranger.data(), &whole)?;
    a2.expect_refused(&whole, "is not this node's: it belongs to cluster clu-")?;
    let unpinned: String =
        a2.config.lines().filter(|line| !line.starts_with("cluster-id")).map(with_end).collect();
    let (own, other) = (a2.data.display().to_string(), whole.display().to_string());
    a2.expect_refused_with(&unpinned.replace(&own, &other), "join.pass-file is for node")?;

    // Another cluster's pass, on an empty disk.
    let fresh = a2.empty("fresh")?;
    let (pass, other) = (cluster.path("a2").join("pass.toml"), fresh.display().to_string());
    let config = a2.config.replace(&own, &other);
    let config =
        config.replace(&pass.display().to_string(), &stranger.pass().display().to_string());
    a2.expect_refused_with(&config, "the pass in join.pass-file is not for this node")?;

    // An address in use, on an empty disk without a pass: refused before a cluster can be
    // initialized there.
    let begins = a2.empty("begins")?;
    let config = a2.config.replace(&own, &begins.display().to_string());
    let config = config.replace(&pass.display().to_string(), "none");
    let [mine, taken] = ["a2", "a1"].map(|name| cluster.node(name).map(|node| node.client_address));
    let config = config.replace(&mine?.to_string(), &taken?.to_string());
    a2.expect_refused_with(&config, "node.client-address 127.0.1.1")?;

    a2.expect_intact("a2", &key_id, created.state_index).await
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_logs_are_refused_and_left_as_they_are() -> Result<()> {
    let cluster = Cluster::start().await?;
    let app = cluster.client("app")?;
    let mut key_id = String::new();
    for _ in 0..20 {
        key_id = app.create_key(cluster.new_key()?).await?.key.context("no key")?.key_id;
    }
    let a2 = Stopped::of(&cluster, "a2")?;

    let vote = a2.copy("vote")?;
    {
        let log = DB::open(&Options::default(), vote.join("log").join("db"))?;
        let mut record = log.get(VOTE)?.context("the node has no vote")?;
        *record.last_mut().context("an empty vote")? ^= 1;
        log.put(VOTE, record)?;
    }
    a2.expect_log_refused(&vote, "the vote under key 02 is damaged")?;

    // Halfway into the write-ahead log, so that many synced records follow the damage.
    let torn = a2.copy("torn")?;
    let wal = only_wal(&torn.join("log").join("db"))?;
    let mut bytes = fs::read(&wal)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(&wal, bytes)?;
    a2.expect_log_refused(&torn, "after an unreadable region")?;

    let gone = a2.copy("gone")?;
    fs::remove_dir_all(gone.join("log"))?;
    a2.expect_refused(&gone, "the log ends at nothing, and the applied index reaches")?;

    a2.expect_intact("a2", &key_id, app.state_index()).await
}

fn with_end(line: &str) -> String {
    format!("{line}\n")
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(status.success(), "cp failed");
    Ok(())
}

/// Returns the write-ahead log of a database that was just started.
fn only_wal(db: &Path) -> Result<PathBuf> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(db)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "log") {
            logs.push((fs::metadata(&path)?.len(), path));
        }
    }
    logs.into_iter().max().map(|(_, path)| path).context("there is no write-ahead log")
}

/// Returns the contents of a directory's files.
fn contents(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(contents(&path)?);
        } else {
            all.insert(path.clone(), fs::read(&path)?);
        }
    }
    Ok(all)
}

/// A build for negative controls (`twinkeep_core::control`) contains the name of the variable that
/// it reads, which `make chaos-negative` checks.
#[test]
fn programs_hold_no_switch_for_guarantees() -> Result<()> {
    for name in ["twinkeepd", "twinkeep"] {
        let bytes = fs::read(program(name)?)?;
        let holds = |text: &str| AhoCorasick::new([text]).map(|search| search.is_match(&bytes));
        ensure!(holds("twinkeep.v1.")?, "the search finds no text in {name}");
        ensure!(!holds("TWINKEEP_WITHOUT")?, "{name} was built with --cfg twinkeep_controls");
    }
    Ok(())
}

/// Returns the directories of a node's snapshots, once no more are being built.
async fn settled_snapshots(data: &Path) -> Result<Vec<PathBuf>> {
    let (began, mut before) = (Instant::now(), Vec::new());
    loop {
        let folders = fs::read_dir(data.join("snapshots"))?.map(|entry| Ok(entry?.path()));
        let now = folders.collect::<Result<Vec<_>>>()?;
        let are_finished = now.iter().all(|folder| folder.join("manifest").exists());
        if !now.is_empty() && now == before && are_finished {
            return Ok(now);
        }
        ensure!(began.elapsed() < REFUSAL_MAX, "the snapshots do not settle: {now:?}");
        before = now;
        sleep(SNAPSHOT_AFTER).await;
    }
}

/// Flips a bit in each snapshot.
fn corrupt(snapshots: &[PathBuf]) -> Result<()> {
    for snapshot in snapshots {
        // RocksDB's manifest. The state shares the table files by hard links, and a transfer skips
        // a file such as `CURRENT`, which the peer's own snapshot may have.
        let file = snapshot.join(fs::read_to_string(snapshot.join("CURRENT"))?.trim());
        let mut bytes = fs::read(&file)?;
        bytes[0] ^= 1;
        fs::write(&file, bytes)?;
    }
    Ok(())
}

/// A leader that kept offering a torn snapshot would leave its peer behind until the next snapshot
/// is due.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_corrupt_snapshot_exits_and_another_catches_the_peer_up() -> Result<()> {
    let cluster = Cluster::start_with(&["--snapshot-every", "50"]).await?;
    let (app, behind) = (cluster.client("app")?, cluster.node("b2")?);
    cluster.until_caught_up().await?;
    cluster.kill([behind])?;
    for _ in 0..100 {
        app.create_key(cluster.new_key()?).await?;
    }
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    corrupt(&settled_snapshots(&cluster.data(leader)).await?)?;

    let (_running, began) = (cluster.spawn(behind)?, Instant::now());
    let asked = cluster.client_at("app", behind)?;
    asked.require_state_index(app.state_index());
    while let Err(error) = asked.list_keys(v1::ListKeysRequest::default()).await {
        ensure!(began.elapsed() < REFUSAL_MAX, "b2 stays behind: {error}");
        sleep(Duration::from_millis(100)).await;
    }
    let is_last_word = |line: &str| line.contains("is torn") && line.contains("start this node");
    // The old leader prints its error last, and may be replaced before that.
    while !cluster.messages(leader).lines().any(is_last_word) {
        ensure!(began.elapsed() < REFUSAL_MAX, "{}", cluster.last_messages());
        sleep(Duration::from_millis(100)).await;
    }
    let stopped = Stopped::of(&cluster, &leader.name)?;
    stopped.expect_intact(&leader.name, &cluster.first_key()?, app.state_index()).await?;
    ensure!(cluster.messages(leader).contains("skipping an invalid snapshot"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_large_node_finds_corruption_after_its_start_and_skips_that_snapshot() -> Result<()> {
    let cluster = Cluster::small_with(&["--snapshot-every", "200"]).await?.without_rate_limits()?;
    let (app, node) = (cluster.client("app")?, cluster.node("b1")?);
    // 50 MiB, of which a node verifies 32 before it starts.
    for number in 0..800 {
        let (name, value) = (format!("large/{number}"), vec![7; 64 << 10].into());
        app.create_secret(v1::CreateSecretRequest { name, value, ..Default::default() }).await?;
    }
    cluster.until_caught_up().await?;
    let snapshots = settled_snapshots(&cluster.data(node)).await?;
    let stopped = Stopped::of(&cluster, &node.name)?;
    corrupt(&snapshots)?;

    let marker = stopped.data.join("verify-before-start");
    stopped.expect_refused(&stopped.data, "start this node again")?;
    ensure!(marker.exists(), "only a running node records corruption");

    stopped.expect_intact(&node.name, &cluster.first_key()?, app.state_index()).await?;
    ensure!(!marker.exists(), "the next start would verify everything again");
    Ok(())
}
