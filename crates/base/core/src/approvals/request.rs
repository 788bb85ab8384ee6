//! Pending requests. They are stored apart from their statements, which can be large.

use super::rule::{Approver, Rule};
use super::statement::{Generation, Statement};
use crate::clock::{UnixMs, now_ms};
use crate::credential::Offboarding;
use crate::id::{ApprovalId, InstanceId};
use crate::name::CallerName;
use crate::record::{ClusterRecord, Digest, Record, impl_record};
use crate::state::{Fault, Read};

const PREFIX: &[u8] = b"approval-request/";
const DELETE_RULE: &str = "DeleteApprovalRule";

/// The progress of a [`Statement`]. Row of the cluster table: `approval-request/`, the id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Request {
    /// The call's series, then the log index of the entry that stored the request.
    #[n(0)]
    pub id: ApprovalId,
    /// The period in which it is valid.
    #[n(1)]
    pub generation: Generation,
    /// When it expires.
    #[n(2)]
    pub expires_ms: UnixMs,
    /// The call's caller.
    #[n(3)]
    pub requester: CallerName,
    /// The call's RPC.
    #[n(4)]
    pub operation: String,
    /// The only instance that the call reaches, or [`InstanceId::CLUSTER`].
    #[n(5)]
    pub scope: InstanceId,
    /// The scopes whose rules must approve.
    #[n(6)]
    pub rules: Vec<InstanceId>,
    /// The call's digest.
    #[n(7)]
    pub digest: Digest,
    /// Whose signatures were verified.
    #[n(8)]
    pub signers: Vec<Approver>,
    /// Why the requester wants the change.
    #[n(9)]
    pub reason: Option<String>,
}

impl Request {
    /// Most pending requests of one requester in one scope.
    pub const REQUESTER_MAX: usize = 32;
    /// Most pending requests in one scope.
    pub const SCOPE_MAX: usize = 128;
    /// The number of pending requests from which only cluster-wide ones are accepted.
    pub const CLUSTER_MAX: usize = 1024;

    /// Returns the stored request for a signed statement.
    pub fn of(statement: &Statement) -> Self {
        let call = &statement.call;
        Self {
            id: statement.id,
            generation: statement.generation,
            expires_ms: statement.expires_ms,
            requester: call.requester.clone(),
            operation: call.operation.clone(),
            scope: call.scope,
            rules: call.rules.clone(),
            digest: call.digest,
            signers: Vec::new(),
            reason: None,
        }
    }

    /// Returns the valid requests whose ids start with `prefix`. `wall_ms` counts if it is ahead of
    /// the replicated clock.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn pending(
        state: &(impl Read + ?Sized),
        prefix: &[u8],
        wall_ms: UnixMs,
    ) -> Result<Vec<Self>, Fault> {
        Ok(Self::valid_and_void(state, prefix, wall_ms)?.0)
    }

    /// Returns the requests under a prefix: the valid ones, then the expired or outdated ones.
    pub fn valid_and_void(
        state: &(impl Read + ?Sized),
        prefix: &[u8],
        wall_ms: UnixMs,
    ) -> Result<(Vec<Self>, Vec<Self>), Fault> {
        let Some(generation) = Generation::current(state)? else { return Ok(Default::default()) };
        let now = now_ms(state)?.max(wall_ms);
        let stored = Self::list(state, &[PREFIX, prefix].concat(), &[], usize::MAX)?;
        Ok(stored.into_iter().partition(|one| one.generation == generation && now < one.expires_ms))
    }

    /// Tells whether the call changes a rule. Nobody must be able to block that alone.
    #[must_use]
    pub fn changes_rule(&self) -> bool {
        self.operation == DELETE_RULE || self.operation == "PutApprovalRule"
    }

    /// Returns who can approve a valid request.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or lacks a rule.
    pub fn quorums(&self, state: &(impl Read + ?Sized)) -> Result<Quorums, Fault> {
        let mut rules = Vec::new();
        for scope in &self.rules {
            let missing = || Fault::new(format!("a rule of {} is missing", self.id));
            let mut rule = Rule::load(state, scope)?.ok_or_else(missing)?;
            for one in std::mem::take(&mut rule.approvers) {
                if one.caller != self.requester && !Offboarding::blocks(state, &one.caller)? {
                    rule.approvers.push(one);
                }
            }
            rules.push(rule);
        }
        let cluster = ClusterRecord::load(state, &())?.filter(|_| self.operation == DELETE_RULE);
        Ok(Quorums { rules, operators: cluster.as_ref().map(Rule::of_operators) })
    }

    /// Tells whether a valid request has enough signatures.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn is_approved(&self, state: &(impl Read + ?Sized)) -> Result<bool, Fault> {
        Ok(self.quorums(state)?.are_met(&self.signers))
    }
}

impl_record!(Request in Cluster, id: ApprovalId => [PREFIX, id.as_bytes()]);

/// Who can approve a request.
#[derive(Debug)]
pub struct Quorums {
    /// The rules that must all approve, without the requester and offboarded approvers.
    pub rules: Vec<Rule>,
    /// The operators, if they can approve instead.
    pub operators: Option<Rule>,
}

impl Quorums {
    /// Tells whether these signers are enough.
    #[must_use]
    pub fn are_met(&self, signers: &[Approver]) -> bool {
        let is_met = |rule: &Rule| {
            rule.approvers.iter().filter(|one| signers.contains(one)).count()
                >= rule.required as usize
        };
        self.rules.iter().all(is_met) || self.operators.iter().any(is_met)
    }
}
