//! The proposal queue: concurrent control writes of one node share signatures, entries and syncs.
//!
//! Commands wait while a batch is in flight and go out together in the next one, as many as fit.
//! There is no timer: an idle queue proposes a single command at once. Signing needs an unsealed
//! data node; a sealed one refuses before anything is proposed.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument as _, Span};
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::id::Epoch;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::replication::Durability;
use twinkeep_state::command::{Batch, Proposal};

use crate::metrics::ProposalMeter;
use crate::node::{Node, ProposeError, Proposed};
use crate::signing::{CommandSigner, sign_batch};
use crate::trace;
use crate::transport::NodeIdentity;

/// Commands that may wait; further callers wait for room until their deadline.
pub const WAITING_MAX: usize = 4_096;
/// Batches in flight at one time: one is being written while the next is being sent.
const IN_FLIGHT_MAX: usize = 2;
/// Bytes of commands in one batch: the batch limit less room for framing.
const COMMAND_BYTES_MAX: usize = Batch::BYTES_MAX - 4_096;

/// Takes signed batches to the leader.
///
/// An implementation proposes a batch at most once, or knows that it was not proposed.
pub trait Proposer: Send + Sync + 'static {
    /// Proposes a signed batch and returns its outcomes.
    fn propose(
        &self,
        batch: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Proposed, ProposeError>> + Send;

    /// Returns the replicated clock, as far as this node has applied it.
    fn replicated_ms(&self) -> UnixMs;
}

impl Proposer for Node {
    async fn propose(&self, batch: Bytes, deadline: Instant) -> Result<Proposed, ProposeError> {
        Node::propose(self, batch, deadline).await
    }

    fn replicated_ms(&self) -> UnixMs {
        Node::replicated_ms(self)
    }
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandResult {
    /// A node that has applied this entry shows what the command changed.
    pub index: u64,
    /// The command's outcome.
    pub outcome: Outcome,
    /// The durability reached; `None` in a cluster without replication modes.
    pub durability: Option<Durability>,
}

/// Why a command has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    /// This node is sealed and cannot sign. Nothing was changed.
    #[error("this node is sealed")]
    Sealed,
    /// The command is larger than a batch may be. Nothing was changed.
    #[error("a command of {len} bytes is over the limit of {max}")]
    TooLarge {
        /// Its size.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The deadline passed while the command was queued. Nothing was changed.
    #[error("too many writes are queued")]
    Busy,
    /// The signer is in another epoch than the command requires. Nothing was changed.
    #[error("the root key was switched while the command was queued")]
    EpochChanged,
    /// The batch has no outcome.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

struct Waiting {
    proposal: Proposal,
    /// The only epoch in which it may be signed.
    epoch: Option<Epoch>,
    len: usize,
    deadline: Instant,
    span: Span,
    response: oneshot::Sender<Result<CommandResult, QueueError>>,
}

impl Waiting {
    fn rejects(&self, epoch: Epoch) -> bool {
        self.epoch.is_some_and(|required| required != epoch)
    }
}

/// The commands of this node that wait for their batch. Clones share the queue.
#[derive(Clone)]
pub struct ProposalQueue {
    waiting: mpsc::Sender<Waiting>,
    meter: ProposalMeter,
}

impl ProposalQueue {
    /// Starts a queue; it ends when its last clone is dropped.
    #[must_use]
    pub fn start(
        proposer: impl Proposer,
        me: NodeIdentity,
        signer: Arc<dyn CommandSigner>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (waiting, queue) = mpsc::channel(WAITING_MAX);
        let batcher = Batcher { proposer: Arc::new(proposer), me, signer, clock };
        tokio::spawn(batcher.run(queue));
        Self { waiting, meter: ProposalMeter::default() }
    }

    /// Proposes one command, batched with any others that are queued, and returns its outcome.
    ///
    /// # Errors
    /// [`QueueError`]; only [`ProposeError::Timeout`] leaves open whether the command took effect.
    pub async fn propose(
        &self,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<CommandResult, QueueError> {
        self.measured(None, proposal, deadline).await
    }

    /// As [`Self::propose`], but the command is signed in `epoch` or not at all.
    ///
    /// # Errors
    /// [`QueueError::EpochChanged`], and as [`Self::propose`].
    pub async fn propose_in(
        &self,
        epoch: Epoch,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<CommandResult, QueueError> {
        self.measured(Some(epoch), proposal, deadline).await
    }

    /// Returns how many commands wait for their batch.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.max_capacity() - self.waiting.capacity()
    }

    async fn measured(
        &self,
        epoch: Option<Epoch>,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<CommandResult, QueueError> {
        let began = Instant::now();
        let result = self.decide(epoch, proposal, deadline).await;
        self.meter.ended(&result, began.elapsed());
        result
    }

    async fn decide(
        &self,
        epoch: Option<Epoch>,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<CommandResult, QueueError> {
        let len = minicbor::to_vec(&proposal).expect("a Vec takes every byte").len();
        if len > COMMAND_BYTES_MAX {
            return Err(QueueError::TooLarge { len, max: COMMAND_BYTES_MAX });
        }
        let (response, decided) = oneshot::channel();
        let waiting = Waiting { proposal, epoch, len, deadline, span: trace::current(), response };
        match timeout_at(deadline, self.waiting.send(waiting)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return Err(QueueError::Busy),
        }
        match timeout_at(deadline, decided).await {
            Ok(Ok(result)) => result,
            // The command may be in a batch that is in flight.
            Ok(Err(_)) | Err(_) => Err(ProposeError::Timeout.into()),
        }
    }
}

struct Batcher<P> {
    proposer: Arc<P>,
    me: NodeIdentity,
    signer: Arc<dyn CommandSigner>,
    clock: Arc<dyn Clock>,
}

impl<P: Proposer> Batcher<P> {
    async fn run(self, mut queue: mpsc::Receiver<Waiting>) {
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let mut held_over = None;
        loop {
            let permit = Arc::clone(&permits).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let first = match held_over.take() {
                Some(first) => first,
                None => match queue.recv().await {
                    Some(first) => first,
                    None => return,
                },
            };
            let (batch, rest) = gather(first, &mut queue);
            held_over = rest;
            let proposer = Arc::clone(&self.proposer);
            // A panic fails only its batch, whose callers time out.
            let signed = catch_unwind(AssertUnwindSafe(|| self.sign(batch)));
            if let Ok(Some((bytes, batch, deadline))) = signed {
                let span = trace::batch(batch.iter().map(|waiting| &waiting.span));
                let work = async move {
                    let result = proposer.propose(bytes, deadline).await;
                    distribute(batch, result);
                    drop(permit);
                };
                tokio::spawn(work.instrument(span));
            }
        }
    }

    /// Signs the commands whose deadline and epoch have not passed. Fails the others, or all if
    /// this node is sealed.
    fn sign(&self, batch: Vec<Waiting>) -> Option<(Bytes, Vec<Waiting>, Instant)> {
        let now = Instant::now();
        let (late, batch): (Vec<_>, Vec<_>) = batch.into_iter().partition(|w| w.deadline <= now);
        fail_all(late, &QueueError::Busy);
        let epoch = self.signer.epoch();
        let (outdated, batch): (Vec<_>, Vec<_>) =
            batch.into_iter().partition(|w| epoch.is_some_and(|epoch| w.rejects(epoch)));
        fail_all(outdated, &QueueError::EpochChanged);
        let deadline = batch.iter().map(|waiting| waiting.deadline).max()?;
        let commands = batch.iter().map(|waiting| waiting.proposal.clone()).collect();
        let not_after_ms = Batch::expiry(self.clock.unix_ms(), self.proposer.replicated_ms());
        match sign_batch(self.me, &*self.signer, &Batch { not_after_ms, commands }) {
            // The root key was switched since the epoch was read.
            Some(signed) if batch.iter().any(|waiting| waiting.rejects(signed.epoch)) => {
                fail_all(batch, &QueueError::EpochChanged);
                None
            }
            Some(signed) => Some((signed.to_bytes().into(), batch, deadline)),
            None => {
                fail_all(batch, &QueueError::Sealed);
                None
            }
        }
    }
}

/// Takes as many queued commands as fit into one batch. The command that did not fit starts the
/// next batch.
fn gather(first: Waiting, queue: &mut mpsc::Receiver<Waiting>) -> (Vec<Waiting>, Option<Waiting>) {
    let mut len = first.len;
    let mut batch = vec![first];
    while batch.len() < Batch::COMMANDS_MAX {
        let Ok(next) = queue.try_recv() else { break };
        len += next.len;
        if len > COMMAND_BYTES_MAX {
            return (batch, Some(next));
        }
        batch.push(next);
    }
    (batch, None)
}

fn fail_all(waiting: Vec<Waiting>, error: &QueueError) {
    for waiting in waiting {
        // The caller may have stopped waiting.
        let _ = waiting.response.send(Err(error.clone()));
    }
}

/// Sends each command its outcome. If the batch as a whole was refused, every command gets that
/// refusal.
fn distribute(batch: Vec<Waiting>, result: Result<Proposed, ProposeError>) {
    let Proposed { index, outcomes, durability } = match result {
        Ok(proposed) => proposed,
        Err(error) => return fail_all(batch, &error.into()),
    };
    let outcomes = match outcomes.as_slice() {
        [refusal @ Outcome::Refused(_)] => vec![refusal.clone(); batch.len()],
        _ => outcomes,
    };
    if outcomes.len() != batch.len() {
        tracing::error!(index, "an entry's outcomes do not match its commands in number");
        return fail_all(batch, &ProposeError::Timeout.into());
    }
    for (waiting, outcome) in batch.into_iter().zip(outcomes) {
        let _ = waiting.response.send(Ok(CommandResult { index, outcome, durability }));
    }
}

#[cfg(test)]
mod tests;
