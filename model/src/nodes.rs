//! The nodes and zones of a 2+2+1 cluster, in types that are cheap to copy and hash.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use twinkeep_core::name::ZoneName;
use twinkeep_raft::Timing;
use twinkeep_raft::decisions::{Progress, View, Voter};
use twinkeep_raft::timing::{SILENCE_MAX, SYNC_LEASE};

/// A zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Zone {
    /// The data zone of the first leader.
    A,
    /// The other data zone.
    B,
    /// The witness's site.
    Witness,
}

impl Zone {
    pub(crate) const DATA: [Self; 2] = [Self::A, Self::B];

    /// Returns the other data zone.
    pub(crate) fn other(self) -> Self {
        if self == Self::A { Self::B } else { Self::A }
    }

    pub(crate) fn name(self) -> ZoneName {
        static NAMES: LazyLock<[ZoneName; 3]> =
            LazyLock::new(|| ["a", "b", "w"].map(|name| name.parse().expect("a valid name")));
        NAMES[self as usize].clone()
    }
}

/// A node, named after its zone. `A1` is the first leader, and `W` is the witness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants are only names")]
pub enum Node {
    A1,
    A2,
    B1,
    B2,
    W,
}

impl Node {
    pub(crate) const ALL: [Self; 5] = [Self::A1, Self::A2, Self::B1, Self::B2, Self::W];

    pub(crate) fn id(self) -> u64 {
        self as u64 + 1
    }

    pub(crate) fn zone(self) -> Zone {
        match self {
            Self::A1 | Self::A2 => Zone::A,
            Self::B1 | Self::B2 => Zone::B,
            Self::W => Zone::Witness,
        }
    }

    pub(crate) fn is_data(self) -> bool {
        self != Self::W
    }

    /// Returns this node's view as an established leader that has applied its whole log. `held`
    /// returns a node's last index. The wait for the `silent` nodes is over.
    pub(crate) fn view(self, voters: Nodes, silent: Nodes, held: impl Fn(Self) -> u64) -> View {
        let others = voters.iter().filter(|node| *node != self).map(|node| Voter {
            zone: node.zone().name(),
            is_data: node.is_data(),
            matched: Some(held(node)),
            silent_for: Some(if silent.has(node) { SILENCE_MAX } else { Duration::ZERO }),
            progress: Progress::KeepingUp,
            wait_left: if silent.has(node) { Duration::ZERO } else { SYNC_LEASE },
        });
        View {
            own_zone: self.zone().name(),
            others: others.collect(),
            applied: Some(held(self)),
            applied_in_term: Some(held(self)),
            last_index: held(self),
            led_for: SILENCE_MAX,
            first_response_timeout: Timing::DEFAULT.first_response_timeout(false),
            has_lost_quorum: false,
            leased: Vec::new(),
        }
    }
}

/// A set of nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Nodes(u8);

impl Nodes {
    /// All five nodes.
    pub const ALL: Self = Self(0b1_1111);
    pub(crate) const NONE: Self = Self(0);

    /// Collects nodes into a set.
    pub fn of(nodes: impl IntoIterator<Item = Node>) -> Self {
        Self(nodes.into_iter().fold(0, |set, node| set | (1 << node as u8)))
    }

    pub(crate) fn from_ids(ids: &BTreeSet<u64>) -> Self {
        Self::ALL.filter(|node| ids.contains(&node.id()))
    }

    pub(crate) fn ids(self) -> BTreeSet<u64> {
        self.iter().map(Node::id).collect()
    }

    pub(crate) fn has(self, node: Node) -> bool {
        self.0 & (1 << node as u8) != 0
    }

    pub(crate) fn has_zone(self, zone: Zone) -> bool {
        self.iter().any(|node| node.zone() == zone)
    }

    pub(crate) fn insert(&mut self, node: Node) {
        self.0 |= 1 << node as u8;
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Node> {
        Node::ALL.into_iter().filter(move |node| self.has(*node))
    }

    pub(crate) fn filter(self, keep: impl Fn(Node) -> bool) -> Self {
        Self::of(self.iter().filter(|node| keep(*node)))
    }

    pub(crate) fn subsets(self) -> impl Iterator<Item = Self> {
        (0..=self.0).filter(move |set| set & !self.0 == 0).map(Self)
    }

    pub(crate) fn is_majority_of(self, voters: Self) -> bool {
        2 * (self.0 & voters.0).count_ones() > voters.0.count_ones()
    }
}

impl fmt::Debug for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
