//! Changes of the replicated state on behalf of a caller: proposals, tokens, outcomes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use twinkeep_core::approvals::ApprovalRefusal;
use twinkeep_core::clock::Clock;
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::id::Epoch;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::record::{ClusterRecord, Digest, Record as _, Token};
use twinkeep_core::root::RootState;
use twinkeep_proto::v1::PendingZone;
use twinkeep_state::command::{Command, Proposal};
use twinkeep_state::idempotency::TokenRecord;

use super::deadline;
use crate::error::{CallError, ControlError, Invalid};
use crate::limits::TOKEN_BYTES;
use crate::ports::{ControlPlane, Freshness, KeyCustody, Ports, Reached};
use crate::steps::AdmittedCall;
use crate::steps::approval::Verdict;
use crate::steps::bearer::sha256;
use crate::steps::message::Tokened;

/// How often a stale node checks whether it is still stale.
const STALE_PAUSE: Duration = Duration::from_millis(5);
/// The part of a call's timeout that is reserved for sending the response.
const RESPONSE_TIME: Duration = Duration::from_millis(100);

/// Proposes changes of the replicated state.
#[derive(Clone)]
pub struct Changes {
    control: Arc<dyn ControlPlane>,
    custody: Arc<dyn KeyCustody>,
    pub(super) clock: Arc<dyn Clock>,
}

/// The outcome of a change.
#[derive(Debug)]
pub enum Done {
    /// The change was applied: the new record, and its index and durability.
    Applied(Applied, Reached),
    /// The change was refused: the reason, and the index and durability of the state that refused
    /// it.
    Refused(Refusal, Reached),
}

impl Done {
    /// Takes the record, or leaves with the refusal.
    pub fn applied(self) -> Result<(Applied, Reached), CallError> {
        match self {
            Self::Applied(applied, reached) => Ok((applied, reached)),
            Self::Refused(refusal, _) => Err(refusal.into()),
        }
    }
}

/// Where revoked access may still be usable.
#[derive(Debug)]
pub struct Effect {
    /// Whether every node has applied the change or stopped serving.
    pub effective_everywhere: bool,
    /// The zones that may not have applied it.
    pub pending_in: Vec<PendingZone>,
}

impl Effect {
    /// Of a change that takes nothing away.
    pub const EVERYWHERE: Self = Self { effective_everywhere: true, pending_in: Vec::new() };
}

impl Changes {
    /// Connects to a node's ports.
    pub fn new(ports: &Ports) -> Self {
        Self {
            control: Arc::clone(&ports.control),
            custody: Arc::clone(&ports.custody),
            clock: Arc::clone(&ports.clock),
        }
    }

    /// Returns the replicated state.
    pub fn control(&self) -> &dyn ControlPlane {
        &*self.control
    }

    /// Returns the port to the keyring.
    pub fn custody(&self) -> &dyn KeyCustody {
        &*self.custody
    }

    /// Reads the cluster's record.
    pub fn cluster(&self) -> Result<ClusterRecord, CallError> {
        let cluster = ClusterRecord::load(&*self.control.view(), &())?;
        cluster.ok_or_else(|| CallError::Missing("the cluster's record".to_owned()))
    }

    /// Waits until this node's state is fresh, and checks that the caller still has the roles that
    /// admitted the call. A node that was partitioned or suspended would otherwise act on revoked
    /// roles.
    ///
    /// # Errors
    /// [`ControlError::NoLeader`] if the state is still stale at the deadline;
    /// [`CallError::ConcurrentChange`].
    pub async fn still_allowed(&self, call: &AdmittedCall) -> Result<(), CallError> {
        // In this order: roles that are read later are no older.
        while let Freshness::Stale { .. } = self.control.freshness() {
            if deadline::after(RESPONSE_TIME) >= call.deadline() {
                return Err(ControlError::NoLeader.into());
            }
            sleep(STALE_PAUSE).await;
        }
        if call.roles_unchanged()? { call.reauthorize() } else { Err(CallError::ConcurrentChange) }
    }

    /// Checks that the caller is still authorized and that no approval is missing, proposes a
    /// change on its behalf, and waits for the outcome.
    pub async fn propose(
        &self,
        call: &AdmittedCall,
        token: Option<Token>,
        command: Command,
    ) -> Result<Done, CallError> {
        // In this order: a switch of the root key that revokes the caller after the check also
        // ends this epoch.
        let epoch = self.control.epoch()?;
        self.still_allowed(call).await?;
        call.check_actor(&command)?;
        call.check_may_delegate(&command)?;
        let is_indexed = call.permission().order_matters();
        // `apply` would repeat the earlier outcome too, but the record would claim a new change.
        if is_indexed && let Some(earlier) = Box::pin(self.earlier(call, token.as_ref())).await? {
            return Ok(earlier);
        }
        let guard = match Box::pin(self.verdict(call, token.as_ref(), &command)).await? {
            Verdict::Pass(guard) => guard,
            Verdict::Repeat(earlier) => return Ok(*earlier),
        };
        let groups = call.access().groups_with_access().clone();
        let proposal =
            Proposal { actor: Some(call.caller().clone()), token, command, guard, groups };
        let done = self.submit(call, epoch, proposal).await?;
        if let Done::Applied(_, reached) = &done {
            if is_indexed {
                call.audit_record().annotate(|fields| fields.detail("state-index", reached.index));
            }
            if guard.is_some_and(|guard| guard.spends.is_some()) {
                call.note_spent();
            }
        }
        Ok(done)
    }

    /// Sends a proposal to the leader. If its guard is outdated, the gate runs the handler again.
    pub(super) async fn submit(
        &self,
        call: &AdmittedCall,
        epoch: Epoch,
        proposal: Proposal,
    ) -> Result<Done, CallError> {
        let committed = self.control.propose_in(epoch, proposal, call.deadline()).await?;
        match committed.outcome {
            Outcome::Applied(applied) => Ok(Done::Applied(applied, committed.reached)),
            Outcome::Refused(Refusal::Approval(ApprovalRefusal::Outdated)) => {
                self.caught_up(call, committed.reached).await?;
                Err(CallError::ConcurrentChange)
            }
            Outcome::Refused(refusal) => Ok(Done::Refused(refusal, committed.reached)),
        }
    }

    /// Runs a change once for its token: [`Self::replay`], then [`Self::propose_with_retries`].
    pub async fn propose_on_latest(
        &self,
        call: &AdmittedCall,
        token: Option<Token>,
        command: &(dyn Fn() -> Result<Command, CallError> + Sync),
    ) -> Result<(Applied, Reached), CallError> {
        match self.replay(call, token.as_ref()).await? {
            Some(earlier) => Ok(earlier),
            None => self.propose_with_retries(call, token, command).await,
        }
    }

    /// Catches up with the leader unless the front end has, and returns the result of an earlier
    /// request with the same token. After `None`, a command can be built from this node's state
    /// without stale state refusing it.
    pub async fn replay(
        &self,
        call: &AdmittedCall,
        token: Option<&Token>,
    ) -> Result<Option<(Applied, Reached)>, CallError> {
        if !call.audit_record().has_caught_up {
            self.control.catch_up(call.deadline()).await?;
        }
        let Some(earlier) = self.earlier(call, token).await? else { return Ok(None) };
        let (Done::Applied(_, reached) | Done::Refused(_, reached)) = earlier;
        self.caught_up(call, reached).await?;
        earlier.applied().map(Some)
    }

    /// Proposes a command that is built from this node's state and names a revision, and builds it
    /// again if another change came first. Returns once this node has applied it. Call
    /// [`Self::replay`] first.
    pub async fn propose_with_retries(
        &self,
        call: &AdmittedCall,
        token: Option<Token>,
        command: &(dyn Fn() -> Result<Command, CallError> + Sync),
    ) -> Result<(Applied, Reached), CallError> {
        let mut guard = None;
        let mut earlier = None;
        loop {
            let done = match earlier {
                Some(earlier) => earlier,
                None => {
                    let command = command()?;
                    self.propose(call, token.clone(), command).await?
                }
            };
            let (Done::Applied(_, reached) | Done::Refused(_, reached)) = done;
            self.caught_up(call, reached).await?;
            if !matches!(done, Done::Refused(Refusal::RevisionMismatch { .. }, _))
                || !call.may_retry(&mut guard).await
            {
                return done.applied();
            }
            call.audit_record().retried();
            // The change that came first may be a copy of this request.
            earlier = self.earlier(call, token.as_ref()).await?;
        }
    }

    /// Waits until this node has applied what was just committed elsewhere.
    pub async fn caught_up(&self, call: &AdmittedCall, reached: Reached) -> Result<(), CallError> {
        Ok(self.control.wait_applied(reached.index, call.deadline()).await?)
    }

    /// Returns a request's idempotency token, bound to its content; `None` if it has no token.
    pub fn token(
        &self,
        call: &AdmittedCall,
        request: &impl Tokened,
    ) -> Result<Option<Token>, CallError> {
        let mut bare = request.clone();
        let token = bare.take_token();
        if token.is_empty() {
            return Ok(None);
        }
        self.bind_token(call, &token, &zeroize::Zeroizing::new(bare.encode_to_vec())).map(Some)
    }

    fn bind_token(
        &self,
        call: &AdmittedCall,
        token: &[u8],
        request: &[u8],
    ) -> Result<Token, CallError> {
        let exact = <[u8; TOKEN_BYTES]>::try_from(token).map_err(|_| Invalid::OutOfRange {
            field: "length of idempotency_token",
            number: token.len() as u64,
            range: "send 16 random bytes, or none",
        })?;
        // A confined token must not find the outcomes of its caller's requests elsewhere.
        let exact = call.authenticated.instance().map_or(exact, |only| {
            let mixed = sha256([*only.as_bytes(), exact].as_flattened());
            std::array::from_fn(|at| mixed[at])
        });
        let digest: Digest = self.custody.request_digest(&*self.control.view(), request)?;
        // Stored tokens name the broader permission, and a retry must find its first attempt.
        let operation = call.permission().broader().unwrap_or(call.permission());
        Ok(Token { token: exact, operation, digest })
    }

    /// Returns the outcome of an earlier request with the same token, if this node has applied it.
    /// That avoids generating key material that would be discarded. The earlier request may still
    /// be waiting for its acknowledgement, or may have timed out, so this one waits for it too.
    pub async fn earlier(
        &self,
        call: &AdmittedCall,
        token: Option<&Token>,
    ) -> Result<Option<Done>, CallError> {
        let Some(token) = token.filter(|_| !is_off(Guarantee::Idempotency)) else {
            return Ok(None);
        };
        let id = (token.token, call.caller().clone());
        let record = TokenRecord::load(&*self.control.view(), &id)?;
        let Some(record) = record else { return Ok(None) };
        let switch = RootState::current(&*self.control.view())?.switch;
        if !record.matches(token, switch.map(|(_, at_ms)| at_ms)) {
            return Err(Refusal::TokenReused.into());
        }
        let outcome = record
            .outcome
            .completed(&*self.control.view(), call.caller(), &|now| call.allows(now))?;
        // The request may not name its key, or name it by an alias that is gone.
        if let Outcome::Applied(Applied::Key(key)) = &outcome {
            call.audit_record().annotate(|fields| {
                fields.instance.get_or_insert(key.instance);
                fields.resolved_key(key.instance, key.id);
            });
        }
        let reached = self.control.acknowledged(call.deadline()).await?;
        Ok(Some(match outcome {
            Outcome::Applied(applied) => Done::Applied(applied, reached),
            Outcome::Refused(refusal) => Done::Refused(refusal, reached),
        }))
    }
}

/// The error for an outcome that does not match its command, which is a bug.
pub fn unexpected_outcome(applied: Applied) -> CallError {
    CallError::UnexpectedOutcome(Box::new(applied))
}
