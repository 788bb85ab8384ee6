//! Hardware instances on a real cluster and SoftHSM: what callers see when HSMs fail, and the
//! lifecycle of a connection.

mod attempts;
mod cloudhsm;
mod ecdh;
mod faults;
mod lifecycle;

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_hsm_shim::{SOFTHSM, Shim};
use twinkeep_tests::{Cluster, until};

/// Longer than an endpoint's longest backoff.
const WAIT_MAX: Duration = Duration::from_secs(45);
const RECONNECT: &str = "instance hsm reconnect hardware --as admin --password-file hsm/password";
const OK: &str = "answered";

/// The number of calls with each outcome.
type Seen = BTreeMap<String, u64>;

struct Site {
    cluster: Cluster,
    /// An application in zone a.
    app: Client,
    key_id: String,
}

impl Site {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start_with(&["--backend", "hsm"]).await?;
        Ok(Self { app: cluster.client_in("app", "a")?, key_id: cluster.first_key()?, cluster })
    }

    fn cli(&self, line: &str) -> anyhow::Result<String> {
        self.cluster.twinkeep(&line.split(' ').collect::<Vec<_>>())
    }

    fn json(&self, line: &str) -> anyhow::Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.cli(&format!("{line} --output json"))?)?)
    }

    /// Returns what the doctor prints, whatever its exit code.
    fn doctor(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8(self.cluster.try_twinkeep(&["doctor"])?.stdout)?)
    }

    async fn create(&self, spec: i32, usage: i32) -> anyhow::Result<String> {
        let request = v1::CreateKeyRequest { spec, usage, ..self.cluster.new_key()? };
        // A hedging client would generate each RSA key several times.
        let only = self
            .app
            .at(&self.cluster.node("a1")?.client_address.to_string())
            .context("no such node")?;
        let made = only.with_deadline(WAIT_MAX).create_key(request).await?;
        Ok(made.key.context("no key")?.key_id)
    }

    fn reconnection(&self) -> anyhow::Result<v1::ConnectHsmRequest> {
        let password = fs::read_to_string(self.cluster.path("hsm/password"))?;
        Ok(v1::ConnectHsmRequest { password, ..Default::default() })
    }

    fn pkcs11_tool(&self, arguments: &str) -> anyhow::Result<String> {
        let ended = Command::new("pkcs11-tool")
            .args(["--module", SOFTHSM, "--token-label", "twinkeep", "--login", "--pin", "env:PIN"])
            .args(arguments.split(' '))
            .env("SOFTHSM2_CONF", self.cluster.path("hsm/b/softhsm2.conf"))
            .env("PIN", fs::read_to_string(self.cluster.path("hsm/password"))?)
            .output()?;
        ensure!(ended.status.success(), "{ended:?}");
        Ok(String::from_utf8(ended.stdout)?)
    }

    /// Inserts the shim in front of a zone's token, for agents that start from now on.
    fn shim(&self, zone: &str) -> anyhow::Result<Shim> {
        Ok(Shim::insert(&self.cluster.path(&format!("hsm/hsm-{zone}.toml")))?)
    }

    async fn encrypt(&self) -> anyhow::Result<v1::DecryptRequest> {
        let request = v1::EncryptRequest {
            key_id: self.key_id.clone(),
            plaintext: "text".into(),
            ..Default::default()
        };
        Ok(v1::DecryptRequest {
            ciphertext: self.app.encrypt(request).await?.ciphertext,
            ..Default::default()
        })
    }

    async fn decrypts(&self, request: v1::DecryptRequest) -> anyhow::Result<()> {
        ensure!(self.app.decrypt(request).await?.plaintext == "text");
        Ok(())
    }

    /// Returns the agents that serve the nodes of a zone.
    async fn agents(&self, zone: &str) -> anyhow::Result<Vec<Pid>> {
        let mut agents = Vec::new();
        for node in self.cluster.zone(zone) {
            let only = self.app.at(&node.client_address.to_string()).context("no such node")?;
            let request = v1::DescribeHsmRequest {
                instance_id: self.cluster.first_instance()?,
                ..Default::default()
            };
            let endpoints = only.describe_hsm(request).await?.endpoints;
            agents.extend(
                endpoints.iter().filter_map(|endpoint| Pid::from_raw(endpoint.agent_pid as i32)),
            );
        }
        Ok(agents)
    }

    async fn until_agents(&self, count: usize, but: &[Pid]) -> anyhow::Result<()> {
        until(async || {
            let agents = self.agents("a").await?;
            ensure!(
                agents.len() == count && !agents.iter().any(|agent| but.contains(agent)),
                "{agents:?} serve"
            );
            Ok(())
        })
        .await
    }

    async fn signal_agents(&self, zone: &str, signal: Signal) -> anyhow::Result<Vec<Pid>> {
        let agents = self.agents(zone).await?;
        agents.iter().try_for_each(|agent| kill_process(*agent, signal))?;
        Ok(agents)
    }

    /// Has eight callers encrypt and decrypt during a fault, and prints what they saw.
    async fn under_load(
        &self,
        what: &str,
        fault: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Seen> {
        let (seen, ended) = (Mutex::new(Seen::new()), std::sync::OnceLock::new());
        let caller = async |_| {
            while ended.get().is_none() {
                let result = async { self.decrypts(self.encrypt().await?).await }.await;
                let outcome = result.map_or_else(|error| error.to_string(), |()| OK.to_owned());
                *seen.lock().expect("no caller panics").entry(outcome).or_default() += 1;
                sleep(Duration::from_millis(5)).await;
            }
        };
        let breaking = async {
            sleep(Duration::from_millis(300)).await;
            let _ = ended.set(fault.await);
        };
        tokio::join!(join_all((0..8).map(caller)), breaking);
        let seen = seen.into_inner()?;
        println!("{what}: {seen:?}");
        ended.into_inner().context("the fault has not ended")?.context(what.to_owned())?;
        Ok(seen)
    }

    async fn without_failures(
        &self,
        what: &str,
        fault: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let seen = self.under_load(what, fault).await?;
        ensure!(seen.keys().eq([OK]), "{what}: {seen:?}");
        Ok(())
    }
}
