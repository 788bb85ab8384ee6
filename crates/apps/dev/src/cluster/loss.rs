//! Fails and restores a zone of a development cluster, and finds or moves the leader.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rustix::process::Signal;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};

use super::{process, up};
use crate::layout::{DevNode, Layout};

/// How a zone is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LossMode {
    /// Kill the zone's processes (SIGKILL); connections break immediately.
    Kill,
    /// Pause the zone's processes (SIGSTOP); connections stay open but unresponsive.
    Silent,
}

/// A zone that is lost until it is restored. Dropped, it is restored too.
#[derive(Debug)]
pub(crate) struct LostZone<'l> {
    layout: &'l Layout,
    zone: String,
    how: LossMode,
    moments: (Instant, Instant),
    is_restored: bool,
}

impl<'l> LostZone<'l> {
    /// Fails a zone.
    pub(crate) fn inject(layout: &'l Layout, zone: &str, how: LossMode) -> anyhow::Result<Self> {
        let nodes = layout.zone(zone)?;
        let initialized = Instant::now();
        // Should a signal fail, those that came through are taken back by the drop.
        let mut lost = Self {
            layout,
            zone: zone.to_owned(),
            how,
            moments: (initialized, initialized),
            is_restored: false,
        };
        let signal = match how {
            LossMode::Kill => Signal::KILL,
            LossMode::Silent => Signal::STOP,
        };
        for node in nodes {
            process::signal_only(layout, node, signal)?;
        }
        lost.moments.1 = Instant::now();
        Ok(lost)
    }

    /// Returns when the loss started and when it took effect.
    pub(crate) fn moments(&self) -> (Instant, Instant) {
        self.moments
    }

    /// Lets the zone's processes run again; they serve a little later. Returns when that was done.
    pub(crate) fn restore(mut self) -> anyhow::Result<Instant> {
        self.is_restored = true;
        self.restart_nodes()?;
        Ok(Instant::now())
    }

    /// Brings back all that can be, and returns the first error.
    fn restart_nodes(&self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for node in self.layout.zone(&self.zone)? {
            let killed = match self.how {
                LossMode::Kill => process::stop(self.layout, node, Signal::KILL),
                LossMode::Silent => Ok(()),
            };
            // This also resumes a paused node.
            let started = killed.and_then(|()| process::start(self.layout, node));
            let started = started.with_context(|| format!("node {} failed to start", node.name));
            outcome = outcome.and(started);
        }
        outcome
    }
}

impl Drop for LostZone<'_> {
    fn drop(&mut self) {
        if self.is_restored {
            return;
        }
        if let Err(error) = self.restart_nodes() {
            eprintln!("twinkeep: cannot restore zone {}: {error:#}", self.zone);
        }
    }
}

/// How long [`end_backoff`] retries, and the pause between its attempts.
const UNDRAIN_MAX: Duration = Duration::from_secs(30);
const UNDRAIN_PAUSE: Duration = Duration::from_millis(100);

/// Ends the waits that repeated faults cause: a zone's before it returns to sync mode, and a
/// resigned node's before it can lead again. Call this after lifting a fault.
///
/// Undraining any zone ends those waits. If a zone is really drained, nothing is changed.
pub async fn end_backoff(admin: &Client) -> anyhow::Result<()> {
    let undrain = async || {
        let status = admin.get_status(v1::GetStatusRequest::default()).await?;
        if status.leadership.is_none_or(|leadership| leadership.drained_zone.is_empty()) {
            let request = v1::UndrainZoneRequest { zone: "a".to_owned(), ..Default::default() };
            admin.undrain_zone(request).await?;
        }
        Ok::<_, twinkeep_client::Error>(())
    };
    let began = Instant::now();
    loop {
        match undrain().await {
            // The client does not retry this call, and a node may still follow the old leader.
            Err(_) if began.elapsed() < UNDRAIN_MAX => sleep(UNDRAIN_PAUSE).await,
            result => return result.context("cannot undrain a zone after the fault"),
        }
    }
}

/// Returns the node that leads.
pub(crate) async fn leader(layout: &Layout) -> anyhow::Result<&DevNode> {
    let admin = up::client(layout, up::ADMIN)?;
    let id = admin.get_status(v1::GetStatusRequest::default()).await?.leader_node_id;
    let members = admin.list_members(v1::ListMembersRequest::default()).await?.members;
    let member = members.into_iter().find(|member| member.node_id == id);
    let address = member.and_then(|member| member.placement).map(|place| place.peer_address);
    let leader = layout.nodes().iter().find(|node| Some(node.peer_address.to_string()) == address);
    leader.context("the cluster has no leader")
}

/// Restarts of leaders, until one in the wanted zone leads.
const LEADER_RESTARTS_MAX: usize = 5;

/// Moves leadership into a zone, so that losing the zone also loses the leader.
///
/// A node that stops hands over to another zone.
pub(crate) async fn move_leadership_to(layout: &Layout, zone: &str) -> anyhow::Result<()> {
    for _ in 0..LEADER_RESTARTS_MAX {
        let leader = leader(layout).await?;
        if leader.zone == zone {
            eprintln!("node {} in zone {zone} leads", leader.name);
            return Ok(());
        }
        eprintln!("node {} leads; restarting it to move leadership", leader.name);
        process::stop(layout, leader, Signal::TERM)?;
        process::start(layout, leader)?;
        up::wait_until_all_serve(layout).await?;
    }
    bail!("leadership did not move to zone {zone}");
}
