//! A saved snapshot and the recovery bundle are enough to restore a cluster.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, Node, program};

/// Longest wait for a restored node to serve.
const SERVING_MAX: Duration = Duration::from_secs(60);

/// The commands and files of this test.
struct Files<'a> {
    cluster: &'a Cluster,
    saved: String,
    bundle: String,
    operators: [String; 2],
}

impl<'a> Files<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        let path = |name: &str| cluster.path(name).display().to_string();
        Self {
            cluster,
            saved: path("saved.snapshot"),
            bundle: path("callers/recovery-bundle"),
            operators: ["operator-1.age", "operator-2.age"].map(path),
        }
    }

    fn config(&self, node: &Node) -> PathBuf {
        self.cluster.path(&node.name).join("twinkeepd.toml")
    }

    /// Runs `twinkeep backup …` on the saved file and returns what it printed, or why it
    /// refused.
    fn run(&self, command: &str, operators: usize, more: &[&str]) -> anyhow::Result<String> {
        let mut arguments = vec!["backup", command, &self.saved];
        arguments.extend(["--bundle", &self.bundle]);
        for operator in &self.operators[..operators] {
            arguments.extend(["--identity", operator]);
        }
        arguments.extend(more);
        self.cluster.twinkeep(&arguments)
    }

    fn restore(&self, node: &Node, more: &[&str]) -> anyhow::Result<String> {
        let config = self.config(node).display().to_string();
        self.run("restore", 2, &[&["--config", &config], more].concat())
    }

    fn refusal(&self, ran: anyhow::Result<String>) -> anyhow::Result<String> {
        Ok(format!("{:#}", ran.err().context("it was not refused")?))
    }
}

/// Replaces a node's data directory with an empty one, and keeps the old one beside it.
fn lose_data(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    Ok(std::fs::rename(cluster.data(node), cluster.path(&node.name).join("lost"))?)
}

fn start(files: &Files<'_>, node: &Node) -> anyhow::Result<Child> {
    let messages = std::fs::File::create(files.cluster.path(&node.name).join("messages.log"))?;
    let mut command = Command::new(program("twinkeepd")?);
    command.arg("run").arg("--config").arg(files.config(node));
    Ok(command.stdout(messages.try_clone()?).stderr(messages).spawn()?)
}

/// Decrypts the ciphertext, as soon as the node serves.
async fn decrypt_when_serving(
    app: &Client,
    ciphertext: &bytes::Bytes,
) -> anyhow::Result<bytes::Bytes> {
    let began = Instant::now();
    loop {
        let request =
            v1::DecryptRequest { ciphertext: ciphertext.clone(), ..v1::DecryptRequest::default() };
        match app.with_deadline(Duration::from_secs(1)).decrypt(request).await {
            Ok(opened) => return Ok(opened.plaintext),
            Err(error) => ensure!(began.elapsed() < SERVING_MAX, "Decrypt fails: {error}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Checks that the file is refused with one operator too few, with a changed byte, and when
/// truncated.
fn check_refusals(files: &Files<'_>) -> anyhow::Result<()> {
    let alone = files.refusal(files.run("verify", 1, &[]))?;
    ensure!(alone.contains("the given keys decrypt 1 shares, but 2 are needed"), "{alone}");
    let whole = std::fs::read(&files.saved)?;
    for changed in [60, 120, whole.len() / 2, whole.len() - 1] {
        let mut bytes = whole.clone();
        bytes[changed] ^= 0x40;
        std::fs::write(&files.saved, bytes)?;
        files.refusal(files.run("verify", 2, &[])).with_context(|| format!("byte {changed}"))?;
    }
    std::fs::write(&files.saved, &whole[..whole.len() - 1000])?;
    let cut = files.refusal(files.run("verify", 2, &[]))?;
    ensure!(cut.contains("is damaged"), "{cut}");
    std::fs::write(&files.saved, whole)?;
    Ok(())
}

/// Restores with new shares, as if all seals were lost. Only those shares unseal the node.
async fn restore_with_fresh_shares(
    files: &Files<'_>,
    node: &Node,
    ciphertext: &bytes::Bytes,
) -> anyhow::Result<()> {
    let config = std::fs::read_to_string(files.config(node))?;
    let (without_seal, _) = config.split_once("[unseal]").context("the node has no passphrase")?;
    std::fs::write(files.config(node), without_seal)?;
    lose_data(files.cluster, node)?;
    let inside = files.cluster.data(node).join("shares").display().to_string();
    let refused = files.restore(node, &["--new-shares", "2/3", "--out", &inside]);
    let refused = files.refusal(refused)?;
    ensure!(refused.contains("inside the node's data directory"), "{refused}");
    let shares = files.cluster.path("fresh");
    let out = shares.display().to_string();
    files.restore(node, &["--new-shares", "2/3", "--out", &out, "--incarnation", "7"])?;
    let mut process = start(files, node)?;
    let socket = files.cluster.data(node).join("admin.sock");
    let unsealed = unseal(files.cluster, &socket, &shares).await;
    let app = files.cluster.client_at("app", node)?;
    let opened = match unsealed {
        Ok(()) => decrypt_when_serving(&app, ciphertext).await,
        Err(error) => Err(error),
    };
    process.kill()?;
    process.wait()?;
    ensure!(opened.with_context(|| files.cluster.messages(node))? == "kept");
    ensure!(app.cluster().is_some_and(|(_, incarnation)| incarnation == 7), "{:?}", app.cluster());
    Ok(())
}

async fn unseal(cluster: &Cluster, socket: &Path, shares: &Path) -> anyhow::Result<()> {
    let began = Instant::now();
    while !socket.exists() {
        ensure!(began.elapsed() < SERVING_MAX, "the node has no socket");
        sleep(Duration::from_millis(50)).await;
    }
    let socket = socket.display().to_string();
    for share in ["share-1.txt", "share-3.txt"] {
        let share = shares.join(share).display().to_string();
        cluster.twinkeep(&["unseal", "--socket", &socket, "--from", &share])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_that_lost_every_node_is_restored_from_a_snapshot_and_the_recovery_bundle()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start().await?;
    let app = cluster.client("app")?;
    let created = app.create_key(cluster.new_key()?).await?;
    let key_id = created.key.context("the response has no key")?.key_id;
    let encrypt = v1::EncryptRequest {
        key_id: key_id.clone(),
        plaintext: "kept".into(),
        ..v1::EncryptRequest::default()
    };
    let sealed = app.encrypt(encrypt).await?.ciphertext;
    cluster.succeeds("printf kept | twinkeep secret create db")?;
    let files = Files::of(&cluster);
    let printed = cluster.twinkeep(&["backup", "save", &files.saved])?;
    ensure!(printed.contains("incarnation 1"), "{printed}");
    let again = files.refusal(cluster.twinkeep(&["backup", "save", &files.saved]))?;
    ensure!(again.contains("already exists"), "{again}");
    let late = app.create_key(cluster.new_key()?).await?;
    let late = late.key.context("the response has no key")?.key_id;

    // An application that runs throughout, and has seen a newer state than the snapshot's.
    let first = cluster.node("b1")?.clone();
    let application = cluster.client_at("app", &first)?;
    let request = v1::DescribeKeyRequest { key_id: late.clone(), ..Default::default() };
    application.require_state_index(app.state_index());
    application.describe_key(request).await?;

    // Without keys, the file reveals only its cluster, its age and its size.
    let bytes = std::fs::read(&files.saved)?;
    // Shorter names could occur in the ciphertext by chance.
    for readable in ["operator-1", "127.0.1.", "zone", "admin"] {
        ensure!(!contains(&bytes, readable), "the file shows {readable:?}");
    }
    let verified = files.run("verify", 2, &[])?;
    ensure!(verified.contains("can be decrypted with the recovery bundle"), "{verified}");
    check_refusals(&files)?;

    cluster.kill(cluster.nodes())?;
    let occupied = files.refusal(files.restore(cluster.node("a1")?, &[]))?;
    ensure!(occupied.contains("already belongs to a node"), "{occupied}");
    restore_with_fresh_shares(&files, cluster.node("b2")?, &sealed).await?;

    lose_data(&cluster, &first)?;
    let early = files.refusal(files.restore(&first, &["--incarnation", "1"]))?;
    ensure!(early.contains("specify a higher number"), "{early}");
    files.restore(&first, &[])?;
    let mut process = start(&files, &first)?;
    let app = cluster.client_at("app", &first)?;
    let went = async {
        ensure!(decrypt_when_serving(&app, &sealed).await? == "kept");
        ensure!(
            decrypt_when_serving(&application, &sealed).await? == "kept",
            "for a client from before the restore"
        );
        let secret = v1::GetSecretValueRequest { name: "db".to_owned(), ..Default::default() };
        ensure!(app.get_secret_value(secret).await?.value == "kept");
        let request = v1::DescribeKeyRequest { key_id: late, ..v1::DescribeKeyRequest::default() };
        ensure!(app.describe_key(request).await.is_err(), "a later key is in the snapshot");
        let created = app.create_key(cluster.new_key()?).await.context("no write succeeds")?;
        created.key.context("the response has no key")
    };
    let went = went.await.with_context(|| cluster.messages(&first));
    let grown = match went {
        Ok(_) => cluster.add_node("a3", "a").map(|_| ()),
        Err(error) => Err(error),
    };
    let opened = match grown {
        Ok(()) => {
            decrypt_when_serving(&cluster.client_at("app", cluster.node("a3")?)?, &sealed).await
        }
        Err(error) => Err(error),
    };
    process.kill()?;
    process.wait()?;
    ensure!(opened? == "kept", "a node that joined afterwards has every key");
    Ok(())
}
