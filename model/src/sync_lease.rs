//! The timers of sync leases: a zone's lease must expire before writes continue without the zone.
//!
//! Timers count ticks of one heartbeat interval, relative to the present. So the states are finite,
//! although time, elections and transfers are unbounded. The holder's clock is 1% slow.
//!
//! A leader may stop its heartbeats and resume them at any time, which covers a resignation. It may
//! also give up on a zone that still responds, as it does when the zone falls behind.

use std::time::Duration;

use stateright::{Model, Property};
use tokio::time::Instant;
use twinkeep_raft::Timing;
use twinkeep_raft::decisions::{Grant, Grants, LastResponse, Offer, Progress};
use twinkeep_raft::timing::{HEARTBEAT as TICK, SILENCE_MAX, SYNC_LEASE};

use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require, ticks};

/// Each leader starts with an empty record of grants, so all can use one term.
const TERM: u64 = 1;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct SyncLease {
    /// The timeouts of all nodes.
    pub timing: Timing,
    /// How a leadership transfer may end.
    pub transfers: Transfers,
    /// The negative control.
    pub without: Option<Safeguard>,
}

/// How a leadership transfer may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfers {
    /// In sync mode, with a leader that received the request.
    InSync,
    /// In any mode, and also with a candidate that missed the request, which has ended the voters'
    /// election leases.
    Any,
}

impl SyncLease {
    /// Runs the search.
    pub fn check(self) -> Report {
        Report::of(Search { bounds: self, now: Instant::now() })
    }
}

struct Search {
    bounds: SyncLease,
    now: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    leader: Leader,
    mode: Mode,
    /// Until the voters accept a candidate.
    election_lease: u32,
    /// Until each data zone considers its sync lease expired.
    leases: [u32; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Leader {
    zone: Zone,
    led_for: u32,
    by_transfer: bool,
    transfer: Transfer,
    /// Until the end of a lease that it could grant now.
    grantable: u32,
    /// Until the end of the leases that it has granted to each data zone.
    granted: [u32; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Transfer {
    None,
    /// The leader waits for its leases to expire.
    Prepared,
    /// It has sent the request.
    Started,
}

impl Leader {
    fn new(zone: Zone, by_transfer: bool) -> Self {
        let transfer = Transfer::None;
        Self { zone, led_for: 0, by_transfer, transfer, grantable: 0, granted: [0; 2] }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Mode {
    Sync,
    DegradedProposed,
    /// Degraded or recovering: whoever leads does not wait for the other zone.
    SingleZone,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    /// A majority acknowledges a heartbeat.
    Heartbeat,
    /// The lease counts from a response that arrived `age` ticks ago.
    Grant {
        to: Zone,
        age: u32,
    },
    ProposeDegraded,
    CommitDegraded,
    ReturnToSync,
    /// Prepares a transfer, or starts it if the leases have expired.
    AdvanceTransfer,
    CancelTransfer,
    FinishTransfer(Zone),
    Elect(Zone),
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let leader = Leader::new(Zone::A, false);
        vec![State { leader, mode: Mode::Sync, election_lease: 0, leases: [0; 2] }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([
            Tick,
            Heartbeat,
            ProposeDegraded,
            CommitDegraded,
            ReturnToSync,
            AdvanceTransfer,
            CancelTransfer,
        ]);
        for to in Zone::DATA {
            actions.extend([0, ticks(SYNC_LEASE, TICK)].map(|age| Grant { to, age }));
            actions.extend([FinishTransfer(to), Elect(to)]);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let (mut state, SyncLease { timing, transfers, .. }) = (*before, self.bounds);
        let leader = &mut state.leader;
        match action {
            Action::Tick => {
                let timers = [&mut state.election_lease, &mut leader.grantable].into_iter();
                for timer in timers.chain(&mut leader.granted).chain(&mut state.leases) {
                    *timer = timer.saturating_sub(1);
                }
                leader.led_for = (leader.led_for + 1).min(ticks(SILENCE_MAX, TICK));
            }
            Action::Heartbeat => {
                state.election_lease = ticks(timing.election_max, TICK);
                leader.grantable = ticks(SYNC_LEASE, TICK);
            }
            Action::Grant { to, age } => self.grant(&mut state, to, age)?,
            Action::ProposeDegraded => {
                let other = leader.zone.other().name();
                require(state.mode == Mode::Sync)?;
                require(self.grants(before).refuse(&other, None, self.now))?;
                require(self.may_find_silent(leader))?;
                state.mode = Mode::DegradedProposed;
            }
            Action::CommitDegraded => {
                require(state.mode == Mode::DegradedProposed)?;
                state.mode = Mode::SingleZone;
            }
            Action::ReturnToSync => state.mode = Mode::Sync,
            Action::AdvanceTransfer => {
                let waits = self.bounds.without != Some(Safeguard::TransferWait)
                    && !self.grants(before).end(TERM, self.now);
                require(leader.transfer != Transfer::Started)?;
                leader.transfer = if waits { Transfer::Prepared } else { Transfer::Started };
            }
            Action::CancelTransfer => {
                require(leader.transfer == Transfer::Prepared)?;
                leader.transfer = Transfer::None;
            }
            Action::FinishTransfer(zone) => {
                require(leader.transfer == Transfer::Started)?;
                require(state.mode == Mode::Sync || transfers == Transfers::Any)?;
                *leader = Leader::new(zone, true);
            }
            Action::Elect(zone) => {
                let overtakes = transfers == Transfers::Any && leader.transfer == Transfer::Started;
                require(state.election_lease == 0 || overtakes)?;
                *leader = Leader::new(zone, false);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("writes wait for a zone that has a sync lease", |_, s| {
                s.mode != Mode::SingleZone || s.leases[s.leader.zone.other() as usize] == 0
            }),
            sometimes("a transfer waits for a lease", |_, s| {
                s.leader.transfer == Transfer::Prepared
            }),
            sometimes("writes continue in one zone after a transfer", |_, s| {
                s.mode == Mode::SingleZone && s.leader.by_transfer
            }),
        ]
    }
}

impl Search {
    fn grant(&self, state: &mut State, to: Zone, age: u32) -> Option<()> {
        let (leader, slow_tick) = (state.leader, TICK * 99 / 100);
        require(state.mode != Mode::SingleZone && leader.transfer == Transfer::None)?;
        let offer = self.offer(leader.grantable);
        let response = LastResponse { clock: Duration::ZERO, at: self.now - TICK * age };
        let mut grant = Grant::until(offer.end, &response, self.now)?;
        if self.bounds.without == Some(Safeguard::SyncLease) {
            grant.remaining = 2 * SYNC_LEASE;
        }
        require(self.grants(state).grant(to.name(), offer, self.now))?;
        state.leader.granted[to as usize] = leader.grantable;
        let left = ticks(grant.from + grant.remaining, slow_tick).saturating_sub(age);
        state.leases[to as usize] = left.max(state.leases[to as usize]);
        Some(())
    }

    fn offer(&self, ticks: u32) -> Offer {
        Offer { term: TERM, end: self.now + TICK * ticks, mode_revision: None }
    }

    /// Rebuilds the leader's record of its grants.
    fn grants(&self, state: &State) -> Grants {
        let mut grants = Grants::default();
        for zone in Zone::DATA {
            grants.grant(zone.name(), self.offer(state.leader.granted[zone as usize]), self.now);
        }
        if state.mode == Mode::DegradedProposed {
            grants.refuse(&state.leader.zone.other().name(), None, self.now);
        }
        grants
    }

    /// Returns whether the leader may give up on the other zone: one that has acknowledged nothing,
    /// or one that responds and was left out. That takes at least as long as silence does.
    fn may_find_silent(&self, leader: &Leader) -> bool {
        let mut view = Node::A1.view(Nodes::of([Node::B1]), Nodes::NONE, |_| 0);
        view.led_for = TICK * leader.led_for;
        view.first_response_timeout = self.bounds.timing.first_response_timeout(leader.by_transfer);
        match view.led_for >= SILENCE_MAX {
            true => view.others[0].progress = Progress::LeftOut,
            false => view.others[0].silent_for = None,
        }
        !view.is_heard(&Zone::B.name())
    }
}
