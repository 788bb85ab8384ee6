//! Which new key versions this node may use (ADR 123).
//!
//! A version is usable once a leader's zone gate has released the entry that created it. Data nodes
//! tell each other the last such index, the *watermark*, in messages that they send anyway. It
//! covers only committed entries, so it stays true under later leaders. A node that forgets it only
//! refuses new versions for longer.
//!
//! A watermark names an index, not the entry's contents. A witness that leads can send a node an
//! entry under an earlier leader's id, and a watermark for that index then covers it.

use crate::types::{LeaderId, LogId};

/// A data node's statement that the entries up to an index were released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watermark {
    /// The leader that wrote the sender's last applied entry. Two nodes with an entry of the same
    /// leader have the same log up to the earlier of those entries, unless an id was forged.
    pub leader: LeaderId,
    /// The last released entry.
    pub index: u64,
}

/// What a node knows to be released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usable {
    up_to: u64,
    applied: Option<LogId>,
    /// The newest watermark, which may cover entries that are not applied here yet.
    announced: Option<Watermark>,
}

impl Usable {
    /// Returns the index up to which created key versions may be used.
    #[must_use]
    pub fn up_to(&self) -> u64 {
        self.up_to
    }

    /// Returns the last applied entry, or zero.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index)
    }

    /// Returns the watermark to send to other nodes.
    #[must_use]
    pub fn watermark(&self) -> Option<Watermark> {
        self.applied.map(|id| Watermark { leader: id.leader_id, index: self.up_to.min(id.index) })
    }

    /// Records that this node's own entries up to `index` are released.
    pub fn release(&mut self, index: u64) {
        self.up_to = self.up_to.max(index);
    }

    /// Records the last applied entry.
    pub fn apply(&mut self, id: LogId) {
        self.applied = Some(id);
        if let Some(announced) = self.announced {
            self.announce(announced);
        }
    }

    /// Records a data node's watermark. It counts only while both nodes' last applied entries are
    /// from the same leader.
    pub fn announce(&mut self, watermark: Watermark) {
        self.announced = self.announced.max(Some(watermark));
        if let Some(applied) = self.applied.filter(|id| id.leader_id == watermark.leader) {
            self.release(watermark.index.min(applied.index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    #[test]
    fn watermark_counts_once_its_entries_are_applied() {
        let mut usable = Usable::default();
        usable.apply(LogId::new(leader(1), 5));
        usable.announce(Watermark { leader: leader(1), index: 8 });
        assert_eq!(usable.up_to(), 5);
        usable.apply(LogId::new(leader(1), 9));
        assert_eq!(usable.watermark(), Some(Watermark { leader: leader(1), index: 8 }));
        usable.announce(Watermark { leader: leader(1), index: 2 });
        assert_eq!(usable.up_to(), 8, "a late message does not lower it");
    }

    #[test]
    fn watermark_does_not_cover_another_leaders_entries() {
        let mut usable = Usable::default();
        usable.announce(Watermark { leader: leader(2), index: 8 });
        usable.apply(LogId::new(leader(1), 7));
        assert_eq!(usable.up_to(), 0);
        usable.announce(Watermark { leader: leader(1), index: 6 });
        assert_eq!(usable.up_to(), 6);
        usable.apply(LogId::new(leader(3), 9));
        assert_eq!(usable.up_to(), 6);
    }
}
