//! The zone gate: one key is created while the leader and either the mode or the voters change.
//!
//! The model has no clock. The wait for any voter may be over at any step, and the leader may
//! propose any legal mode. A sync lease may expire at any step, and does so before the next
//! election; [`crate::sync_lease`] checks that.

use stateright::{Model, Property};
use twinkeep_core::id::Revision;
use twinkeep_core::replication::{Durability, Mode as ProductMode};
use twinkeep_raft::decisions::{DurabilityStatus, View, complete_zones, evaluate_durability};
use twinkeep_raft::{AppliedReplication, Replication};

use crate::log::{Entry, Log, Mode, Voters};
use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require, voters};

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Gate {
    /// The first voters.
    pub voters: Nodes,
    /// The voters that an operator may ask for. With `None`, the leader proposes modes.
    pub change_to: Option<Nodes>,
    /// The longest log.
    pub entries: u8,
    /// How many elections there may be.
    pub elections: u8,
    /// The negative control.
    pub without: Option<Safeguard>,
}

impl Gate {
    /// Runs the search.
    pub fn check(self) -> Report {
        Report::of(Search {
            bounds: self,
            initial: Replication::default().applied().borrow().clone(),
        })
    }
}

struct Search {
    bounds: Gate,
    initial: AppliedReplication,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    log: Log,
    response: Option<Durability>,
    /// Whether the current leader sent it.
    is_own_response: bool,
    /// Whether each data zone has a sync lease.
    leased: [bool; 2],
    fault: Option<Fault>,
}

/// A violation that shows only in the step that causes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fault {
    FalseDurability,
    LostCommit,
    RefusedMembership,
    ForgedMembership,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Replicate(Node),
    Elect(Node),
    CreateKey,
    Acknowledge {
        silent: Nodes,
    },
    GrantLeases,
    ExpireLease,
    ProposeMode(Mode),
    RequestVoters(Nodes),
    Reconcile,
    /// The witness leads, and sends a membership of its own.
    Forge {
        to: Node,
        voters: Voters,
    },
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let log = Log::new(self.bounds.voters);
        let (response, is_own_response, leased, fault) = Default::default();
        vec![State { log, response, is_own_response, leased, fault }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let (Gate { voters, change_to, entries, elections, .. }, log) = (self.bounds, &state.log);
        let (nodes, leader) = (voters.union(change_to.unwrap_or(voters)), log.leader.node);
        let has_room = log.last() < entries;
        actions.extend(nodes.iter().filter(|n| log.held(*n) < log.last()).map(Action::Replicate));
        if log.leader.term < elections {
            actions.extend(nodes.iter().filter(|n| log.held(*n) < entries).map(Action::Elect));
        }
        if !leader.is_data() {
            let Some(new) = change_to else { return };
            // It takes over, or uses another leader's approval.
            let alone = Voters::only(Nodes::of([leader]));
            for voters in [alone, Voters { old: voters, new }, Voters::only(new)] {
                let ready = log.holders(log.last()).filter(Node::is_data);
                actions.extend(ready.iter().map(|to| Action::Forge { to, voters }));
            }
            return;
        }
        actions.extend([Action::GrantLeases, Action::ExpireLease]);
        if state.response.is_none() && log.applied().key.is_some() {
            let outside = nodes.filter(|node| node.zone() != leader.zone());
            actions.extend(outside.subsets().map(|silent| Action::Acknowledge { silent }));
        }
        match change_to {
            _ if !has_room => {}
            Some(new) => {
                actions.extend([Action::CreateKey, Action::RequestVoters(new), Action::Reconcile])
            }
            None => {
                let modes = [Mode::Degraded(leader.zone().other()), Mode::Sync];
                let modes = modes.into_iter().chain(Zone::DATA.map(Mode::Recovering));
                actions.push(Action::CreateKey);
                actions.extend(modes.map(Action::ProposeMode));
            }
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        require(before.fault.is_none())?;
        let (mut state, log) = (before.clone(), &before.log);
        match action {
            Action::Replicate(node) => match log.entries[usize::from(log.held(node))] {
                Entry::Membership(author, voters)
                    if self.has(Safeguard::JointMembership)
                        && !voters::accepts(log, node, author, voters) =>
                {
                    state.fault = Some(Fault::RefusedMembership);
                }
                _ => state.log.replicate(node),
            },
            Action::Elect(node) => {
                state.log.elect(node)?;
                state.fault = (log.held(node) < log.committed).then_some(Fault::LostCommit);
                (state.leased, state.is_own_response) = ([false; 2], false);
            }
            Action::CreateKey => state.append_once(Entry::CreateKey)?,
            Action::Acknowledge { silent } => {
                let durability = self.key_durability(before, silent)?;
                (state.response, state.is_own_response) = (Some(durability), true);
                state.fault = (!state.has_reached(durability)).then_some(Fault::FalseDurability);
            }
            Action::GrantLeases => self.grant_leases(&mut state)?,
            Action::ExpireLease => state.leased[log.leader.node.zone().other() as usize] = false,
            Action::ProposeMode(mode) => state.propose_mode(mode)?,
            Action::RequestVoters(voters) => state.append_once(Entry::SetStandings(voters))?,
            Action::Reconcile => state.log.append(match voters::next_entry(log)? {
                Entry::Membership(author, voters) if !self.has(Safeguard::JointMembership) => {
                    Entry::Membership(author, Voters::only(voters.new))
                }
                entry => entry,
            }),
            Action::Forge { to, voters } => {
                require(
                    !self.has(Safeguard::MembershipApproval)
                        || voters::accepts(log, to, log.leader, voters),
                )?;
                state.fault = Some(Fault::ForgedMembership);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        let mut properties = vec![
            always("a write is as durable as its response says", |_, s| {
                s.fault != Some(Fault::FalseDurability)
            }),
            always("a zone with a sync lease has every acknowledged write", |_, s| {
                let is_kept = |zone| !s.leased[zone as usize] || s.copies().has_zone(zone);
                s.response.is_none() || Zone::DATA.into_iter().all(is_kept)
            }),
            always("a leader has every committed entry", |_, s| s.fault != Some(Fault::LostCommit)),
            sometimes("both zones have leases after an election and a write to both", |_, s| {
                s.response == Some(Durability::EveryZone)
                    && s.leased == [true; 2]
                    && s.log.leader.term > 0
            }),
            sometimes("a write has one copy outside", |_, s| {
                s.response == Some(Durability::SingleCopyOutside)
            }),
        ];
        properties.extend(if self.bounds.change_to.is_some() {
            voter_properties()
        } else {
            mode_properties()
        });
        properties
    }
}

fn mode_properties() -> Vec<Property<Search>> {
    let sometimes = Property::<Search>::sometimes;
    vec![
        sometimes("a write succeeds without a zone before any change of the mode", |_, s| {
            s.response.is_some() && s.log.latest().revision == 0 && !s.is_in_every_zone()
        }),
        sometimes("a write succeeds in another mode", |_, s| {
            s.response.is_some() && s.log.applied().mode != Mode::Sync
        }),
    ]
}

fn voter_properties() -> Vec<Property<Search>> {
    let (always, sometimes) = (Property::<Search>::always, Property::<Search>::sometimes);
    vec![
        always("followers accept a data node's membership", |_, s| {
            s.fault != Some(Fault::RefusedMembership)
        }),
        always("followers refuse the witness's membership", |_, s| {
            s.fault != Some(Fault::ForgedMembership)
        }),
        sometimes("the witness leads during a change", |_, s| {
            let voters = s.log.applied().voters;
            !s.log.leader.node.is_data() && voters.old != voters.new
        }),
        sometimes("a new leader finishes a change", |search, s| {
            let approvals =
                s.log.entries.iter().filter(|entry| matches!(entry, Entry::ApproveMembership(..)));
            approvals.count() > 1
                && Some(s.log.applied().voters) == search.bounds.change_to.map(Voters::only)
        }),
    ]
}

impl Search {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.bounds.without != Some(safeguard)
    }

    fn status(&self, State { log, leased, .. }: &State, silent: Nodes) -> DurabilityStatus {
        let applied = log.applied();
        let applied = AppliedReplication {
            mode: applied.mode.into(),
            has_watermark: true,
            revision: Revision::new(applied.revision.into()).ok(),
            ..self.initial.clone()
        };
        let is_leased = |zone: &Zone| leased[*zone as usize] && self.has(Safeguard::LeasedZone);
        let leased = Zone::DATA.into_iter().filter(is_leased).map(Zone::name).collect();
        evaluate_durability(&View { leased, ..log.view(silent) }, &applied)
    }

    /// Returns the durability with which the key passes the gate, if it does.
    fn key_durability(&self, state: &State, silent: Nodes) -> Option<Durability> {
        let index = state.log.applied().key?;
        let durability = self.status(state, silent).of(index.into());
        durability.or((!self.has(Safeguard::Gate)).then_some(Durability::EveryZone))
    }

    fn grant_leases(&self, state: &mut State) -> Option<()> {
        let (view, applied) = (state.log.view(Nodes::NONE), state.log.applied());
        let first = view.applied_in_term.filter(|_| self.has(Safeguard::FirstEntry));
        require(first.is_some() || !self.has(Safeguard::FirstEntry))?;
        // A leader knows only of the acknowledgements in its own term.
        let own = state.response.and(applied.key).filter(|_| state.is_own_response);
        let own = own.map(u64::from).filter(|_| self.has(Safeguard::CompleteZone));
        let (acknowledged, mode) = (first.max(own).unwrap_or(0), applied.mode.into());
        for (name, _) in complete_zones(&view, &mode, acknowledged) {
            let zone = Zone::DATA.into_iter().find(|zone| zone.name() == *name)?;
            state.leased[zone as usize] = true;
        }
        Some(())
    }
}

impl State {
    fn append_once(&mut self, entry: Entry) -> Option<()> {
        (!self.log.entries.contains(&entry)).then(|| self.log.append(entry))
    }

    fn propose_mode(&mut self, mode: Mode) -> Option<()> {
        let applied = self.log.applied();
        require(ProductMode::from(applied.mode).may_become(&mode.into()))?;
        self.append_once(Entry::SetMode { mode, revision: applied.revision })
    }

    /// Returns the nodes that have the committed key on disk.
    fn copies(&self) -> Nodes {
        self.log.applied().key.map_or(Nodes::NONE, |index| self.log.holders(index))
    }

    /// Returns whether a voter has the key in each data zone that has voters.
    fn is_in_every_zone(&self) -> bool {
        let (voters, leader) = (self.log.latest().voters.all(), self.log.leader.node);
        let copies = self.copies().filter(|node| voters.has(node) || node == leader);
        Zone::DATA.into_iter().all(|zone| copies.has_zone(zone) || !voters.has_zone(zone))
    }

    fn has_reached(&self, durability: Durability) -> bool {
        let own = self.log.leader.node.zone();
        let outside = self.copies().iter().filter(|node| node.zone() != own).count();
        match durability {
            Durability::EveryZone => self.is_in_every_zone() && outside >= 2,
            Durability::SingleCopyOutside => self.is_in_every_zone() && outside >= 1,
            Durability::SingleZone => true,
        }
    }
}
