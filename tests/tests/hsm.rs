//! Hardware instances on a real cluster and SoftHSM: what callers see when HSMs fail, and the life of a connection.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_hsm_shim::sys::{CKR_SESSION_CLOSED, CKR_SESSION_COUNT};
use twinkeep_hsm_shim::{SOFTHSM, Shim};
use twinkeep_tests::Cluster;

/// Longer than an endpoint's longest pause.
const WAIT_MAX: Duration = Duration::from_secs(45);
const RECONNECT: &str = "instance hsm reconnect hardware --as admin --password-file hsm/password";
const OK: &str = "answered";

/// How often callers saw what.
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

    fn typed(&self, line: &str) -> anyhow::Result<String> {
        self.cluster.twinkeep(&line.split(' ').collect::<Vec<_>>())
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

    /// Puts the shim before a zone's token, from the next agents on.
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

    async fn opens(&self, request: v1::DecryptRequest) -> anyhow::Result<()> {
        ensure!(self.app.decrypt(request).await?.plaintext == "text");
        Ok(())
    }

    /// Returns the agents that serve the nodes of a zone.
    async fn agents(&self, zone: &str) -> anyhow::Result<Vec<Pid>> {
        let mut agents = Vec::new();
        for node in self.cluster.zone(zone) {
            let only = self.app.at(&node.client_address.to_string()).context("no such node")?;
            let endpoints = only.describe_hsm(v1::DescribeHsmRequest::default()).await?.endpoints;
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
                let result = async { self.opens(self.encrypt().await?).await }.await;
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

    async fn unnoticed(
        &self,
        what: &str,
        fault: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let seen = self.under_load(what, fault).await?;
        ensure!(seen.keys().eq([OK]), "{what}: {seen:?}");
        Ok(())
    }
}

async fn until(holds: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        match holds().await {
            Err(_) if began.elapsed() < WAIT_MAX => sleep(Duration::from_millis(100)).await,
            result => return result,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trouble_with_one_zones_hsm_fails_no_call() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let shim = site.shim("a")?;
    for (what, signal) in [("agents killed", Signal::KILL), ("agents hang", Signal::STOP)] {
        site.unnoticed(what, async {
            site.until_agents(2, &site.signal_agents("a", signal).await?).await
        })
        .await?;
    }
    // A new connection begins with short pauses again.
    site.typed(RECONNECT)?;
    let (tokens, away) = (site.cluster.path("hsm/a/tokens"), site.cluster.path("hsm/a/away"));
    site.unnoticed("token removed", async {
        fs::rename(&tokens, &away)?;
        site.until_agents(0, &[]).await?;
        site.app.create_key(site.cluster.new_key()?).await?;
        fs::rename(&away, &tokens)?;
        site.until_agents(2, &[]).await
    })
    .await?;
    site.unnoticed("session table full", async {
        shim.set(&format!(
            "C_OpenSession 1+ fail {CKR_SESSION_COUNT}\nC_EncryptInit 1+ fail {CKR_SESSION_CLOSED}"
        ))?;
        site.until_agents(0, &[]).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_at_full_speed_opens_no_breaker_for_others() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (agents, hostile) = (site.agents("a").await?, site.cluster.client_in("app", "a")?);
    // With a good header, so that it gets as far as the token.
    let ciphertext = [&site.encrypt().await?.ciphertext[..], b"garbage"].concat().into();
    let garbage = v1::DecryptRequest { ciphertext, ..Default::default() };
    let ends = Instant::now() + Duration::from_secs(3);
    let sender = async |_| {
        let mut refused = 0;
        while Instant::now() < ends {
            refused += u64::from(
                hostile
                    .decrypt(garbage.clone())
                    .await
                    .is_err_and(|error| error.to_string().contains("does not open")),
            );
        }
        refused
    };
    site.unnoticed("beside garbage", async {
        let refused: u64 = join_all((0..64).map(sender)).await.iter().sum();
        println!("{refused} garbage ciphertexts were refused");
        ensure!(refused > 100);
        Ok(())
    })
    .await?;
    ensure!(site.agents("a").await? == agents, "an agent was replaced");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_pin_disconnects_and_is_tried_once_by_a_node_at_most() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (shims, before) = ([site.shim("a")?, site.shim("b")?], site.encrypt().await?);
    site.under_load("PIN changed", async {
        site.pkcs11_tool("--change-pin --new-pin another-one")?;
        // Sessions outlive a change of the PIN.
        site.signal_agents("a", Signal::KILL).await?;
        site.signal_agents("b", Signal::KILL).await?;
        until(async || {
            ensure!(
                site.app
                    .describe_hsm(Default::default())
                    .await?
                    .reason
                    .contains("CKR_PIN_INCORRECT")
            );
            Ok(())
        })
        .await?;
        sleep(Duration::from_secs(2)).await;
        Ok(())
    })
    .await?;
    let logins: u64 = shims.iter().map(Shim::logins).sum();
    println!("{logins} logins with the old PIN, by 4 nodes");
    ensure!((1..=4).contains(&logins));
    fs::write(site.cluster.path("hsm/password"), "another-one")?;
    site.typed(RECONNECT)?;
    site.opens(before).await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_outlive_disconnect_restart_and_a_wrong_credential() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let before = site.encrypt().await?;
    let pair = v1::CreateKeyRequest { spec: v1::KeySpec::EcP256.into(), ..Default::default() };
    let key_id = site.app.create_key(pair).await?.key.context("no key")?.key_id;
    let sign = v1::SignRequest { key_id, message: "text".into(), ..Default::default() };
    ensure!(
        site.typed("instance hsm disconnect hardware --yes --as admin")?.contains("everywhere")
    );
    ensure!(
        site.opens(before.clone())
            .await
            .is_err_and(|error| error.to_string().contains("DISCONNECTED"))
    );
    site.cluster.kill(site.cluster.nodes())?;
    site.cluster.start_all()?;

    let shims = [site.shim("a")?, site.shim("b")?];
    let Err(refused) = site.typed(&RECONNECT.replace("hsm/password", "cluster-id")) else {
        bail!("a wrong password was taken")
    };
    println!("{refused}");
    ensure!(refused.to_string().contains("CKR_PIN_INCORRECT"));
    ensure!(shims.iter().map(Shim::logins).sum::<u64>() == 1);
    site.cluster.until_caught_up().await?;
    println!("{}", site.typed(RECONNECT)?);
    site.app.sign(sign).await?;
    site.opens(before).await?;

    let listed = site.pkcs11_tool("--list-objects")?;
    let keys =
        listed.matches("Secret Key Object").count() + listed.matches("Private Key Object").count();
    ensure!(keys >= 3 && listed.contains(&site.key_id), "{listed}");
    ensure!(
        listed.matches("sensitive, always sensitive, never extractable, local").count() == keys,
        "{listed}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn worn_key_is_rotated_and_only_orphans_are_destroyed() -> anyhow::Result<()> {
    let site = Site::start().await?;
    site.typed(&format!("{RECONNECT} --rotate-after 1000"))?;
    let before = site.encrypt().await?;
    let describe = v1::DescribeKeyRequest { key_id: site.key_id.clone(), ..Default::default() };
    site.unnoticed(
        "rotation",
        until(async || {
            ensure!(site.app.describe_key(describe.clone()).await?.versions.len() > 1);
            Ok(())
        }),
    )
    .await?;

    let (orphan, instance) =
        ("11111111-1111-4111-8111-111111111111", site.cluster.first_instance()?);
    site.pkcs11_tool(&format!(
        "--keygen --key-type AES:32 --id {} --label twinkeep/{instance}/{}",
        orphan.replace('-', ""),
        site.key_id
    ))?;
    let first = &site.app.describe_key(describe).await?.versions[0].version_id;
    let listed = site.typed("instance hsm orphans hardware")?;
    ensure!(listed.contains(orphan) && !listed.contains(first), "{listed}");
    let destroy =
        |object: &str| site.typed(&format!("instance hsm destroy-orphan hardware {object} --yes"));
    ensure!(destroy(first).is_err_and(|error| error.to_string().contains("does not exist")));
    destroy(orphan)?;
    ensure!(!site.typed("instance hsm orphans hardware")?.contains(orphan));
    site.opens(before).await
}

#[tokio::test(flavor = "multi_thread")]
async fn hsm_unseals_a_node_that_has_no_passphrase() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (node, before) = (site.cluster.node("b2")?, site.encrypt().await?);
    site.typed("cluster hsm-seal add")?;
    site.cluster.kill([node])?;
    let path = site.cluster.path("b2/twinkeepd.toml");
    let config = fs::read_to_string(&path)?;
    fs::write(&path, config.split_once("[unseal]").context("no passphrase")?.0)?;
    let (_process, only) = (site.cluster.spawn(node)?, site.cluster.client_at("app", node)?);
    until(async || Ok(only.decrypt(before.clone()).await.map(drop)?)).await
}
