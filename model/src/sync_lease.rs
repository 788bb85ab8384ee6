//! The timers of sync leases: a zone's lease must expire before writes continue without the zone.
//!
//! Timers count ticks of one heartbeat interval, relative to the present. So the states are finite,
//! although time, elections and transfers are unbounded. The holder's clock is 1% slow.
//!
//! A leader may stop its heartbeats and resume them at any time, which covers a resignation. Its
//! grants and the zone's responses may be lost independently. It may stop waiting for the other
//! zone at any time; [`crate::gate`] checks that a zone which lacks a write gets no lease.

use std::time::Duration;

use stateright::{Model, Property};
use tokio::time::Instant;
use twinkeep_raft::decisions::{Grant, Grants, LastResponse};
use twinkeep_raft::timing::{HEARTBEAT as TICK, SYNC_LEASE};
use twinkeep_raft::{AppliedReplication, Replication, Timing};

use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require, ticks};

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct SyncLease {
    /// The timeouts of all nodes.
    pub timing: Timing,
    /// The negative control.
    pub without: Option<Safeguard>,
}

impl SyncLease {
    /// Runs the search.
    pub fn check(self) -> Report {
        let initial = Replication::default().applied().borrow().clone();
        let applied = AppliedReplication { has_watermark: true, ..initial };
        Report::of(Search { bounds: self, applied, now: Instant::now() })
    }
}

struct Search {
    bounds: SyncLease,
    applied: AppliedReplication,
    now: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    leader: Leader,
    /// Until the voters accept a candidate.
    election_lease: u32,
    /// Until each data zone considers its sync lease expired.
    leases: [u32; 2],
    /// Whether the last step acknowledged a write that the other zone lacks.
    has_left_out: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Leader {
    zone: Zone,
    transfer: Transfer,
    /// Until the end of a lease that counts from the last confirmed heartbeat.
    grantable: u32,
    /// Until the end of the leases that it has recorded for each data zone.
    granted: [u32; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Transfer {
    None,
    /// The leader waits for its leases to expire.
    Prepared,
    /// It has sent the request, which ends the voters' election leases.
    Started,
}

impl Leader {
    fn new(zone: Zone) -> Self {
        Self { zone, transfer: Transfer::None, grantable: 0, granted: [0; 2] }
    }

    /// Returns the zones in the order of [`Node::A1`]'s view: its own first.
    fn zones(self) -> [(usize, Zone); 2] {
        [(self.zone as usize, Zone::A), (self.zone.other() as usize, Zone::B)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    /// A majority acknowledges a heartbeat.
    Heartbeat,
    /// The gate runs while the other zone lacks an entry, and is waited for `wait_left` more ticks.
    Evaluate {
        wait_left: u32,
    },
    /// A lease arrives. It counts from a response that arrived `age` ticks ago.
    Grant {
        to: Zone,
        age: u32,
    },
    /// Prepares a transfer, or starts it if the leases have expired.
    AdvanceTransfer,
    CancelTransfer,
    Elect(Zone),
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let leader = Leader::new(Zone::A);
        vec![State { leader, election_lease: 0, leases: [0; 2], has_left_out: false }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Tick, Heartbeat, AdvanceTransfer, CancelTransfer]);
        let lease = ticks(SYNC_LEASE, TICK);
        actions.extend([0, 1, 2 * lease].map(|wait_left| Evaluate { wait_left }));
        for to in Zone::DATA {
            actions.extend([Grant { to, age: 0 }, Grant { to, age: lease }, Elect(to)]);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = State { has_left_out: false, ..*before };
        let leader = &mut state.leader;
        match action {
            Action::Tick => {
                let timers = [&mut state.election_lease, &mut leader.grantable].into_iter();
                for timer in timers.chain(&mut leader.granted).chain(&mut state.leases) {
                    *timer = timer.saturating_sub(1);
                }
            }
            Action::Heartbeat => {
                state.election_lease = ticks(self.bounds.timing.election_max, TICK);
                leader.grantable = ticks(SYNC_LEASE, TICK);
            }
            Action::Evaluate { wait_left } => state.has_left_out = self.evaluate(leader, wait_left),
            Action::Grant { to, age } => {
                let left = self.lease_left(leader.granted[to as usize], age)?;
                state.leases[to as usize] = left.max(state.leases[to as usize]);
            }
            Action::AdvanceTransfer => {
                let waits =
                    self.has(Safeguard::TransferWait) && !self.grants(*leader).end(self.now);
                require(leader.transfer != Transfer::Started)?;
                leader.transfer = if waits { Transfer::Prepared } else { Transfer::Started };
            }
            Action::CancelTransfer => {
                require(leader.transfer == Transfer::Prepared)?;
                leader.transfer = Transfer::None;
            }
            Action::Elect(zone) => {
                require(state.election_lease == 0 || leader.transfer == Transfer::Started)?;
                *leader = Leader::new(zone);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("writes wait for a zone that has a sync lease", |_, s| {
                !s.has_left_out || s.leases[s.leader.zone.other() as usize] == 0
            }),
            sometimes("a transfer waits for a lease", |_, s| {
                s.leader.transfer == Transfer::Prepared
            }),
            sometimes("both zones have leases", |_, s| !s.leases.contains(&0)),
            sometimes("writes continue in one zone after an election", |_, s| {
                s.has_left_out && s.leader.zone == Zone::B
            }),
        ]
    }
}

impl Search {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.bounds.without != Some(safeguard)
    }

    /// Runs the gate, and returns whether it releases the entry that the other zone lacks.
    fn evaluate(&self, leader: &mut Leader, wait_left: u32) -> bool {
        let voters = Nodes::of([Node::A1, Node::B1, Node::W]);
        let mut view = Node::A1.view(voters, Nodes::NONE, |node| u64::from(node != Node::B1));
        (view.applied_in_term, view.others[0].wait_left) = (Some(0), TICK * wait_left);
        let confirmed_at = match self.has(Safeguard::ConfirmedLeader) {
            true => self.now + TICK * leader.grantable - SYNC_LEASE,
            false => self.now,
        };
        let mut grants = self.grants(*leader);
        let status = grants.evaluate(view, &self.applied, Some(confirmed_at), self.now);
        for (place, seen_as) in leader.zones() {
            let end = grants.expiry(&seen_as.name()).unwrap_or(self.now);
            leader.granted[place] = ticks(end - self.now, TICK);
        }
        status.of(1).is_some()
    }

    /// Returns for how many of its own ticks a holder counts a lease that ends in `end` ticks.
    fn lease_left(&self, end: u32, age: u32) -> Option<u32> {
        let response = LastResponse { clock: Duration::ZERO, at: self.now - TICK * age };
        let mut grant = Grant::until(self.now + TICK * end, &response, self.now)?;
        if !self.has(Safeguard::SyncLease) {
            grant.remaining = 2 * SYNC_LEASE;
        }
        Some(ticks(grant.from + grant.remaining, TICK * 99 / 100).saturating_sub(age))
    }

    /// Rebuilds the leader's record of its grants.
    fn grants(&self, leader: Leader) -> Grants {
        let mut grants = Grants::default();
        for (place, seen_as) in leader.zones() {
            grants.extend(&seen_as.name(), self.now + TICK * leader.granted[place], self.now);
        }
        if leader.transfer != Transfer::None {
            grants.pause(self.now);
        }
        grants
    }
}
