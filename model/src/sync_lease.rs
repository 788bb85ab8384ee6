//! The timers of sync leases: a zone's lease must expire before writes continue without the zone.
//!
//! Timers count ticks of one heartbeat interval, relative to the present. So the states are finite,
//! although time, elections and transfers are unbounded. The holder's clock is 1% slow.

use std::time::Duration;

use stateright::{Model, Property};
use tokio::time::Instant;
use twinkeep_raft::Timing;
use twinkeep_raft::decisions::{Grant, LastResponse, ZoneGrants};
use twinkeep_raft::timing::{HEARTBEAT as TICK, SILENCE_MAX, SYNC_LEASE};

use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require, ticks};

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
    /// Also in the other modes.
    InAnyMode,
    /// Also with a candidate that missed the request, which has ended the voters' election leases.
    Overtaken,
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
    is_transferring: bool,
    /// Until the end of a lease that it could grant now.
    grantable: u32,
    /// Until the end of the leases that it has granted to the other zone.
    granted: u32,
}

impl Leader {
    fn new(zone: Zone, by_transfer: bool) -> Self {
        Self { zone, led_for: 0, by_transfer, is_transferring: false, grantable: 0, granted: 0 }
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
    StartTransfer,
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
            StartTransfer,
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
                let timers =
                    [&mut state.election_lease, &mut leader.grantable, &mut leader.granted];
                for timer in timers.into_iter().chain(&mut state.leases) {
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
                require(state.mode == Mode::Sync && self.grants(before).refuse(None, self.now))?;
                require(self.may_find_silent(leader))?;
                state.mode = Mode::DegradedProposed;
            }
            Action::CommitDegraded => {
                require(state.mode == Mode::DegradedProposed)?;
                state.mode = Mode::SingleZone;
            }
            Action::ReturnToSync => state.mode = Mode::Sync,
            Action::StartTransfer => leader.is_transferring = true,
            Action::FinishTransfer(zone) => {
                require(leader.is_transferring)?;
                require(state.mode == Mode::Sync || transfers == Transfers::InAnyMode)?;
                *leader = Leader::new(zone, true);
            }
            Action::Elect(zone) => {
                let overtakes = transfers == Transfers::Overtaken
                    && leader.is_transferring
                    && state.mode == Mode::Sync;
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
            sometimes("a lease outlasts the leadership that granted it", |_, s| {
                s.leases[s.leader.zone.other() as usize] > s.leader.granted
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
        require(state.mode != Mode::SingleZone && !leader.is_transferring)?;
        let end = self.now + TICK * leader.grantable;
        let response = LastResponse { clock: Duration::ZERO, at: self.now - TICK * age };
        let mut grant = Grant::until(end, &response, self.now)?;
        if self.bounds.without == Some(Safeguard::SyncLease) {
            grant.remaining = 2 * SYNC_LEASE;
        }
        if to != leader.zone {
            require(self.grants(state).grant(end, None, self.now))?;
            state.leader.granted = leader.grantable;
        }
        let left = ticks(grant.from + grant.remaining, slow_tick).saturating_sub(age);
        state.leases[to as usize] = left.max(state.leases[to as usize]);
        Some(())
    }

    /// Rebuilds the leader's record of the other zone.
    fn grants(&self, state: &State) -> ZoneGrants {
        let mut grants = ZoneGrants::default();
        grants.grant(self.now + TICK * state.leader.granted, None, self.now);
        if state.mode == Mode::DegradedProposed {
            grants.refuse(None, self.now);
        }
        grants
    }

    /// Returns whether the other zone counts as silent if it has acknowledged nothing, or only the
    /// leader's first message.
    fn may_find_silent(&self, leader: &Leader) -> bool {
        let mut view = Node::A1.view(Nodes::of([Node::B1]), Nodes::NONE, |_| 0);
        view.led_for = TICK * leader.led_for;
        view.first_response_timeout = self.bounds.timing.first_response_timeout(leader.by_transfer);
        [None, Some(view.led_for)].into_iter().any(|silent_for| {
            view.others[0].silent_for = silent_for;
            !view.is_heard(&Zone::B.name())
        })
    }
}
