//! Proposes a new replication mode when a zone falls silent or behind, or returns.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use twinkeep_core::id::Revision;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::replication::Mode;
use twinkeep_state::command::{Batch, Command, Proposal};

use super::Shared;
use super::leader::Leader;
use crate::metrics;
use crate::replication::Applied;
use crate::signing::sign_batch;
use crate::zones::{Change, ModeMonitor, POLL_INTERVAL, Probation};

/// Pause after a failed internal proposal.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Pause after a proposal that this node could not sign.
const SEALED_PAUSE: Duration = Duration::from_millis(200);

/// The history of zone failures. An operator's leadership command or a data voter's restart clears
/// it.
pub(super) type ZoneProbation = Probation<(Option<Revision>, u64)>;

impl Shared {
    pub(super) async fn manage_replication_mode(&self, leader: &Leader) -> Infallible {
        let mut monitor = ModeMonitor::default();
        loop {
            self.hold_own_lease();
            let applied = self.replication.applied().borrow().clone();
            let view = self.view(leader).filter(|_| applied.is_initialized);
            let probation = self.zone_probation(&applied);
            let change = view
                .and_then(|view| monitor.poll(&view, &applied.mode, &probation, Instant::now()));
            if let Some(Change { to, why }) = change {
                let (from, expected) = (applied.mode, applied.revision);
                let command = Command::SetReplicationMode { to: to.clone(), expected };
                if self.propose_internal(command).await {
                    metrics::mode_changed(&to);
                    tracing::warn!(%from, mode = %to, why, "the replication mode has changed");
                }
                monitor.reset_poll_time();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Signs an internal command. Returns `None` if this node is sealed.
    pub(super) fn sign_internal(&self, command: Command) -> Option<Bytes> {
        let proposal = Proposal::new(None, command);
        let not_after_ms = Batch::expiry(self.clock.unix_ms(), self.replicated_ms());
        let batch = Batch { not_after_ms, commands: vec![proposal] };
        Some(sign_batch(self.me, &*self.signer, &batch)?.to_bytes().into())
    }

    /// Proposes an internal command, and returns whether it was applied. Pauses briefly after a
    /// failure, so that the caller can retry at once. It has no time limit: none would suit every
    /// disk, and a repeat could not overtake this entry.
    pub(super) async fn propose_internal(&self, command: Command) -> bool {
        let Some(batch) = self.sign_internal(command) else {
            // This node is sealed, and transfers leadership as soon as it can.
            sleep(SEALED_PAUSE).await;
            return false;
        };
        match self.write(batch).await {
            Ok(done) if matches!(done.response[..], [Outcome::Applied(_)]) => return true,
            Ok(done) => tracing::debug!(outcomes = ?done.response, "outdated internal proposal"),
            Err(error) => tracing::debug!(%error, "the internal proposal failed"),
        }
        sleep(RETRY_PAUSE).await;
        false
    }

    /// Adds the applied mode to the history of zone failures, and returns that history. Every data
    /// node calls this regularly, so that the history survives an election.
    pub(super) fn zone_probation(&self, applied: &Applied) -> ZoneProbation {
        let (roster, records) = (&self.roster, self.roster.records());
        let voters =
            records.keys().filter(|node| roster.is_data(**node) && roster.is_voter(**node));
        let starts = voters.map(|node| self.boot.ledger.newest(*node)).fold(0, u64::wrapping_add);
        let mut probation = self.zone_failures.lock();
        probation.pardon_on_change((applied.leadership_revision, starts));
        match applied.mode {
            Mode::Degraded { .. } => probation.failed(Instant::now()),
            Mode::Recovering { .. } => probation.returned(false, Instant::now()),
            Mode::Sync => probation.returned(true, Instant::now()),
        }
        *probation
    }
}
