//! The watermark: one key is created in a 1+1+1 cluster whose witness lies.
//!
//! The witness may acknowledge an entry that it does not have, and send any watermark. As leader,
//! it may call any entry committed, even one that a later leader replaces. Messages arrive in any
//! order, and a node may forget its watermark.

use std::hash::{Hash, Hasher};

use stateright::{Model, Property};
use twinkeep_core::replication::Durability;
use twinkeep_raft::decisions::{self, Usable, evaluate_durability};
use twinkeep_raft::types::{LeaderId, LogId};
use twinkeep_raft::{AppliedReplication, Replication};

use crate::nodes::{Node, Nodes};
use crate::{Report, Safeguard, require};

const DATA: [Node; 2] = [Node::A1, Node::B1];
/// The index of the key. A leader that lacks it puts its own first entry there.
const KEY: u64 = 1;
const TERMS: u64 = 3;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Watermark {
    /// The negative control.
    pub without: Option<Safeguard>,
}

impl Watermark {
    /// Runs the search.
    pub fn check(self) -> Report {
        let initial = Replication::default().applied().borrow().clone();
        let applied = AppliedReplication { has_watermark: true, ..initial };
        Report::of(Search { bounds: self, applied })
    }
}

struct Search {
    bounds: Watermark,
    applied: AppliedReplication,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    term: u64,
    leader: Node,
    /// The term of the entry that each data node has at the key's index. Term 0 is the key.
    disks: [Option<u64>; 2],
    is_applied: [bool; 2],
    usable: [Known; 2],
    /// The strongest label with which a data node's gate has released the key.
    released: Option<Durability>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Known(Usable);

// openraft's ids are not `Hash`.
impl Hash for Known {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Replicate(usize),
    /// The witness claims to have the entry, or as leader to have committed it.
    Apply(usize),
    Release {
        is_zone_overdue: bool,
    },
    Announce {
        from: usize,
    },
    Forge {
        to: usize,
        term: u64,
    },
    Forget(usize),
    Elect(Node),
}

fn leader_id(term: u64) -> LeaderId {
    LeaderId { term, node_id: 1 }
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (is_applied, usable, released) = Default::default();
        let disks = [Some(0), None];
        vec![State { term: 0, leader: Node::A1, disks, is_applied, usable, released }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Node::A1, Node::B1, Node::W].map(Elect));
        actions.extend([false, true].map(|is_zone_overdue| Release { is_zone_overdue }));
        for node in 0..DATA.len() {
            actions.extend([Replicate(node), Apply(node), Announce { from: node }, Forget(node)]);
            actions.extend((0..TERMS).map(|term| Forge { to: node, term }));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let leader = DATA.iter().position(|node| *node == state.leader);
        match action {
            Action::Replicate(to) => {
                require(!state.is_applied[to])?;
                state.disks[to] = Some(state.disks[leader?]?);
            }
            Action::Apply(node) => {
                require(leader.is_none_or(|leader| state.disks[leader] == state.disks[node]))?;
                state.is_applied[node] = true;
                state.usable[node].0.apply(LogId::new(leader_id(state.disks[node]?), KEY));
                if !self.has(Safeguard::Marker) {
                    state.usable[node].0.release(KEY);
                }
            }
            Action::Release { is_zone_overdue } => {
                self.release(&mut state, leader?, is_zone_overdue)?;
            }
            Action::Announce { from } => {
                let mut watermark = state.usable[from].0.watermark()?;
                if !self.has(Safeguard::WatermarkLog) {
                    watermark.leader = leader_id(state.disks[1 - from]?);
                }
                state.usable[1 - from].0.announce(watermark);
            }
            Action::Forge { to, term } => {
                require(!self.has(Safeguard::WatermarkSender))?;
                let forged = decisions::Watermark { leader: leader_id(term), index: KEY };
                state.usable[to].0.announce(forged);
            }
            Action::Forget(node) => {
                (state.usable[node], state.is_applied[node]) = Default::default();
            }
            // The witness votes for anyone.
            Action::Elect(node) => {
                (state.term, state.leader) = (state.term + 1, node);
                require(state.term < TERMS)?;
                if let Some(node) = DATA.iter().position(|data| *data == node) {
                    state.disks[node].get_or_insert(state.term);
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("a usable key was released by a data leader", |_, s| {
                s.released.is_some() || !(0..DATA.len()).any(|node| s.may_use(node))
            }),
            always("only SINGLE_ZONE relies on the witness", |_, s| {
                s.released.is_none_or(|label| label == Durability::SingleZone)
                    || s.disks.iter().all(|disk| disk.is_some())
            }),
            sometimes("both zones use the key after an election", |_, s| {
                s.term > 0 && s.may_use(0) && s.may_use(1)
            }),
            sometimes("the witness has made the logs diverge", |_, s| {
                s.is_applied == [true; 2] && s.disks[0] != s.disks[1]
            }),
        ]
    }
}

impl Search {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.bounds.without != Some(safeguard)
    }

    fn release(&self, state: &mut State, leader: usize, is_zone_overdue: bool) -> Option<()> {
        require(state.is_applied[leader])?;
        let other = DATA[1 - leader];
        let is_copied = state.disks[0] == state.disks[1];
        let voters = Nodes::of([Node::A1, Node::B1, Node::W]);
        let overdue = Nodes::of(is_zone_overdue.then_some(other));
        let mut view = DATA[leader].view(voters, overdue, |n| u64::from(n != other || is_copied));
        if !self.has(Safeguard::DataCopies) {
            view.others[1] = decisions::Voter { matched: Some(KEY), ..view.others[0].clone() };
        }
        let label = evaluate_durability(&view, &self.applied).of(KEY)?;
        state.usable[leader].0.release(KEY);
        if state.disks[leader] == Some(0) {
            state.released = Some(state.released.map_or(label, |earlier| earlier.min(label)));
        }
        Some(())
    }
}

impl State {
    fn may_use(&self, node: usize) -> bool {
        self.is_applied[node] && self.disks[node] == Some(0) && self.usable[node].0.up_to() >= KEY
    }
}
