//! One run in which a key is disabled while a zone is cut off, whose nodes go on and serve those
//! who stand beside them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use twinkeep_client::{Client, v1};
use twinkeep_tests::create_fail_closed;

use super::deployment::{Deployment, LossMode, other_than};
use super::load::encrypt;
use super::load::ms;
use super::records::DisableRun;

/// How long the key is used before the zone is cut off.
const WARM_UP: Duration = Duration::from_millis(300);
/// Longest wait for the answer: an election, and a freshness lease of 5 s.
const DISABLE_MAX: Duration = Duration::from_secs(30);
/// How long the key is asked for after the answer while the zone is cut off still, and after it is
/// back.
const OBSERVE_FOR: Duration = Duration::from_millis(300);
/// Callers at each node of the zone that is cut off.
const CALLERS: usize = 4;
/// Time of one call.
const DEADLINE: Duration = Duration::from_secs(1);
/// Pause between two calls of a caller.
const PAUSE: Duration = Duration::from_millis(1);

/// Disables a key behind a zone's back.
pub(crate) async fn run(deployment: &Deployment<'_>, number: u32) -> anyhow::Result<DisableRun> {
    let leader = deployment.until_healthy().await?;
    let cut_off = match number % 2 {
        1 => leader.zone.clone(),
        _ => other_than(&leader.zone).to_owned(),
    };
    let admin = deployment.client_in(other_than(&cut_off))?.with_deadline(DISABLE_MAX);
    let key_id = create_fail_closed(&admin, deployment.new_key()?).await?;
    let zone_callers = ZoneCallers::start(deployment, &cut_off, &key_id, admin.state_index())?;
    sleep(WARM_UP).await;
    let injected = deployment.lose(&cut_off, LossMode::Silent)?;
    // In every second pair of runs one of its nodes is stopped in the middle of calls, and goes on
    // after the answer.
    let stopped =
        deployment.nodes().iter().find(|node| node.zone == cut_off).filter(|_| number % 4 > 1);
    if let Some(node) = stopped {
        deployment.signal(node, Signal::STOP)?;
    }
    let request = v1::DisableKeyRequest { key_id, ..Default::default() };
    let response = admin.disable_key(request).await;
    let record_response = Instant::now();
    if let Some(node) = stopped {
        deployment.signal(node, Signal::CONT)?;
    }
    sleep(OBSERVE_FOR).await;
    let dropped_packets = deployment.restore(&cut_off, LossMode::Silent)?;
    sleep(OBSERVE_FOR).await;
    let uses = zone_callers.stop().await?;
    let response = response.context("the key was not disabled")?;
    ensure!(response.effective_everywhere, "not everywhere: {:?}", response.pending_in);
    ensure!(dropped_packets > 0, "the filters have dropped nothing");
    deployment.until_recovered().await?;
    let after = || uses.iter().filter(|used| used.sent >= record_response);
    let is_result = |used: &&Use| used.refused.is_none();
    let while_cut_off =
        uses.iter().filter(|used| used.sent >= injected.ended && used.sent < record_response);
    let summary_line =
        |used: &Use| format!("sent {:.1} ms after the answer", ms(used.sent - record_response));
    Ok(DisableRun {
        leader: leader.name,
        cut_off,
        stopped: stopped.map(|node| node.name.clone()),
        answered_ms: ms(record_response - injected.began),
        used_while_cut_off: while_cut_off.filter(is_result).count(),
        used_after: after().filter(is_result).map(summary_line).collect(),
        refused_after: after().filter(|used| used.is_expected_refusal()).count(),
        dropped_packets,
    })
}

/// One use of the key at a node of the zone.
struct Use {
    sent: Instant,
    refused: Option<String>,
}

impl Use {
    /// Tells whether the node has refused it for what this is about, and not for being busy or
    /// silent.
    fn is_expected_refusal(&self) -> bool {
        let parts = ["is DISABLED", "has not heard from a leader"];
        self.refused.as_ref().is_some_and(|text| parts.iter().any(|part| text.contains(part)))
    }
}

/// Callers in the network of a zone: what cuts the zone off does not come between them and its
/// nodes.
struct ZoneCallers {
    runtime: Option<Runtime>,
    callers: Vec<JoinHandle<Vec<Use>>>,
    stop: Arc<AtomicBool>,
}

impl ZoneCallers {
    fn start(
        deployment: &Deployment<'_>,
        zone: &str,
        key_id: &str,
        state_index: u64,
    ) -> anyhow::Result<Self> {
        let runtime = deployment.runtime_in(zone)?;
        let handle = runtime.handle().clone();
        // From here on it ends as `drop` has it, whatever fails.
        let mut all = Self { runtime: Some(runtime), callers: Vec::new(), stop: Arc::default() };
        for node in deployment.nodes().iter().filter(|node| node.zone == zone) {
            // What a client opens, it opens from the threads of the runtime that it is built in.
            let client = {
                let _within = handle.enter();
                deployment.client_at(node)?
            };
            client.require_state_index(state_index);
            for _ in 0..CALLERS {
                let (client, stop) = (client.with_deadline(DEADLINE), Arc::clone(&all.stop));
                all.callers.push(handle.spawn(use_key(client, key_id.to_owned(), stop)));
            }
        }
        Ok(all)
    }

    async fn stop(mut self) -> anyhow::Result<Vec<Use>> {
        self.stop.store(true, Ordering::Relaxed);
        let mut uses = Vec::new();
        for caller in std::mem::take(&mut self.callers) {
            uses.extend(caller.await.context("a caller has ended by itself")?);
        }
        Ok(uses)
    }
}

impl Drop for ZoneCallers {
    fn drop(&mut self) {
        // A runtime that is dropped by a task of another one would wait there for its threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn use_key(client: Client, key_id: String, stop: Arc<AtomicBool>) -> Vec<Use> {
    let mut uses = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let refused = encrypt(&client, &key_id).await.err().map(|error| format!("{error:#}"));
        uses.push(Use { sent, refused });
        sleep(PAUSE).await;
    }
    uses
}
