//! A node's disk state, its starts and its acknowledgements, with their stored format.

use std::fmt;

use minicbor::{Decode, Encode};

use crate::types::{LeaderId, LogId};

/// The last vote and the last log id on a node's disk.
///
/// Ordered by vote, then by log id. A node that follows a later leader may truncate entries that it
/// acknowledged to an earlier one. Its vote is higher then, so its disk state never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskState {
    /// The candidate or leader. The committed flag is left out, because not every disk stores it.
    pub vote: Option<LeaderId>,
    /// The last entry of the log.
    pub last: Option<LogId>,
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last {
            Some(id) => write!(f, "entry {} of term {}", id.index, id.leader_id.term)?,
            None => f.write_str("no entry")?,
        }
        match self.vote {
            Some(vote) => write!(f, " under the vote of term {}", vote.term),
            None => f.write_str(" and no vote"),
        }
    }
}

/// One run of a node's process, until it restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// Greater than the numbers of the node's earlier starts. 0 for releases without the handshake.
    pub number: u64,
    /// The node's disk state when it started.
    pub disk_state: DiskState,
}

/// What a node is remembered to have acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// The number of the start during which the node acknowledged.
    pub start: u64,
    /// A lower bound on the node's disk state at that time.
    pub held: DiskState,
}

impl Acknowledged {
    /// Returns whether the node acknowledged this during another start, and lacked it at `start`.
    pub fn is_lost_at(&self, start: &Start) -> bool {
        self.start != start.number && self.held > start.disk_state
    }
}

/// A stored [`Acknowledged`]: CBOR `[node, start, [term, leader, true], [entry's term, leader,
/// index]]`, with null for no vote and for an empty log. The third element of the vote is a
/// committed flag that is no longer read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct Row {
    #[n(0)]
    node: u64,
    #[n(1)]
    start: u64,
    #[n(2)]
    vote: Option<(u64, u64, bool)>,
    #[n(3)]
    last: Option<(u64, u64, u64)>,
}

/// The stored acknowledgements: CBOR `[format, rows]`.
#[derive(Encode, Decode)]
struct Table {
    /// 1; others are refused.
    #[n(0)]
    format: u8,
    #[n(1)]
    rows: Vec<Row>,
}

/// Encodes the remembered acknowledgement of each node.
pub(crate) fn encode<'a>(
    remembered: impl IntoIterator<Item = (&'a u64, &'a Acknowledged)>,
) -> Vec<u8> {
    let row = |(node, known): (&u64, &Acknowledged)| Row {
        node: *node,
        start: known.start,
        vote: known.held.vote.map(|vote| (vote.term, vote.node_id, true)),
        last: known.held.last.map(|id| (id.leader_id.term, id.leader_id.node_id, id.index)),
    };
    let rows = remembered.into_iter().map(row).collect();
    minicbor::to_vec(Table { format: 1, rows }).expect("a Vec takes every byte that is written")
}

/// Decodes stored acknowledgements; `None` for bytes of another format.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<(u64, Acknowledged)>> {
    let table: Table = minicbor::decode(bytes).ok()?;
    let known = |row: Row| {
        let vote = row.vote.map(|(term, node_id, _)| LeaderId { term, node_id });
        let last = row.last.map(|(term, node_id, index)| {
            let leader = LeaderId { term, node_id };
            LogId::new(leader, index)
        });
        (row.node, Acknowledged { start: row.start, held: DiskState { vote, last } })
    };
    (table.format == 1).then(|| table.rows.into_iter().map(known).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The disk state of a follower of node 1: its vote in `term`, and the term and index of its
    /// last entry.
    pub(crate) fn disk_state(term: u64, last: Option<(u64, u64)>) -> DiskState {
        let leader = |term| LeaderId { term, node_id: 1 };
        DiskState {
            vote: Some(leader(term)),
            last: last.map(|(term, index)| LogId::new(leader(term), index)),
        }
    }

    #[test]
    fn a_later_vote_outweighs_a_shorter_log() {
        assert!(disk_state(2, Some((1, 7))) > disk_state(1, Some((1, 10))));
        assert!(disk_state(2, Some((2, 8))) > disk_state(2, Some((1, 10))));
        assert!(disk_state(1, Some((1, 7))) < disk_state(1, Some((1, 8))));
        assert!(DiskState::default() < disk_state(0, None));
    }

    #[test]
    fn acknowledgements_round_trip_and_another_format_is_refused() {
        let rows = [
            (2, Acknowledged { start: 9, held: disk_state(3, Some((2, 40))) }),
            (5, Acknowledged { start: 1, held: DiskState::default() }),
        ];
        let bytes = encode(rows.iter().map(|(node, known)| (node, known)));
        assert_eq!(decode(&bytes).unwrap(), rows);
        let other = minicbor::to_vec(Table { format: 2, rows: Vec::new() }).unwrap();
        assert_eq!(decode(&other), None);
        assert_eq!(decode(b"rubbish"), None);
    }
}
