//! Root and CA rotations fail no crypto call, from the Rust client or from curl.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::runtime::Handle;
use twinkeep_client::{Client, v1};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, Node, eventually, in_private_network};

use crate::cas::CaRotation;

/// The pause after each call of one caller.
const PAUSE: Duration = Duration::from_millis(20);
/// Generous, so that a busy machine fails no call.
const CALL_MAX: Duration = Duration::from_secs(10);

type Call<'a> = Box<dyn Fn() -> anyhow::Result<()> + Sync + 'a>;

struct Load {
    cluster: Cluster,
    /// An AES_256 key, and an AES_256_GCM key, whose use is also counted in the Raft log.
    keys: [String; 2],
}

impl Load {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::small().await?;
        let spec = v1::KeySpec::Aes256Gcm.into();
        let request = v1::CreateKeyRequest { spec, ..cluster.new_key()? };
        let created = cluster.client("app")?.create_key(request).await?;
        cluster.until_caught_up().await?;
        let keys = [cluster.first_key()?, created.key.context("no key")?.key_id];
        Ok(Self { cluster, keys })
    }

    /// Runs `steps` while callers use each data node. They start with the current files in
    /// `callers/`.
    fn during<T>(
        &self,
        what: &str,
        steps: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<()> {
        let (callers, is_over) = (self.callers()?, AtomicBool::new(false));
        let repeat = |name: &str, call: &Call<'_>| loop {
            let is_last = is_over.load(Ordering::Relaxed);
            call().with_context(|| format!("{name} failed during {what}"))?;
            if is_last {
                return anyhow::Ok(());
            }
            thread::sleep(PAUSE);
        };
        thread::scope(|scope| {
            let repeat = &repeat;
            let threads: Vec<_> = callers
                .iter()
                .map(|(name, call)| scope.spawn(move || repeat(name, call)))
                .collect();
            let done = steps();
            is_over.store(true, Ordering::Relaxed);
            done.with_context(|| what.to_owned())?;
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a panic"))?)
        })
    }

    fn callers(&self) -> anyhow::Result<Vec<(String, Call<'_>)>> {
        let mut callers: Vec<(String, Call<'_>)> = Vec::new();
        for node in self.cluster.data_nodes() {
            for (name, is_streamed) in [("the stream", true), ("a unary call", false)] {
                // With a single node, neither hedging nor failover can hide an error.
                let builder = self.cluster.builder_of("app", [node]).follow_topology(false);
                let client =
                    builder.crypto_stream(is_streamed).crypto_deadline(CALL_MAX).build()?;
                let runtime = Handle::current();
                let call = move || runtime.block_on(self.round_trips(&client));
                callers.push((format!("{name} to {}", node.name), Box::new(call)));
            }
            callers.push((format!("curl to {}", node.name), Box::new(move || self.curl(node))));
        }
        Ok(callers)
    }

    async fn round_trips(&self, client: &Client) -> anyhow::Result<()> {
        for key_id in self.keys.clone() {
            let (plaintext, key) = ("text".into(), key_id.clone());
            let request = v1::EncryptRequest { key_id: key, plaintext, ..Default::default() };
            let ciphertext = client.encrypt(request).await?.ciphertext;
            let request = v1::DecryptRequest { key_id, ciphertext, ..Default::default() };
            ensure!(client.decrypt(request).await?.plaintext == "text");
        }
        Ok(())
    }

    /// Makes a new TLS connection each time, and never retries.
    fn curl(&self, node: &Node) -> anyhow::Result<()> {
        let address = node.https_address.context("no HTTPS address")?;
        let response = self.cluster.succeeds(&format!(
            r#"curl --silent --show-error --fail-with-body --noproxy '*' \
                --cacert callers/endpoint-root.pem --cert callers/app.pem --key callers/app.key \
                --json '{{"keyId": "'$KEY'", "plaintext": "aGk="}}' https://{address}/v1/Encrypt
               sleep 0.1"#
        ))?;
        ensure!(response.contains("ciphertext"), "{response}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn root_rotation_fails_no_crypto_call() -> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let load = Load::start().await?;
    load.during("the root rotation", || Ceremony::rotate_root(&load.cluster, "root").complete())
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_fails_no_crypto_call() -> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let load = Load::start().await?;
    let (cluster, rotation) = (&load.cluster, CaRotation::new(&load.cluster));
    cluster.succeeds("cp callers/app.pem old.pem")?;
    let with_old = "twinkeep --certificate old.pem --private-key callers/app.key key describe $KEY";

    load.during("the start", || rotation.start())?;
    load.during("the switch", || {
        rotation.switch()?;
        rotation.renew(&["admin"])?;
        cluster.fails("twinkeep --as admin cluster rotate-ca retire", 4, "certificates: app")?;
        cluster.succeeds(with_old)
    })?;
    // Like a restart of the application: no connection with the old certificate is left.
    rotation.renew(&["app"])?;
    load.during("the retirement", || rotation.retire(""))?;
    eventually(|| cluster.fails(with_old, 3, "certificate")).map(drop)
}
