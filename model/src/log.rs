//! Raft as a given log: there is one leader at a time, and every disk holds a prefix of its log.
//!
//! An election is one step, and removes the entries that the winner lacks from all disks. The
//! leader applies an entry as soon as a quorum holds it.

use twinkeep_core::replication::Mode as ProductMode;
use twinkeep_raft::decisions::View;
use twinkeep_raft::types::LeaderId;

use crate::nodes::{Node, Nodes, Zone};
use crate::require;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Entry {
    /// A leader's first entry.
    Blank,
    CreateKey,
    /// A replication mode, with the revision that it expects.
    SetMode {
        mode: Mode,
        revision: u8,
    },
    /// The voters that an operator asks for.
    SetStandings(Nodes),
    ApproveMembership(Leader, Nodes),
    Membership(Leader, Voters),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) term: u8,
    pub(crate) node: Node,
}

impl Leader {
    pub(crate) fn id(self) -> LeaderId {
        LeaderId { term: self.term.into(), node_id: self.node.id() }
    }
}

/// The voters of a membership, which is joint if the two sets differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Voters {
    pub(crate) old: Nodes,
    pub(crate) new: Nodes,
}

impl Voters {
    pub(crate) fn only(nodes: Nodes) -> Self {
        Self { old: nodes, new: nodes }
    }

    pub(crate) fn all(self) -> Nodes {
        self.old.union(self.new)
    }

    fn is_quorum(self, nodes: Nodes) -> bool {
        nodes.is_majority_of(self.old) && nodes.is_majority_of(self.new)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mode {
    Sync,
    Degraded(Zone),
    Recovering(Zone),
}

impl From<Mode> for ProductMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Sync => Self::Sync,
            Mode::Degraded(zone) => Self::Degraded { zone: zone.name() },
            Mode::Recovering(zone) => Self::Recovering { zone: zone.name(), target: 0 },
        }
    }
}

/// The replicated state after a prefix of the log.
pub(crate) struct Applied {
    pub(crate) mode: Mode,
    /// How often the mode has changed.
    pub(crate) revision: u8,
    /// The index of the entry that created the key.
    pub(crate) key: Option<u8>,
    /// The voters according to the node records.
    pub(crate) recorded: Nodes,
    pub(crate) approval: Option<(Leader, Nodes)>,
    pub(crate) voters: Voters,
}

/// Indexes count from 1.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    first_voters: Nodes,
    pub(crate) entries: Vec<Entry>,
    /// The last index on each node's disk.
    held: [u8; 5],
    pub(crate) committed: u8,
    pub(crate) leader: Leader,
    /// The index of the leader's blank entry.
    term_start: u8,
}

impl Log {
    pub(crate) fn new(first_voters: Nodes) -> Self {
        let leader = Leader { term: 0, node: Node::A1 };
        Self {
            first_voters,
            entries: Vec::new(),
            held: [0; 5],
            committed: 0,
            leader,
            term_start: 0,
        }
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        self.entries.push(entry);
        self.replicate(self.leader.node);
    }

    /// Copies the next entry to a node's disk.
    pub(crate) fn replicate(&mut self, node: Node) {
        self.held[node as usize] += 1;
        let index = self.held(node);
        if index >= self.term_start && self.latest().voters.is_quorum(self.holders(index)) {
            self.committed = self.committed.max(index);
        }
    }

    /// Elects a node, if a quorum of the voters in its own log has no longer log.
    pub(crate) fn elect(&mut self, node: Node) -> Option<()> {
        let last = self.held(node);
        let voters = self.state_at(last).voters;
        let granting = Nodes::ALL.filter(|voter| self.held(voter) <= last);
        require(voters.all().has(node) && voters.is_quorum(granting))?;
        self.entries.truncate(last.into());
        self.held = self.held.map(|held| held.min(last));
        self.leader = Leader { term: self.leader.term + 1, node };
        self.term_start = last + 1;
        self.append(Entry::Blank);
        Some(())
    }

    pub(crate) fn held(&self, node: Node) -> u8 {
        self.held[node as usize]
    }

    pub(crate) fn holders(&self, index: u8) -> Nodes {
        Nodes::ALL.filter(|node| self.held(node) >= index)
    }

    pub(crate) fn last(&self) -> u8 {
        self.held(self.leader.node)
    }

    pub(crate) fn has_applied_own_term(&self) -> bool {
        self.committed >= self.term_start
    }

    pub(crate) fn view(&self, silent: Nodes) -> View {
        let latest = self.latest();
        View {
            applied: Some(self.committed.into()),
            applied_in_term: self.has_applied_own_term().then_some(self.term_start.into()),
            ..self.leader.node.view(latest.voters.all(), silent, |node| self.held(node).into())
        }
    }

    /// Returns the leader's state.
    pub(crate) fn applied(&self) -> Applied {
        self.state_at(self.committed)
    }

    /// Returns the state that the whole log leads to. Its voters are already in effect.
    pub(crate) fn latest(&self) -> Applied {
        self.state_at(self.last())
    }

    pub(crate) fn state_at(&self, last: u8) -> Applied {
        let mut state = Applied {
            mode: Mode::Sync,
            revision: 0,
            key: None,
            recorded: self.first_voters,
            approval: None,
            voters: Voters::only(self.first_voters),
        };
        for (index, entry) in (1..=last).zip(&self.entries) {
            match *entry {
                Entry::CreateKey => state.key = Some(index),
                Entry::SetMode { mode, revision } if revision == state.revision => {
                    (state.mode, state.revision) = (mode, revision + 1);
                }
                Entry::SetStandings(voters) => state.recorded = voters,
                Entry::ApproveMembership(leader, voters) => state.approval = Some((leader, voters)),
                Entry::Membership(_, voters) => state.voters = voters,
                Entry::Blank | Entry::SetMode { .. } => {}
            }
        }
        state
    }
}
