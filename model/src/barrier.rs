//! The revocation barrier: a key is disabled while a node renews its lease, stops and restarts.
//!
//! The barrier waits for each node separately, so one serving node is enough. A deposed leader
//! never learns of its successor, and any message may be late or lost. A tick is half a lease on
//! the node's clock, and 1% more on the leaders' clocks.

use std::time::Duration;

use stateright::{Model, Property};
use tokio::time::Instant;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::freshness::LEASE_DEFAULT as LEASE;
use twinkeep_raft::Freshness;
use twinkeep_raft::decisions::{
    FreshnessLease, LeaseTicket, Moment, Receipt, ReturnList, latest_expiry,
};

use crate::boot::Disk;
use crate::{Report, Safeguard, require, ticks};

/// The id of the serving node.
const NODE: u64 = 1;
const LEASE_TICKS: u32 = 2;
const TERMS_MAX: usize = 2;
/// Lease requests that reach a leader.
const REQUESTS_MAX: u8 = 2;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Barrier {
    /// The policy of the key that is disabled.
    pub key: KeyPolicy,
    /// The negative control.
    pub without: Option<Safeguard>,
}

/// What a node without a freshness lease does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPolicy {
    /// It refuses calls.
    FailClosed,
    /// It keeps using the key, so the barrier needs its confirmation.
    Grace,
}

impl Barrier {
    /// Runs the search.
    pub fn check(self) -> Report {
        Report::of(Search { bounds: self, now: Instant::now() })
    }
}

struct Search {
    bounds: Barrier,
    now: Instant,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// The leader of each term. Only the last has a quorum.
    leaders: Vec<Leader>,
    revocation: Revocation,
    process: Process,
    /// Whether the node's disk has the revocation.
    is_synced: bool,
    has_confirmed: bool,
    /// A return of the lease, which the network may deliver at any time, and repeatedly.
    sent_return: Option<LeaseTicket>,
    requests: u8,
}

/// Ages are in ticks, and stop at the length of a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    led_for: u32,
    request_age: Option<u32>,
    returned: ReturnList,
    /// The list in its transfer request.
    handed_over: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Revocation {
    #[default]
    None,
    Committed {
        term: usize,
    },
    Waiting {
        term: usize,
        ticks_left: u32,
    },
    EffectiveEverywhere(Proof),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Proof {
    Confirmed,
    Returned,
    Expired,
}

/// What the serving node forgets in a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Process {
    has_applied: bool,
    /// Whether its peers refuse to confirm its disk.
    is_refused: bool,
    has_given_up: bool,
    lease_age: Option<u32>,
    request_age: Option<u32>,
    /// Whether the read index for that request covers the revocation, once a leader has responded.
    read_index: Option<bool>,
    /// A call that was sent after the revocation became effective everywhere.
    call: Option<Call>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    KeyRead,
    LeaseChecked,
    Succeeded,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    Elect { by_transfer: bool },
    Leader { term: usize, step: LeaderStep },
    Respond(Proof),
    Node(NodeStep),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum LeaderStep {
    CommitRevocation,
    StartBarrier,
    ReceiveLeaseRequest,
    IssueTicket,
    ReceiveReturn,
    StartTransfer,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum NodeStep {
    RequestLease,
    RenewLease,
    Apply,
    Confirm,
    Restart,
    RestartFromOldDisk,
    ReadKey,
    CheckLease,
    RecheckKey,
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { leaders: vec![Leader::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use {LeaderStep::*, NodeStep::*};
        let mut node =
            vec![Apply, Confirm, Restart, RestartFromOldDisk, ReadKey, CheckLease, RecheckKey];
        let mut leader = vec![CommitRevocation, StartBarrier];
        actions.push(Action::Respond(Proof::Confirmed));
        if self.bounds.key == KeyPolicy::FailClosed {
            node.extend([RequestLease, RenewLease]);
            leader.extend([ReceiveLeaseRequest, IssueTicket, ReceiveReturn, StartTransfer]);
            actions.extend([
                Action::Tick,
                Action::Respond(Proof::Returned),
                Action::Respond(Proof::Expired),
            ]);
        }
        if state.leaders.len() < TERMS_MAX {
            actions.extend([false, true].map(|by_transfer| Action::Elect { by_transfer }));
        }
        actions.extend(node.into_iter().map(Action::Node));
        for term in 0..state.leaders.len() {
            actions.extend(leader.iter().map(|&step| Action::Leader { term, step }));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        require(before.process.call != Some(Call::Succeeded))?;
        let mut state = before.clone();
        match action {
            Action::Tick => state.tick(),
            Action::Elect { by_transfer } => {
                let (mut leader, term) = (Leader::default(), state.leaders.len() - 1);
                if by_transfer {
                    let returned = state.leaders[term].handed_over.iter().copied().collect();
                    leader.returned.inherit(term as u64, returned);
                }
                state.leaders.push(leader);
            }
            Action::Leader { term, step } => self.step_leader(&mut state, term, step)?,
            Action::Respond(proof) => {
                let Revocation::Waiting { term, ticks_left } = state.revocation else {
                    return None;
                };
                require(match proof {
                    Proof::Confirmed => state.has_confirmed,
                    Proof::Returned => state.leaders[term].returned.has(term as u64, NODE),
                    Proof::Expired => ticks_left == 0,
                })?;
                state.revocation = Revocation::EffectiveEverywhere(proof);
            }
            Action::Node(step) => self.step_node(&mut state, step)?,
        }
        state.forget_unused();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        use Revocation::EffectiveEverywhere;
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        let mut properties = vec![
            always("no call uses the key after effective_everywhere", |_, s| {
                s.process.call != Some(Call::Succeeded)
            }),
            sometimes("the node can use the key while the barrier waits", |search, s| {
                matches!(s.revocation, Revocation::Waiting { .. })
                    && !s.process.has_applied
                    && search.is_fresh_enough(&s.process)
            }),
            sometimes("an old disk is refused after a confirmation", |_, s| {
                s.revocation == EffectiveEverywhere(Proof::Confirmed) && s.process.is_refused
            }),
        ];
        if self.bounds.key == KeyPolicy::FailClosed {
            properties.extend([
                sometimes("a lease is waited out", |_, s| {
                    s.revocation == EffectiveEverywhere(Proof::Expired)
                        && s.process.lease_age.is_some()
                }),
                sometimes("a returned lease ends the wait", |_, s| {
                    s.revocation == EffectiveEverywhere(Proof::Returned)
                }),
                sometimes("a successor inherits a returned lease", |_, s| {
                    s.sent_return.is_some_and(|ticket| ticket.term == 0)
                        && s.leaders.get(1).is_some_and(|leader| leader.returned.has(1, NODE))
                }),
                sometimes("only the second check stops a call", |_, s| {
                    s.process.call == Some(Call::LeaseChecked)
                }),
            ]);
        }
        properties
    }
}

impl Search {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.bounds.without != Some(safeguard)
    }

    fn step_leader(&self, state: &mut State, term: usize, step: LeaderStep) -> Option<()> {
        let has_quorum = term + 1 == state.leaders.len();
        let (leader, process) = (&mut state.leaders[term], &mut state.process);
        match step {
            LeaderStep::CommitRevocation => {
                require(has_quorum && state.revocation == Revocation::None)?;
                state.revocation = Revocation::Committed { term };
            }
            LeaderStep::StartBarrier => {
                let Revocation::Committed { term: since } = state.revocation else { return None };
                require(since <= term)?;
                state.revocation = Revocation::Waiting { term, ticks_left: self.wait(leader) };
            }
            LeaderStep::ReceiveLeaseRequest => {
                require(process.request_age.is_some() && process.read_index.is_none())?;
                require(state.requests < REQUESTS_MAX)?;
                state.requests += 1;
                leader.request_age = Some(0);
                let is_confirmed = has_quorum || !self.has(Safeguard::VoteOrder);
                if leader.returned.note_request(term as u64, NODE) && is_confirmed {
                    process.read_index = Some(has_quorum && state.revocation != Revocation::None);
                }
            }
            LeaderStep::IssueTicket => {
                process.has_given_up = true;
                state.sent_return = Some(leader.ticket(term)?);
            }
            LeaderStep::ReceiveReturn => {
                let sent = state.sent_return?;
                let ticket =
                    if self.has(Safeguard::ReturnTicket) { sent } else { leader.ticket(term)? };
                leader.returned.accept(term as u64, NODE, Some(ticket))?;
            }
            LeaderStep::StartTransfer => {
                require(has_quorum && term + 1 < TERMS_MAX)?;
                leader.handed_over = leader.returned.hand_over(term as u64);
            }
        }
        Some(())
    }

    fn step_node(&self, state: &mut State, step: NodeStep) -> Option<()> {
        let process = &mut state.process;
        match step {
            NodeStep::Restart | NodeStep::RestartFromOldDisk => {
                state.is_synced &= step == NodeStep::Restart;
                // Only an old copy lacks the log entry. Peers remember what the node acknowledged.
                let has_entry = step == NodeStep::Restart && !process.is_refused;
                let is_refused = self.has(Safeguard::DiskConfirmation)
                    && state.has_confirmed
                    && Disk { has_entry, voted_for: None }.has_lost_entry();
                *process =
                    Process { has_applied: state.is_synced, is_refused, ..Process::default() };
            }
            _ if process.is_refused => return None,
            NodeStep::RequestLease => {
                require(!process.has_given_up && state.requests < REQUESTS_MAX)?;
                (process.request_age, process.read_index) = (Some(0), None);
            }
            NodeStep::RenewLease => {
                require(!process.read_index.take()? || process.has_applied)?;
                process.lease_age = process.request_age.take();
            }
            NodeStep::Apply => process.has_applied = state.revocation != Revocation::None,
            NodeStep::Confirm => {
                require(
                    process.has_applied && matches!(state.revocation, Revocation::Waiting { .. }),
                )?;
                (state.has_confirmed, state.is_synced) = (true, self.has(Safeguard::BarrierSync));
            }
            NodeStep::ReadKey => {
                require(
                    matches!(state.revocation, Revocation::EffectiveEverywhere(_))
                        && !process.has_applied,
                )?;
                process.call = Some(Call::KeyRead);
            }
            NodeStep::CheckLease => {
                require(process.call == Some(Call::KeyRead) && self.is_fresh_enough(process))?;
                process.call = Some(Call::LeaseChecked);
            }
            NodeStep::RecheckKey => {
                require(process.call == Some(Call::LeaseChecked))?;
                require(!process.has_applied || !self.has(Safeguard::SecondCheck))?;
                process.call = Some(Call::Succeeded);
            }
        }
        Some(())
    }

    /// Returns how many ticks the barrier waits for a silent node.
    fn wait(&self, leader: &Leader) -> u32 {
        let tick = LEASE / LEASE_TICKS * 101 / 100;
        let ago = |age| self.now - tick * age;
        let led_for =
            if self.has(Safeguard::NewLeadersWait) { leader.led_for } else { LEASE_TICKS };
        let expiry = latest_expiry(leader.request_age.map(ago), LEASE, ago(led_for));
        // Round down: a wait that ends during a tick ends before a lease that lasts the whole tick.
        ticks(expiry - self.now + Duration::from_nanos(1), tick) - 1
    }

    fn is_fresh_enough(&self, process: &Process) -> bool {
        if self.bounds.key == KeyPolicy::Grace {
            return true;
        }
        let Some(age) = process.lease_age else { return false };
        let lease = FreshnessLease::new([0; 16], None);
        lease.extend(Moment::now(&AtTick(0)));
        if process.has_given_up {
            lease.give_up();
        }
        lease.freshness(LEASE, &AtTick(age)) == Freshness::Fresh
            || !self.has(Safeguard::FreshnessLease)
    }
}

impl State {
    fn tick(&mut self) {
        let ages = self
            .leaders
            .iter_mut()
            .flat_map(|leader| [Some(&mut leader.led_for), leader.request_age.as_mut()]);
        for age in ages
            .chain([self.process.lease_age.as_mut(), self.process.request_age.as_mut()])
            .flatten()
        {
            *age = (*age + 1).min(LEASE_TICKS);
        }
        if let Revocation::Waiting { ticks_left, .. } = &mut self.revocation {
            *ticks_left = ticks_left.saturating_sub(1);
        }
    }

    /// Merges states that differ only in values that no later step can act on.
    fn forget_unused(&mut self) {
        let current = self.leaders.len() - 1;
        for (term, leader) in self.leaders.iter_mut().enumerate() {
            let (may_start, may_respond) = match self.revocation {
                Revocation::None => (term == current, false),
                Revocation::Committed { term: since } => (since <= term, false),
                Revocation::Waiting { term: waiting, .. } => (false, waiting == term),
                Revocation::EffectiveEverywhere(_) => (false, false),
            };
            if !may_start {
                (leader.led_for, leader.request_age) = (0, None);
            }
            if !may_start && !may_respond && term != current {
                *leader = Leader::default();
            }
        }
    }
}

impl Leader {
    fn ticket(&mut self, term: usize) -> Option<LeaseTicket> {
        match self.returned.accept(term as u64, NODE, None)? {
            Receipt::Ticket(ticket) => Some(ticket),
            Receipt::Returned => None,
        }
    }
}

/// The node's clocks. Its wall clock has stopped.
struct AtTick(u32);

impl Clock for AtTick {
    fn unix_ms(&self) -> UnixMs {
        0
    }

    fn elapsed(&self) -> Duration {
        LEASE / LEASE_TICKS * self.0
    }
}
