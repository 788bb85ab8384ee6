//! After a switch of the root key, re-wraps every record under the new keys and retires the old
//! ones.
//!
//! `apply` accepts no record under an earlier epoch, so the set of outdated records only shrinks,
//! and one scan that finds none permits retirement. Every command is bound to the epoch in which
//! its attempt began, so that another switch voids that scan.

use metrics::{counter, gauge};
use tokio::time::{Instant, sleep};
use twinkeep_api::maintenance::{random_id, rotate_exposed_secret_keys};
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::id::{Epoch, RequestId};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::root::{Cursor, Progress, RootChange, RootState, Staged, Wrapped};
use twinkeep_pipeline::error::{CallError, ControlError, CustodyError};
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::metrics::{
    REWRAP_PENDING_RECORDS, ROOT_CEREMONY_STAGED, SCHEDULED_TASKS_TOTAL,
};
use twinkeep_pipeline::{Actor, deadline};
use twinkeep_state::command::Proposal;

use super::{INTERVAL, PAGE, RETRY_AFTER, Scheduler};

/// Most records of one command.
const RECORDS_MAX: usize = 128;
/// Most bytes of their ciphertexts.
const BYTES_MAX: usize = 256 << 10;
/// Most failed records that one pass logs.
const LOGGED_MAX: u64 = 10;

/// What one pass over the records has left to do.
struct Pass {
    epoch: Epoch,
    left: u64,
    failed: u64,
}

impl Scheduler {
    /// On every node: shows the ceremony and the re-wrap as metrics.
    pub(crate) async fn report_root(&self) {
        let (left, staged) = (gauge!(REWRAP_PENDING_RECORDS), gauge!(ROOT_CEREMONY_STAGED));
        loop {
            let rewrap = self.load::<RootState>().and_then(|root| root.rewrap);
            left.set(rewrap.and_then(|rewrap| rewrap.left).unwrap_or(0) as f64);
            let is_staged = matches!(Staged::current(&*self.ports.control.view()), Ok(Some(_)));
            staged.set(u8::from(is_staged));
            sleep(INTERVAL).await;
        }
    }

    pub(crate) async fn rewrap_records(&self) {
        let count =
            |outcome| counter!(SCHEDULED_TASKS_TOTAL, "task" => "rewrap", "outcome" => outcome);
        let (done, failed) = (count("done"), count("failed"));
        loop {
            sleep(INTERVAL).await;
            let Some((epoch, progress)) = self.due_rewrap() else { continue };
            match self.rewrap_and_retire(epoch, progress).await {
                Ok(0) => {
                    done.increment(1);
                    continue;
                }
                Ok(records) => tracing::error!(
                    records,
                    "some records cannot be re-wrapped, so the old keys are kept; the re-wrap \
                     will be retried"
                ),
                // The leader, the epoch or the seal state changed meanwhile.
                Err(
                    error @ (CallError::Control(_)
                    | CallError::ConcurrentChange
                    | CallError::Custody(CustodyError::Sealed)),
                ) => {
                    tracing::info!(%error, "the re-wrap was interrupted and will be resumed");
                    continue;
                }
                Err(error) => tracing::warn!(%error, "the re-wrap failed and will be retried"),
            }
            failed.increment(1);
            sleep(RETRY_AFTER).await;
        }
    }

    fn due_rewrap(&self) -> Option<(Epoch, Progress)> {
        let view = self.ports.control.view();
        let progress = RootState::current(&*view).ok()?.rewrap.filter(|_| self.is_leader())?;
        Some((ClusterRecord::load(&*view, &()).ok()??.epoch, progress))
    }

    /// Returns the number of records that prevent retirement.
    async fn rewrap_and_retire(&self, epoch: Epoch, progress: Progress) -> Result<u64, CallError> {
        let mut left = self.count_outdated(epoch).await?;
        if left > 0 {
            if progress.left != Some(left) {
                self.propose_root(epoch, RootChange::Rewrap { records: Vec::new(), left }).await?;
            }
            self.run_pass(Pass { epoch, left, failed: 0 }).await?;
            left = self.count_outdated(epoch).await?;
        }
        if left == 0 {
            Box::pin(rotate_exposed_secret_keys(&self.ports, &self.caches.records)).await?;
            self.retire(epoch).await?;
        }
        Ok(left)
    }

    async fn count_outdated(&self, epoch: Epoch) -> Result<u64, CallError> {
        let (mut count, mut cursor) = (0, Some(Cursor::default()));
        while let Some(from) = cursor {
            let (outdated, next) =
                Wrapped::outdated(&*self.ports.control.view(), epoch, &from, PAGE)?;
            (count, cursor) = (count + outdated.len() as u64, next);
            tokio::task::yield_now().await;
        }
        Ok(count)
    }

    async fn run_pass(&self, mut pass: Pass) -> Result<(), CallError> {
        let mut cursor = Some(Cursor::default());
        while let Some(from) = cursor {
            if !self.is_leader() {
                return Err(ControlError::NoLeader.into());
            }
            let began = Instant::now();
            let (mut records, next) = self.rewrap_page(&mut pass, &from)?;
            let busy = began.elapsed();
            cursor = next;
            while !records.is_empty() {
                let rest = records.split_off(first_command_len(&records));
                pass.left = pass.left.saturating_sub(records.len() as u64);
                self.propose_root(pass.epoch, RootChange::Rewrap { records, left: pass.left })
                    .await?;
                records = rest;
            }
            // Leaves at least half of this thread to calls.
            sleep(busy).await;
        }
        Ok(())
    }

    /// Re-wraps the outdated records among the next rows. One that fails is logged and skipped.
    fn rewrap_page(
        &self,
        pass: &mut Pass,
        from: &Cursor,
    ) -> Result<(Vec<Wrapped>, Option<Cursor>), CallError> {
        let view = self.ports.control.view();
        let (outdated, next) = Wrapped::outdated(&*view, pass.epoch, from, RECORDS_MAX)?;
        let mut records = Vec::with_capacity(outdated.len());
        for row in outdated {
            match self.ports.custody.rewrap(&*view, row.sealed()) {
                Ok(sealed) => records.push(row.with(sealed)),
                Err(CustodyError::Sealed) => return Err(CustodyError::Sealed.into()),
                Err(error) => {
                    pass.failed += 1;
                    if pass.failed <= LOGGED_MAX {
                        let record = row.sealed();
                        let key: String =
                            record.record_key.iter().map(|byte| format!("{byte:02x}")).collect();
                        tracing::warn!(
                            kind = ?record.kind,
                            instance = %record.instance,
                            key,
                            %error,
                            "cannot re-wrap a record"
                        );
                    }
                }
            }
        }
        Ok((records, next))
    }

    async fn retire(&self, epoch: Epoch) -> Result<(), CallError> {
        let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
        // First, because this node may fail before it learns the outcome.
        actor.record_retirement(&self.ports, epoch, ATTEMPTED).await?;
        self.propose_root(epoch, RootChange::Retire).await?;
        tracing::info!(
            %epoch,
            "all records are re-wrapped, and the keys of earlier epochs are retired"
        );
        actor.record_retirement(&self.ports, epoch, "OK").await
    }

    /// Commits a change in an epoch, and waits until this node has applied it.
    async fn propose_root(&self, epoch: Epoch, change: RootChange) -> Result<(), CallError> {
        let (control, deadline) = (&self.ports.control, deadline::after(DEADLINE_DEFAULT));
        let proposal = Proposal::new(None, change.into());
        let committed = control.propose_in(epoch, proposal, deadline).await?;
        control.wait_applied(committed.reached.index, deadline).await?;
        match committed.outcome {
            Outcome::Applied(_) => Ok(()),
            Outcome::Refused(refusal) => Err(refusal.into()),
        }
    }
}

/// Returns how many of the records fit into one command; at least one.
fn first_command_len(records: &[Wrapped]) -> usize {
    let mut bytes = 0;
    let fits = |record: &&Wrapped| {
        bytes += record.sealed().blob.as_bytes().len();
        bytes <= BYTES_MAX
    };
    records.iter().take_while(fits).count().max(1)
}
