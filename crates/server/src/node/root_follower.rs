//! Keeps a data node's keys and auto-unseal files in step with root key rotations. See ADR 63.
//!
//! The switch itself happens while its log entry is applied (`NodeCustody::follow`). This task does
//! what may wait for a disk or a peer.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_api::Operations;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::root::{RootLabel, RootState, Staged};
use twinkeep_core::state::{Fault, Read};
use twinkeep_jobs::Schedule;
use twinkeep_keyring::Keyring;
use twinkeep_raft::Freshness;
use twinkeep_sysmem::Arena;

use super::assembly::Assembly;
use super::auto_unseal;
use super::unsealing::Unsealing;
use crate::ports::custody::Origin;

/// How often the state is compared with the custody.
const INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a failed request for the staged key doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(3);

/// Starts following, until `stop`. `operations` is set once the node serves callers.
pub(super) fn start(
    assembly: &Arc<Assembly>,
    unsealing: Unsealing,
    operations: Arc<OnceLock<Arc<Operations>>>,
    stop: &CancellationToken,
) {
    let (unsealing, stop) = (Arc::new(Mutex::new(unsealing)), stop.clone());
    assembly.spawn_job("root-key", Schedule::Periodic, move |assembly| {
        let (unsealing, operations) = (Arc::clone(&unsealing), Arc::clone(&operations));
        let both = async move {
            // Separately, so that an unreachable peer delays nothing else.
            tokio::join!(fetch_staged_keys(&assembly), follow(&assembly, &unsealing, &operations));
        };
        stop.clone().run_until_cancelled_owned(both).map(drop)
    });
}

async fn fetch_staged_keys(assembly: &Assembly) {
    let (mut pause, mut reported) = (INTERVAL, String::new());
    loop {
        sleep(pause).await;
        let Err(error) = Box::pin(fetch_staged_key(assembly)).await else {
            (pause, reported) = (INTERVAL, String::new());
            continue;
        };
        let error = format!("{error:#}");
        // The first attempt can come just before the node that staged the key holds it.
        if pause > INTERVAL && error != reported {
            tracing::warn!(error, "cannot get the staged root key; retrying");
            reported = error;
        }
        pause = RETRY_MAX.min(pause * 2);
    }
}

/// Gets the staged root key from a peer, if this node is to hold it and does not.
async fn fetch_staged_key(assembly: &Assembly) -> anyhow::Result<()> {
    if assembly.custody.is_sealed() || assembly.custody.staged().is_some() {
        return Ok(());
    }
    let Some(staged) = Staged::current(&assembly.state.latest())? else { return Ok(()) };
    if !staged.handout.order.members.iter().any(|member| member.node == assembly.me.node) {
        return Ok(());
    }
    let (root, peer) = auto_unseal::request_staged(assembly).await?;
    let next = Keyring::open_staged(&staged, root, Arena::new(Keyring::SLOTS)?)
        .with_context(|| format!("the key from node {peer} is not the staged one"))?;
    if assembly.unsealer.hold_staged(Arc::new(next), Origin::Fetched) {
        let label = RootLabel::of(&staged.handout.keys.command_key);
        tracing::info!(%label, %peer, "the node holds the staged root key");
    }
    Ok(())
}

async fn follow(
    assembly: &Assembly,
    unsealing: &Mutex<Unsealing>,
    operations: &OnceLock<Arc<Operations>>,
) {
    let mut reported = String::new();
    loop {
        sleep(INTERVAL).await;
        if assembly.custody.take_outdated() {
            if let Some(operations) = operations.get() {
                operations.forget_open_keys();
            }
            let needs = assembly.unsealer.status().needs;
            tracing::warn!(needs, "the node is sealed, because it missed a root key rotation");
            unsealing.lock().restart();
        }
        // Only the leader re-wraps the records, and it needs the keys for that.
        if assembly.custody.is_sealed() && is_rewrapping(assembly) {
            let why = "this node is sealed and cannot re-wrap the records";
            Box::pin(assembly.node().step_down_for_unsealed(why)).await;
        }
        if let Err(error) = tidy(assembly).map_err(|error| format!("{error:#}"))
            && error != reported
        {
            tracing::error!(error, "cannot follow the rotation of the root key; retrying");
            reported = error;
        }
    }
}

fn is_rewrapping(assembly: &Assembly) -> bool {
    RootState::current(&assembly.state.latest()).is_ok_and(|root| root.rewrap.is_some())
}

/// Enrolls for a new root key, and drops the keys and files that the state no longer needs.
fn tidy(assembly: &Assembly) -> anyhow::Result<()> {
    let Assembly { custody, unsealer, state, .. } = assembly;
    let Ok(keyring) = custody.keyring() else { return Ok(()) };
    unsealer.enroll_after_switch();
    // Both before the state: it is then at least as new as the held key, and as the lease.
    let (held, is_fresh) = (custody.staged_key(), assembly.node().freshness() == Freshness::Fresh);
    let (cluster, staged) = state.view(|state| {
        Ok::<_, Fault>((ClusterRecord::load(state, &())?, Staged::current(state)?))
    })?;
    let cluster = cluster.context("the cluster is not initialized")?;
    let staged = staged.map(|staged| staged.handout.keys.command_key);
    // The current key is about to be promoted, if a snapshot has just brought its switch.
    if let Some(held) = held
        && staged.as_ref() != Some(&held)
        && !cluster.command_keys.contains(&held)
    {
        custody.drop_staged(&held);
        tracing::info!(
            label = %RootLabel::of(&held),
            "dropped a root key that is no longer staged"
        );
    }
    // On stale state, the files may be for a switch that this node has yet to apply.
    if staged.is_none() && is_fresh {
        unsealer.delete_staged_files(cluster.epoch)?;
    }
    if keyring.has_older_epochs()
        && let Some(trimmed) = state.view(|state| without_retired(&keyring, state))?
    {
        custody.replace(&keyring, trimmed);
        tracing::info!("dropped the retired keys from memory");
    }
    Ok(())
}

/// Returns the keyring without its older epochs, once the state has retired them.
fn without_retired(keyring: &Keyring, state: &impl Read) -> anyhow::Result<Option<Keyring>> {
    let epoch = ClusterRecord::load(state, &())?.map(|cluster| cluster.epoch);
    if epoch != Some(keyring.epoch()) || RootState::current(state)?.rewrap.is_some() {
        return Ok(None);
    }
    Ok(Some(keyring.reopen(state, Arena::new(Keyring::SLOTS)?)?))
}
