//! Checks that writes resume during a partial failure: one that heartbeats do not reveal.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join_all;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};

use super::Runner;
use crate::load::with_all_nodes;
use crate::plan::{Node, Place, Zone};
use crate::router::{Effect, Link};
use crate::testbed::{FaultSpec, caller, main_instance, until};

/// Time for both writes. A leader takes 5 s to resign; then come an election, the 2 s before a
/// voter is left out, and a freshness lease. Containers share their cores with the load.
const WRITES_MAX: Duration = Duration::from_secs(25);
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The size of a write that needs several full packets.
const LARGE_BYTES: usize = 4096;
/// A VPN's MTU. Peer connections stay below it, with segments of at most 1,200 bytes.
const VPN_MTU: u16 = 1420;
/// MTUs that pass heartbeats, but not a full segment of a peer connection.
const SMALL_MTUS: [u16; 3] = [576, 1000, 1200];

impl Runner<'_> {
    /// Waits until the cluster is healthy, and returns its leader.
    pub(crate) fn settled_leader(&self) -> anyhow::Result<Node> {
        self.until_all_advance()?;
        until(ATTEMPT_MAX, || self.leader().context("no data node leads"))
    }

    /// Injects faults, and asserts that an application in each zone can create a key with a large
    /// description and disable it. The faults stay in force.
    pub(crate) fn check_writes_survive(
        &mut self,
        faults: impl IntoIterator<Item = FaultSpec>,
    ) -> anyhow::Result<()> {
        self.hold(faults)?;
        let (plan, began) = (self.plan(), Instant::now());
        let results = self.block_on(join_all(Zone::DATA.map(async |zone| {
            let builder = with_all_nodes(caller("app"), plan).zone(zone.to_string());
            let client = builder.control_deadline(ATTEMPT_MAX).build()?;
            create_and_disable(&client, began).await.with_context(|| format!("from zone {zone}"))
        })));
        for result in results {
            self.promise("writes resume during a partial failure", result);
        }
        Ok(())
    }

    /// Starts the scenario, and checks writes during two MTU black holes: one that small segments
    /// avoid, and one that they do not.
    pub(crate) fn check_writes_survive_black_hole(
        &mut self,
        what: &str,
        from: Place,
        to: &[Place],
    ) -> anyhow::Result<()> {
        let black_hole =
            |mtu| [FaultSpec::Link(Link::between(from, to.to_vec(), Effect::DropOver(mtu)))];
        let small_mtu = self.one_of(&SMALL_MTUS);
        self.begin(format!("{what} drops over {VPN_MTU}, then {small_mtu} bytes"));
        self.check_writes_survive(black_hole(VPN_MTU))?;
        self.check_writes_survive(black_hole(small_mtu))?;
        self.release()?;
        ensure!(self.packets() > 0, "the black hole dropped no packet");
        Ok(())
    }
}

async fn create_and_disable(client: &Client, began: Instant) -> anyhow::Result<()> {
    let create = v1::CreateKeyRequest {
        instance_id: main_instance(),
        spec: v1::KeySpec::Aes256.into(),
        description: "x".repeat(LARGE_BYTES),
        ..Default::default()
    };
    let created = retry(began, || client.create_key(create.clone())).await.context("CreateKey")?;
    let key_id = created.key.context("the response has no key")?.key_id;
    let disable = v1::DisableKeyRequest { key_id, ..Default::default() };
    retry(began, || client.disable_key(disable.clone())).await.map(drop).context("DisableKey")
}

/// Repeats a call until it succeeds. Returns its last error after [`WRITES_MAX`].
async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    began: Instant,
    call: impl Fn() -> F,
) -> Result<T, E> {
    loop {
        match call().await {
            Err(_) if began.elapsed() < WRITES_MAX => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}
