//! Cluster initialization, and the leader's task that reconciles the membership with the node
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{InitializeError as RaftInitializeError, RaftError};
use openraft::{Instant as _, Precondition};
use tokio::time::{Instant, sleep, sleep_until};
use twinkeep_core::membership::{MembershipApproval, Target};
use twinkeep_state::command::Command;

use super::{Node, Shared};
use crate::membership::{Rule, Step, next_step, target_of, toward};
use crate::metrics::Elections;
use crate::observe::{observe, until_raft_leads};
use crate::timing::SILENCE_MAX;
use crate::types::{Contact, LeaderId, Membership, Payload, StoredMembership};

/// How often the leader compares membership and records.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why this node could not initialize a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitializeError {
    /// The node has a log or a vote, so it already belongs to a cluster.
    #[error("this node has already initialized or joined a cluster")]
    AlreadyInitialized,
    /// Raft has stopped.
    #[error("this node has stopped: {0}")]
    Stopped(String),
}

/// The membership did not match the records before the deadline.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the membership change is not complete yet: {0}")]
pub struct MembershipPending(pub String);

/// A change of voters that is due, and the end of the log when it became due.
struct Promotion {
    voters: BTreeSet<u64>,
    index: Option<u64>,
}

impl Node {
    /// Initializes a cluster with this node as its only voter. The genesis command comes next.
    ///
    /// # Errors
    /// [`InitializeError::AlreadyInitialized`] when the node has anything in its log.
    pub async fn initialize(&self, contact: Contact) -> Result<(), InitializeError> {
        let members = BTreeMap::from([(self.shared.me.node.get(), contact)]);
        match self.shared.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => {
                Err(InitializeError::AlreadyInitialized)
            }
            Err(error) => Err(InitializeError::Stopped(error.to_string())),
        }
    }

    /// Waits until the membership on this node matches its node records, and is committed. Until
    /// then, an election can still need a majority of the previous voters.
    ///
    /// The leader makes the changes on its own; this method only waits for them.
    ///
    /// # Errors
    /// [`MembershipPending`] with the pending step, after the deadline.
    pub async fn wait_membership_reconciled(
        &self,
        deadline: Instant,
    ) -> Result<(), MembershipPending> {
        while let Some(pending) = self.shared.pending_membership() {
            if Instant::now() >= deadline {
                return Err(pending);
            }
            sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
        Ok(())
    }
}

impl Shared {
    fn pending_membership(&self) -> Option<MembershipPending> {
        if let Some(step) = self.next_step() {
            return Some(MembershipPending(format!("{step:?}")));
        }
        let is_committed = observe(&self.raft, |metrics| {
            *metrics.membership_config.log_id() <= metrics.last_applied
        });
        (!is_committed).then(|| MembershipPending("its last entry is not committed".to_owned()))
    }

    fn next_step(&self) -> Option<Step> {
        let records = self.roster.records();
        observe(&self.raft, |metrics| {
            let matched = |node: u64| {
                // Do not promote a node that has caught up but fallen silent: quorums would depend
                // on it.
                let heard = metrics.heartbeat.as_ref()?.get(&node).copied().flatten()?;
                let log_id = metrics.replication.as_ref()?.get(&node).copied().flatten();
                log_id.filter(|_| heard.elapsed() < SILENCE_MAX).map(|id| id.index)
            };
            let membership = metrics.membership_config.membership();
            next_step(&records, membership, matched, metrics.last_log_index.unwrap_or(0))
        })
    }

    /// Makes the next membership change if this node leads and one is due.
    async fn reconcile_once(&self, promotion: &mut Option<Promotion>) {
        // A removed leader that has tried to transfer leadership can change nothing, and Raft would
        // log an error for each attempt.
        if self.draining() && self.is_removed() {
            return;
        }
        let earlier = promotion.take();
        let Some((leader, current)) = self.settled_leadership() else { return };
        let rule = match self.state.view(|state| Rule::read(state)) {
            Ok(rule) => rule,
            Err(error) => return tracing::error!(%error, "the membership approval cannot be read"),
        };
        if let Some(target) = self.due_target(current.membership()) {
            *promotion = self.unproven_promotion(current.membership(), &target, earlier);
            if promotion.is_some() {
                self.links.flush_all();
            } else if self.approve(&rule, leader, target.clone()).await {
                self.change_membership(leader, current, &target).await;
            }
        } else if rule.awaits_first_approval() {
            // No change is in progress, so followers can require approvals from now on.
            self.approve(&rule, leader, target_of(current.membership())).await;
        }
    }

    /// Returns this leader's id and the membership, once it has applied that membership and the
    /// entries of all earlier leaders.
    fn settled_leadership(&self) -> Option<(LeaderId, StoredMembership)> {
        observe(&self.raft, |metrics| {
            let (leader, applied) = (metrics.vote.leader_id, metrics.last_applied?);
            let is_settled = metrics.state.is_leader()
                && applied.leader_id == leader
                && *metrics.membership_config.log_id() <= Some(applied);
            is_settled.then(|| (leader, StoredMembership::clone(&metrics.membership_config)))
        })
    }

    /// Returns the target of the next step, if that step can begin now.
    fn due_target(&self, current: &Membership) -> Option<Target> {
        let step = self.next_step()?;
        let notice = self.config.timing.removal_notice();
        if let Step::RemoveLearners(nodes) = &step
            && nodes.iter().any(|node| self.roster.removed_for(*node).is_some_and(|t| t < notice))
        {
            return None;
        }
        tracing::debug!(?step, "the membership differs from the node records");
        step.target(current)
    }

    /// Returns the promotion in `target` until each new voter has stored the entry that promoted
    /// it. A node whose disk hangs still responds to heartbeats, and in a quiet cluster is hardly
    /// behind. A joint membership that needs such a node never commits, and cannot be withdrawn.
    fn unproven_promotion(
        &self,
        current: &Membership,
        target: &Target,
        earlier: Option<Promotion>,
    ) -> Option<Promotion> {
        observe(&self.raft, |metrics| {
            let earlier = earlier.filter(|earlier| earlier.voters == target.voters);
            let index = earlier.map_or(metrics.last_log_index, |earlier| earlier.index);
            let matched = |node: &u64| {
                metrics.replication.as_ref()?.get(node).copied().flatten().map(|id| id.index)
            };
            let voters: BTreeSet<u64> = current.voter_ids().collect();
            let is_unproven = target.voters.difference(&voters).any(|node| matched(node) < index);
            is_unproven.then(|| Promotion { voters: target.voters.clone(), index })
        })
    }

    /// Commits an approval if the cluster version has them. Returns whether the change may begin.
    async fn approve(&self, rule: &Rule, leader: LeaderId, target: Target) -> bool {
        if matches!(rule, Rule::Unsigned) {
            return true;
        }
        let approval = MembershipApproval { term: leader.term, leader: leader.node_id, target };
        let (approval, expected) = (Box::new(approval), rule.revision());
        self.propose_internal(Command::ApproveMembership { approval, expected }).await
    }

    /// Commits the one or two membership entries that lead to a target.
    async fn change_membership(
        &self,
        leader: LeaderId,
        mut current: StoredMembership,
        target: &Target,
    ) {
        tracing::info!(?target, "changing the membership to match the node records");
        while let Some(next) = toward(current.membership(), target)
            && next != *current.membership()
        {
            // A follower accepts a membership only after it has applied the entries before it, and
            // those may still be held back for coalescing.
            self.links.flush_all();
            let unchanged = [
                Precondition::CommittedLeaderId { committed_leader_id: leader },
                Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() },
            ];
            match self.raft.append_membership(next.clone(), Payload::Blank, unchanged).await {
                Ok(done) => current = StoredMembership::new(Some(done.log_id), next),
                Err(error) => {
                    return tracing::warn!(
                        %error,
                        "the membership change failed and will be retried"
                    );
                }
            }
        }
    }

    /// Keeps channels to every recorded node open, ready for votes and proposals, and closes those
    /// to removed nodes.
    pub(super) async fn maintain_peer_links(self: Arc<Self>) {
        let mut elections = Elections::default();
        loop {
            let term = observe(&self.raft, |metrics| metrics.current_term);
            elections.observe(term, self.leader());
            for node in self.roster.records().keys().filter(|node| **node != self.me.node.get()) {
                if !self.roster.is_removed(*node) {
                    self.links.peer(*node, None);
                }
            }
            self.links.close_removed();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reconciles the membership with the records for as long as Raft runs.
    pub(super) async fn reconcile_membership(&self) {
        let mut promotion = None;
        while until_raft_leads(&self.raft).await {
            sleep(POLL_INTERVAL).await;
            self.reconcile_once(&mut promotion).await;
        }
    }
}
