//! A zone loses its HSM, and then its power, while an application in that zone creates and uses
//! keys of a hardware instance.
//!
//! Guarantee: no crypto call fails, and afterwards every node decrypts a ciphertext of each
//! acknowledged key.

use std::time::Duration;

use anyhow::{Context, ensure};
use twinkeep_client::{Client, v1};

use crate::load::{pinned, with_all_nodes};
use crate::machine::MachineFault;
use crate::plan::{Node, Place};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::{FaultSpec, caller, until};
use crate::wire::shell;

/// Creates the token and the instance on first use, and prints the instance's id. All containers
/// share the volume.
const PREPARE: &str = include_str!("lost_hsm.sh");
const PLAINTEXT: &str = "kept in hardware";
/// Uses of each new key, and the pause between them.
const USES: usize = 20;
const PAUSE: Duration = Duration::from_millis(10);
/// Longer than a node's restart plus an endpoint's longest backoff.
const BACK_MAX: Duration = Duration::from_secs(45);

struct Application {
    client: Client,
    instance_id: String,
    /// One ciphertext per key.
    ciphertexts: Vec<v1::DecryptRequest>,
}

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    let builder = with_all_nodes(caller("app"), runner.plan()).zone(zone.to_string());
    let client = runner.block_on(async { builder.build() })?;
    let mut app = Application {
        client,
        instance_id: shell(PREPARE)?.trim().to_owned(),
        ciphertexts: Vec::new(),
    };
    runner.block_on(app.work())?;
    until(BACK_MAX, || runner.block_on(app.check_everywhere(runner)))?;

    runner.begin(format!("{zone} without HSM, then without power"));
    shell(&format!("rm hsm/tokens-{zone}"))?;
    let mut served = runner.block_on(app.work());
    let is_lost = runner.block_on(app.check_everywhere(runner)).is_err();
    runner.hold([FaultSpec::Link(Link::between(Place::Zone(zone), zone.world(), Effect::Drop))])?;
    runner.hold(zone.nodes().map(|node| FaultSpec::Machine(node, MachineFault::PowerCut)))?;
    loop {
        served = served.and(runner.block_on(app.work()));
        if runner.is_over() {
            break;
        }
    }
    shell(&format!("ln -s store hsm/tokens-{zone}"))?;
    runner.release()?;
    ensure!(is_lost, "the zone's nodes kept running without their HSM");
    runner.promise("no call with a hardware key fails", served);
    let kept = until(BACK_MAX, || runner.block_on(app.check_everywhere(runner)));
    runner.promise("every hardware key works on every node again", kept);
    Ok(())
}

impl Application {
    /// Uses the newest key for a while, and creates another.
    async fn work(&mut self) -> anyhow::Result<()> {
        for request in self.ciphertexts.last().into_iter().cycle().take(USES) {
            decrypts(&self.client, request).await?;
            tokio::time::sleep(PAUSE).await;
        }
        let (instance_id, spec) = (self.instance_id.clone(), v1::KeySpec::Aes256.into());
        let made = self
            .client
            .create_key(v1::CreateKeyRequest { instance_id, spec, ..Default::default() })
            .await?;
        let key_id = made.key.context("the response has no key")?.key_id;
        let request =
            v1::EncryptRequest { key_id, plaintext: PLAINTEXT.into(), ..Default::default() };
        let ciphertext = self.client.encrypt(request).await?.ciphertext;
        self.ciphertexts.push(v1::DecryptRequest {
            ciphertext,
            min_state_index: made.state_index,
            ..Default::default()
        });
        Ok(())
    }

    async fn check_everywhere(&self, runner: &Runner<'_>) -> anyhow::Result<()> {
        for node in Node::DATA {
            let client = pinned(caller("app"), runner.plan(), node)?;
            for request in &self.ciphertexts {
                decrypts(&client, request).await.with_context(|| format!("at {node}"))?;
            }
        }
        Ok(())
    }
}

async fn decrypts(client: &Client, request: &v1::DecryptRequest) -> anyhow::Result<()> {
    ensure!(
        client.decrypt(request.clone()).await?.plaintext == PLAINTEXT,
        "Decrypt returned the wrong plaintext"
    );
    Ok(())
}
