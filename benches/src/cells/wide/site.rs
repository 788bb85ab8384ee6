//! The servers of the table, and the keys and secrets in them.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use twinkeep_client::{Client, v1};
use twinkeep_tests::Node;
use twinkeep_tests::agent::Agent;

use super::rows::{KEY_PAIRS, LARGE_SECRET, Operation, ROWS, SMALL_SECRET};
use crate::bench::Bench;
use crate::cells::{agent, vault};
use crate::servers::Server;
use crate::servers::cluster::Nodes;
use crate::servers::vault::{VaultCluster, post};
use crate::system::cores;

/// The transit key that [`crate::servers::vault::seed`] creates.
pub(super) const TRANSIT_KEY: &str = "load";
pub(super) const TRANSIT_MAC_KEY: &str = "mac";
const TRANSIT_KEYS: usize = 100;
/// Updates go round this many secrets. Each of 64 callers then has its own.
pub(super) const UPDATED_SECRETS: u64 = 960;

pub(super) struct Site {
    pub(super) nodes: Nodes,
    /// Takes every call, as Vault's active node does.
    pub(super) leader: Node,
    /// The leader's HTTPS listener, with a token.
    pub(super) https: Server,
    pub(super) client: Client,
    pub(super) access_key: v1::CreateAccessKeyResponse,
    pub(super) agent: Agent,
    pub(super) vault: Option<VaultCluster>,
    pub(super) python: PathBuf,
    /// One ordinary key of each spec, for every API but Vault's.
    keys: Vec<v1::Key>,
}

impl Site {
    pub(super) async fn start(bench: &mut Bench, vault: Option<PathBuf>) -> anyhow::Result<Self> {
        let nodes = bench.start_second_cluster()?;
        let (cluster, (leader, _)) = (nodes.cluster(), nodes.leader_and_follower().await?);
        let https = vault::node(&nodes, &leader).await?;
        nodes.pin(&[cores::SERVER])?;
        let ours = seed(&https);
        let theirs = async {
            let Some(program) = vault else { return Ok(None) };
            let vault = VaultCluster::start(&program, bench.folder.path()).await?;
            seed(&vault.active().server).await?;
            Ok(Some(vault))
        };
        let ((), vault) = tokio::try_join!(ours, theirs)?;

        let (client, mut keys) = (nodes.client(&leader)?, Vec::new());
        let symmetric = [v1::KeySpec::Aes256, v1::KeySpec::Hmac256];
        for spec in symmetric.into_iter().chain(KEY_PAIRS.map(|pair| pair.spec)) {
            let key_id = nodes.create_key(&leader, spec).await?;
            let request = v1::DescribeKeyRequest { key_id, ..Default::default() };
            keys.extend(client.describe_key(request).await?.key);
        }
        let caller = vault::CALLER.to_owned();
        let request = v1::CreateAccessKeyRequest { caller, ..Default::default() };
        let access_key = cluster.client("admin")?.create_access_key(request).await?;
        cluster.until_caught_up().await?;
        nodes.pin(&[cores::LOAD])?;
        let agent = agent::start_agent(cluster, [&leader], &leader.zone, https.address.port())?;
        let python = bench.wide.python.clone();
        Ok(Self { nodes, leader, https, client, access_key, agent, vault, python, keys })
    }

    pub(super) fn key(&self, spec: v1::KeySpec) -> anyhow::Result<&v1::Key> {
        self.keys.iter().find(|key| key.spec() == spec).context("no key has this spec")
    }

    pub(super) fn vault(&self) -> anyhow::Result<&VaultCluster> {
        self.vault.as_ref().context("Vault is not running")
    }
}

/// Creates the same keys and secrets in any server of Vault's API.
async fn seed(server: &Server) -> anyhow::Result<()> {
    let key = |name: &str, settings: Value| (format!("/v1/transit/keys/{name}"), settings);
    let secret = |name: String, bytes| (format!("/v1/secret/data/{name}"), kv_body(bytes));
    let mut writes = vec![key(TRANSIT_MAC_KEY, json!({"type": "hmac", "key_size": 32}))];
    writes.extend(KEY_PAIRS.map(|pair| key(pair.vault_type, json!({"type": pair.vault_type}))));
    let mut rotations = Vec::new();
    for row in ROWS {
        if let Operation::ReadKey(versions) = row.operation {
            writes.push(key(&key_with(versions), json!({})));
            rotations.extend(vec![key(&(key_with(versions) + "/rotate"), json!({})); versions - 1]);
        }
    }
    writes.extend((writes.len() + 1..TRANSIT_KEYS).map(|n| key(&format!("other-{n}"), json!({}))));
    writes.extend([SMALL_SECRET, LARGE_SECRET].map(|bytes| secret(secret_of(bytes), bytes)));
    for row in ROWS {
        if let Operation::ListFolder(size) = row.operation {
            writes.extend((0..size as u64).map(|n| secret(secret_in(size, n), SMALL_SECRET)));
        }
    }
    for (calls, in_flight) in [(writes, 16), (rotations, 1)] {
        let calls = stream::iter(calls).map(async |(path, body)| post(server, &path, body).await);
        calls.buffer_unordered(in_flight).try_for_each(async |_| Ok(())).await?;
    }
    Ok(())
}

pub(super) fn key_with(versions: usize) -> String {
    format!("versions-{versions}")
}

pub(super) fn secret_of(bytes: usize) -> String {
    format!("bytes-{bytes}")
}

pub(super) fn folder_of(size: usize) -> String {
    format!("folder-{size}/")
}

pub(super) fn secret_in(folder_size: usize, number: u64) -> String {
    format!("{}secret-{number:04}", folder_of(folder_size))
}

/// Returns the secret that a write with this number names.
pub(super) fn written_secret(operation: Operation, number: u64) -> String {
    match operation {
        Operation::UpdateSecret => secret_in(1000, number % UPDATED_SECRETS),
        _ => format!("new/secret-{number}"),
    }
}

pub(super) fn secret_value(bytes: usize) -> Value {
    json!({"password": "x".repeat(bytes)})
}

pub(super) fn kv_body(bytes: usize) -> Value {
    json!({"data": secret_value(bytes)})
}

/// Returns a number that no other write has.
pub(super) fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
