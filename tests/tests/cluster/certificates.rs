//! Nodes renew their own certificates: a data node issues its own, and the witness requests one.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_pki::Credential;
use twinkeep_pki::authority::Hosts;
use twinkeep_tests::{Cluster, Node, program, unix_ms};

/// Longest wait for a new certificate after a start.
const RENEWED_MAX: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn due_certificates_are_renewed_with_the_same_key() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    for name in ["b2", "w"] {
        let node = cluster.node(name)?;
        let (folder, file) = (cluster.path(name), cluster.data(node).join("node.pem"));
        let (before, key) = (fs::read(&file)?, fs::read(cluster.data(node).join("node.key"))?);
        cluster.kill([node])?;
        // Longer than a certificate's lifetime, so that the current one is due.
        OpenOptions::new()
            .append(true)
            .open(folder.join("twinkeepd.toml"))?
            .write_all(b"\n[certificates]\nrenew-before = \"400days\"\n")?;
        cluster.twinkeep(&["dev", "start-node", name])?;
        let started = Instant::now();
        while fs::read(&file)? == before {
            ensure!(started.elapsed() < RENEWED_MAX, "{name} has no new certificate");
            sleep(Duration::from_millis(20)).await;
        }
        ensure!(fs::read(cluster.data(node).join("node.key"))? == key, "{name} has another key");
        // Peers accept the new certificate on a new connection.
        cluster.kill([node])?;
        cluster.twinkeep(&["dev", "start-node", name])?;
    }
    // Without a2 and b1, the only majority is a1 and the two nodes with new certificates.
    cluster.kill([cluster.node("a2")?, cluster.node("b1")?])?;
    let a1 = cluster.client_at("app", cluster.node("a1")?)?.with_deadline(RENEWED_MAX);
    let created = a1.create_key(cluster.new_key()?).await.context("no majority")?;
    let key_id = created.key.context("no key")?.key_id;
    let b2 = cluster.client_at("app", cluster.node("b2")?)?;
    b2.require_state_index(a1.state_index());
    b2.describe_key(v1::DescribeKeyRequest { key_id, ..v1::DescribeKeyRequest::default() }).await?;
    Ok(())
}

/// A node was down until its endpoint certificate expired, and has no auto-unseal. Remote unsealing
/// needs that endpoint.
#[tokio::test(flavor = "multi_thread")]
async fn sealed_node_without_an_endpoint_certificate_is_unsealed_over_its_socket()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let a2 = cluster.node("a2")?;
    cluster.kill([a2])?;
    fs::remove_file(cluster.data(a2).join("endpoint.pem"))?;
    let _node = Sealed::start(&cluster, a2, |config| config)?;
    let socket = cluster.data(a2).join("admin.sock").display().to_string();
    until_reached(&cluster, &["--socket", &socket]).await?;
    unseal(&cluster, &["--socket", &socket])?;
    serves(&cluster, a2).await
}

/// Adding a name to the configuration must not close the port of a node whose certificate is valid
/// for its other names. Otherwise it could be unsealed only on its own machine.
#[tokio::test(flavor = "multi_thread")]
async fn renamed_sealed_node_is_unsealed_remotely_and_then_uses_its_new_name() -> anyhow::Result<()>
{
    let cluster = Cluster::start().await?;
    let a2 = cluster.node("a2")?;
    cluster.kill([a2])?;
    let _node = Sealed::start(&cluster, a2, |config| {
        config.replace(r#"["localhost"]"#, r#"["localhost", "kms.example"]"#)
    })?;
    let address = a2.client_address.to_string();
    until_reached(&cluster, &[&address]).await?;
    unseal(&cluster, &[&address])?;
    let named = Hosts { dns: vec!["kms.example".to_owned()], addresses: Vec::new() };
    let [chain, key] = ["endpoint.pem", "endpoint.key"].map(|name| cluster.data(a2).join(name));
    let started = Instant::now();
    while !Credential::from_files(&chain, &key, unix_ms() / 1000)?.serves(&named) {
        ensure!(started.elapsed() < RENEWED_MAX, "a2 has no certificate for its new name");
        sleep(Duration::from_millis(20)).await;
    }
    serves(&cluster, a2).await
}

/// A node without auto-unseal. It is killed when this is dropped.
struct Sealed(Child);

impl Sealed {
    /// Starts a stopped node with a modified configuration.
    fn start(
        cluster: &Cluster,
        node: &Node,
        change: impl FnOnce(String) -> String,
    ) -> anyhow::Result<Self> {
        let path = cluster.path(&node.name).join("twinkeepd.toml");
        let config = fs::read_to_string(&path)?;
        let by_hand: String = config
            .lines()
            .filter(|line| !line.starts_with("passphrase-file"))
            .fold(String::new(), |text, line| text + line + "\n");
        fs::write(&path, change(by_hand))?;
        let mut command = Command::new(program("twinkeepd")?);
        command.args(["run", "--config"]).arg(&path).stderr(Stdio::null());
        Ok(Self(command.spawn()?))
    }
}

impl Drop for Sealed {
    fn drop(&mut self) {
        // It may have exited, which the test has then reported.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the node responds to unseal requests.
async fn until_reached(cluster: &Cluster, at: &[&str]) -> anyhow::Result<()> {
    let wrong = cluster.path("cluster-id").display().to_string();
    let arguments = [&["unseal", "--from", &wrong], at].concat();
    let started = Instant::now();
    loop {
        let refused = cluster.try_twinkeep(&arguments)?;
        ensure!(!refused.status.success(), "a wrong passphrase unseals");
        let printed = [refused.stdout, refused.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        let unreached = ["cannot reach the node", "cannot connect", "no connection to"];
        if !unreached.iter().any(|words| printed.contains(words)) {
            return Ok(());
        }
        ensure!(started.elapsed() < RENEWED_MAX, "the node does not listen: {printed}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn unseal(cluster: &Cluster, at: &[&str]) -> anyhow::Result<()> {
    let passphrase = cluster.path("passphrase").display().to_string();
    let printed = cluster.twinkeep(&[&["unseal", "--from", &passphrase], at].concat())?;
    ensure!(printed.contains("unsealed"), "{printed}");
    Ok(())
}

async fn serves(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let client = cluster.client_at("app", node)?;
    let started = Instant::now();
    loop {
        let request = v1::EncryptRequest {
            key_id: cluster.first_key()?,
            plaintext: b"x".to_vec().into(),
            ..v1::EncryptRequest::default()
        };
        match client.encrypt(request).await {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() > RENEWED_MAX => return Err(error.into()),
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
