//! The boot handshake: one of five voters restarts from any earlier state of its disk.
//!
//! An old disk breaks Raft's assumptions, so this model cannot take the log as given. It follows
//! one entry of the leader `A1` and one election for the next term, message by message. A request
//! and its response are one step.

use stateright::{Model, Property};
use twinkeep_raft::Replication;
use twinkeep_raft::decisions::{
    Acknowledged, DiskState, Floor, Start, Verdict, compute_floor, evaluate_durability,
};
use twinkeep_raft::types::{LeaderId, LogId, Vote};

use crate::nodes::{Node, Nodes, Zone};
use crate::{Report, Safeguard, require};

const LEADER: Node = Node::A1;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Boot {
    /// Why peers may not respond to the handshake.
    pub outage: Outage,
    /// The negative control.
    pub without: Option<Safeguard>,
}

/// Why a restarted voter may have to continue with a bare quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// It never has to: three peers respond. Any majority may acknowledge the write.
    None,
    /// A zone may be lost permanently. The write is acknowledged only as `EVERY_ZONE`.
    ZoneLoss(Zone),
    /// Any two peers may be unreachable. The write is acknowledged only as `EVERY_ZONE`.
    Partition,
}

impl Boot {
    /// Runs the search.
    pub fn check(self) -> Report {
        let applied = Replication::default().applied().borrow().clone();
        let sufficient = Nodes::ALL.subsets().filter(|copies| {
            let view = LEADER.view(Nodes::ALL, Nodes::NONE, |node| copies.has(node).into());
            let passes_gate = evaluate_durability(&view, &applied).of(1).is_some();
            copies.is_majority_of(Nodes::ALL) && (passes_gate || self.outage == Outage::None)
        });
        Report::of(Search { bounds: self, sufficient: sufficient.collect() })
    }
}

struct Search {
    bounds: Boot,
    /// The sets of copies with which the leader acknowledges the write.
    sufficient: Vec<Nodes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    pub(crate) has_entry: bool,
    /// Its vote in the next term.
    pub(crate) voted_for: Option<Node>,
}

impl Disk {
    const WITH_ENTRY: Self = Self { has_entry: true, voted_for: None };

    /// Returns whether a peer that remembers the node's acknowledgement of the entry refuses this
    /// disk.
    pub(crate) fn has_lost_entry(self) -> bool {
        let remembered = Acknowledged { start: 1, held: Self::WITH_ENTRY.state() };
        remembered.is_lost_at(&Start { number: 2, disk_state: self.state() })
    }

    fn vote(self) -> Vote {
        self.voted_for.map_or_else(|| Vote::new(1, LEADER.id()), |node| Vote::new(2, node.id()))
    }

    fn state(self) -> DiskState {
        let last = LogId::new(LeaderId { term: 1, node_id: LEADER.id() }, self.has_entry.into());
        DiskState { vote: Some(self.vote().leader_id), last: Some(last) }
    }

    fn floor(self) -> Floor {
        let DiskState { vote, last } = self.state();
        Floor { vote, last }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    disks: [Disk; 5],
    /// The copies of the entry that the leader has counted.
    copies: Nodes,
    election: Option<Election>,
    restarted: Option<(Node, Phase)>,
    /// The nodes that know of the restart.
    informed: Nodes,
    /// Whether the leader has counted a copy that the restart lost.
    has_lost_copy: bool,
    lost_zone: Option<Zone>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Election {
    candidate: Node,
    /// The candidate's disk when it sent its requests. It sends them together, and only once.
    disk: Disk,
    /// Whether those requests name the restart.
    is_informed: bool,
    votes: Nodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The responses so far.
    Waiting([Option<Disk>; 5]),
    Participating {
        floor: Disk,
    },
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Replicate(Node),
    Campaign(Node),
    RequestVote(Node),
    Restart(Node, Disk),
    AnnounceStart(Node),
    /// Before this step, a lost zone is no different from one that gets no messages.
    Participate {
        lost_zone: Option<Zone>,
    },
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            disks: Node::ALL.map(|node| Disk { has_entry: node == LEADER, voted_for: None }),
            copies: Nodes::of([LEADER]),
            election: None,
            restarted: None,
            informed: Nodes::NONE,
            has_lost_copy: false,
            lost_zone: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.push(Participate { lost_zone: None });
        if let Outage::ZoneLoss(zone) = self.bounds.outage {
            actions.push(Participate { lost_zone: Some(zone) });
        }
        for node in Nodes::ALL.iter().filter(|node| state.floor(*node).is_some()) {
            actions.extend([
                Replicate(node),
                Campaign(node),
                RequestVote(node),
                AnnounceStart(node),
            ]);
            // B2 is symmetric to B1, and without an outage all followers are symmetric.
            let is_distinct = match self.bounds.outage {
                Outage::None => node.zone() == Zone::A,
                Outage::ZoneLoss(_) | Outage::Partition => node != Node::B2,
            };
            if state.restarted.is_none() && is_distinct {
                let newest = state.disks[node as usize];
                let earlier = [newest, Disk { voted_for: None, ..newest }, Disk::default()];
                actions.extend(earlier.map(|disk| Restart(node, disk)));
            }
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = *before;
        match action {
            Action::Replicate(node) => self.replicate(&mut state, node)?,
            Action::Campaign(node) => state.campaign(node)?,
            Action::RequestVote(node) => self.request_vote(&mut state, node)?,
            Action::Restart(node, disk) => {
                state.disks[node as usize] = disk;
                if self.has(Safeguard::BootHandshake) {
                    state.restarted = Some((node, Phase::Waiting([None; 5])));
                    state.has_lost_copy = state.copies.has(node) && disk.has_lost_entry();
                } else {
                    state.restarted = Some((node, Phase::Participating { floor: Disk::default() }));
                }
                state.informed.insert(node);
            }
            Action::AnnounceStart(peer) => {
                let (node, Phase::Waiting(mut responses)) = state.restarted? else { return None };
                responses[peer as usize] = Some(state.disks[peer as usize]);
                state.informed.insert(peer);
                // The worst case: no heartbeat has told the followers what the leader counted.
                let is_refused = peer == LEADER && state.has_lost_copy;
                state.restarted = Some((
                    node,
                    if is_refused { Phase::Refused } else { Phase::Waiting(responses) },
                ));
            }
            Action::Participate { lost_zone } => {
                state.lost_zone = lost_zone;
                self.participate(&mut state)?;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("the next leader has every acknowledged write", |search, s| {
                s.won()
                    .is_none_or(|won| won.disk.has_entry || !search.sufficient.contains(&s.copies))
            }),
            sometimes("an old disk is refused", |_, s| {
                matches!(s.restarted, Some((_, Phase::Refused)))
            }),
            sometimes("a leader without the entry is elected", |_, s| {
                s.won().is_some_and(|won| !won.disk.has_entry)
            }),
            sometimes(
                "a voter that lost an acknowledged write helps elect a leader",
                |search, s| {
                    let (Some(won), Some((node, _))) = (s.won(), s.restarted) else { return false };
                    s.has_lost_copy
                        && search.sufficient.contains(&s.copies)
                        && won.is_informed
                        && won.votes.has(node)
                },
            ),
            sometimes("a voter joins with a bare quorum if there is an outage", |search, s| {
                let is_bare =
                    s.informed.iter().count() == 3 || search.bounds.outage == Outage::None;
                is_bare && matches!(s.restarted, Some((_, Phase::Participating { .. })))
            }),
        ]
    }
}

impl Search {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.bounds.without != Some(safeguard)
    }

    /// Exchanges the known starts, and returns whether the receiver processes the request.
    fn admit(&self, state: &mut State, from: Node, is_informed: bool, to: Node) -> bool {
        if is_informed {
            state.informed.insert(to);
        } else if state.informed.has(to) && self.has(Safeguard::StartCheck) {
            state.informed.insert(from);
            return false;
        }
        true
    }

    fn replicate(&self, state: &mut State, to: Node) -> Option<()> {
        state.floor(LEADER)?;
        require(state.disks[LEADER as usize] == Disk::WITH_ENTRY && !state.has_restarted(LEADER))?;
        let is_informed = state.informed.has(LEADER);
        if self.admit(state, LEADER, is_informed, to)
            && state.disks[to as usize].voted_for.is_none()
            && state.floor(to)?.floor().vote_above(&Disk::WITH_ENTRY.vote()).is_none()
        {
            state.disks[to as usize].has_entry = true;
            let is_halted = is_informed && state.has_lost_copy;
            if !is_halted {
                state.copies.insert(to);
            }
        }
        Some(())
    }

    fn request_vote(&self, state: &mut State, to: Node) -> Option<()> {
        let Election { candidate, disk, is_informed, .. } = state.election?;
        state.floor(candidate)?;
        // A restart ends a campaign.
        require(is_informed || !state.has_restarted(candidate))?;
        if self.admit(state, candidate, is_informed, to)
            && (disk.has_entry || !state.disks[to as usize].has_entry)
            && !state.floor(to)?.floor().refuses_candidate(&disk.vote(), disk.state().last)
        {
            state.disks[to as usize].voted_for = Some(candidate);
            state.election.as_mut()?.votes.insert(to);
        }
        Some(())
    }

    fn participate(&self, state: &mut State) -> Option<()> {
        let (node, Phase::Waiting(responses)) = state.restarted? else { return None };
        let response = |peer: Node| Some((peer.id(), responses[peer as usize]?.state()));
        let times_out = self.bounds.outage == Outage::Partition
            || Nodes::ALL
                .iter()
                .all(|peer| response(peer).is_some() || state.floor(peer).is_none());
        let responses = Nodes::ALL.iter().filter_map(response).collect();
        let floor = match compute_floor([&Nodes::ALL.ids()], node.id(), &responses) {
            Verdict::Enough(floor) => floor,
            Verdict::BareQuorum(floor) if times_out => floor,
            Verdict::BareQuorum(_) | Verdict::TooFew => return None,
        };
        let lowest = Disk::default().floor();
        let voted_for = state.election.map(|e| e.candidate).filter(|_| floor.vote > lowest.vote);
        let floor = Disk { has_entry: floor.last > lowest.last, voted_for };
        state.restarted = Some((node, Phase::Participating { floor }));
        Some(())
    }
}

impl State {
    fn campaign(&mut self, candidate: Node) -> Option<()> {
        let disk = Disk { voted_for: Some(candidate), ..self.disks[candidate as usize] };
        require(self.election.is_none())?;
        require(self.floor(candidate)?.floor().is_log_reached_by(&disk.state()))?;
        // A candidate with the entry cannot lose the write. It only shows that elections resume.
        require(
            !disk.has_entry || matches!(self.restarted, Some((_, Phase::Participating { .. }))),
        )?;
        let (is_informed, votes) = (self.informed.has(candidate), Nodes::of([candidate]));
        self.disks[candidate as usize] = disk;
        self.election = Some(Election { candidate, disk, is_informed, votes });
        Some(())
    }

    /// Returns the floor that a node enforces, or `None` if it does not participate.
    fn floor(&self, node: Node) -> Option<Disk> {
        require(self.lost_zone != Some(node.zone()))?;
        match self.restarted.filter(|_| self.has_restarted(node)) {
            None => Some(Disk::default()),
            Some((_, Phase::Participating { floor })) => Some(floor),
            Some((_, Phase::Waiting(_) | Phase::Refused)) => None,
        }
    }

    fn has_restarted(&self, node: Node) -> bool {
        self.restarted.is_some_and(|(restarted, _)| restarted == node)
    }

    fn won(&self) -> Option<Election> {
        self.election.filter(|election| election.votes.is_majority_of(Nodes::ALL))
    }
}
