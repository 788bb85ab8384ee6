//! Peer confirmation: nodes stop and start in any order, before and after a forced recovery.

use stateright::{Model, Property};
use twinkeep_raft::decisions::PeerConfirmation;

use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require};

/// The bounds of a search in which operators may recover zone B without zone A and the witness.
#[derive(Clone, Copy, Debug)]
pub struct LostZone {
    /// The negative control.
    pub without: Option<Safeguard>,
}

impl LostZone {
    /// Runs the search.
    pub fn check(self) -> Report {
        Report::of(Search { bounds: self })
    }
}

struct Search {
    bounds: LostZone,
}

/// The nodes of the old incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    phases: [Phase; 5],
    is_recovered: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Down,
    Waiting(PeerConfirmation),
    Participating,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Start(Node),
    Stop(Node),
    Hear { node: Node, from: Node },
    Recover,
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let running = state.nodes(|phase| *phase != Phase::Down);
        if running.iter().all(|node| node.zone() == Zone::B) {
            actions.push(Action::Recover);
        }
        for node in Nodes::ALL.iter().filter(|node| !state.is_recovered || node.zone() != Zone::B) {
            actions.push(if running.has(node) { Action::Stop(node) } else { Action::Start(node) });
            actions.extend(running.iter().map(|from| Action::Hear { node, from }));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Start(node) => {
                let own_zone = node.is_data().then(|| node.zone().name());
                state.phases[node as usize] = Phase::Waiting(PeerConfirmation::of(own_zone));
            }
            Action::Stop(node) => state.phases[node as usize] = Phase::Down,
            Action::Hear { node, from } => {
                require(from != node && from.is_data())?;
                let Phase::Waiting(heard) = &mut state.phases[node as usize] else { return None };
                heard.record_peer(
                    from.zone().name(),
                    before.phases[from as usize] == Phase::Participating,
                );
                if heard.is_satisfied(&Zone::DATA.map(Zone::name).into())
                    || self.bounds.without == Some(Safeguard::PeerConfirmation)
                {
                    state.phases[node as usize] = Phase::Participating;
                }
            }
            Action::Recover => state = State { is_recovered: true, ..State::default() },
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("the lost side has no quorum after a recovery", |_, s| {
                !s.is_recovered || !s.has_quorum()
            }),
            sometimes("a stopped cluster regains its quorum", |_, s| s.has_quorum()),
            sometimes("the whole lost side restarts", |_, s| {
                s.is_recovered && s.nodes(|phase| *phase != Phase::Down).is_majority_of(Nodes::ALL)
            }),
        ]
    }
}

impl State {
    fn nodes(&self, keep: impl Fn(&Phase) -> bool) -> Nodes {
        Nodes::ALL.filter(|node| keep(&self.phases[node as usize]))
    }

    fn has_quorum(&self) -> bool {
        self.nodes(|phase| *phase == Phase::Participating).is_majority_of(Nodes::ALL)
    }
}
