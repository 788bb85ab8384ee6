//! The replication mode and the durability marker, as this node has applied them. The marker is the
//! log index up to which new key versions may be used.
//!
//! Both are cached in memory, since every use of a key reads the marker. The cache is updated after
//! the commit that changed them and before anyone is notified of that commit, so it is never ahead
//! of the state and never behind a response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::freshness::LEASE_DEFAULT;
use twinkeep_core::id::Revision;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::record::{ClusterRecord, Record, ReplicationRecord};
use twinkeep_core::replication::{Mode, usable_up_to};
use twinkeep_core::state::{Fault, Read};

use crate::lease::millis;

/// The replication mode and the marker, as applied here.
#[derive(Debug)]
pub struct Replication {
    usable_up_to: AtomicU64,
    freshness_lease_ms: AtomicU64,
    applied: watch::Sender<Applied>,
    unmarked: watch::Sender<Unmarked>,
}

/// The range of entries that are waiting for the marker, or that last waited for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unmarked {
    /// The first such entry. Once the marker has passed it, any later entry may be the next.
    first: u64,
    pub(crate) last: u64,
}

impl Unmarked {
    /// Returns whether a marker up to `upto` is worth proposing: it would make a key version usable
    /// that the current marker does not.
    pub(crate) fn is_due(self, usable_up_to: u64, upto: u64) -> bool {
        usable_up_to < upto && usable_up_to < self.last && self.first <= upto
    }
}

/// The replication mode and the marker at one point of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Whether the cluster is initialized.
    pub is_initialized: bool,
    /// The replication mode: the guarantee for acknowledged writes.
    pub mode: Mode,
    /// Counts changes of the mode; `None` before the first.
    pub revision: Option<Revision>,
    /// Since when the mode holds, by the replicated clock, milliseconds since the Unix epoch; 0
    /// before the first change.
    pub since_ms: u64,
    /// The log entry that changed the mode; 0 before the first change.
    pub mode_index: u64,
    /// The last entry that the marker covers.
    pub usable_up_to: u64,
    /// How long a node's state counts as fresh.
    pub freshness_lease: Duration,
    /// The preferred and the drained zone.
    pub leadership: Leadership,
    /// Counts the operator's commands about those zones; `None` before the first.
    pub leadership_revision: Option<Revision>,
    /// The applied index at which these values were read.
    pub as_of: u64,
}

impl Default for Replication {
    /// The state before the cluster is initialized: no key version may be used.
    fn default() -> Self {
        let applied = Applied {
            is_initialized: false,
            mode: Mode::Sync,
            revision: None,
            since_ms: 0,
            mode_index: 0,
            usable_up_to: 0,
            freshness_lease: LEASE_DEFAULT,
            leadership: Leadership::default(),
            leadership_revision: None,
            as_of: 0,
        };
        Self {
            usable_up_to: AtomicU64::new(0),
            freshness_lease_ms: AtomicU64::new(millis(LEASE_DEFAULT)),
            applied: watch::Sender::new(applied),
            unmarked: watch::Sender::new(Unmarked::default()),
        }
    }
}

impl Replication {
    /// Reads mode and marker again, from a state that has applied entries up to `as_of`.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub(crate) fn refresh(
        &self,
        state: &(impl Read + ?Sized),
        as_of: Option<u64>,
    ) -> Result<(), Fault> {
        let cluster = ClusterRecord::load(state, &())?;
        if let Some(cluster) = &cluster {
            // Fails if a snapshot from a newer release raised the version, or if an older binary
            // was started.
            cluster.version.check_understood()?;
        }
        let record = ReplicationRecord::load(state, &())?;
        let (revision, since_ms, mode_index) = match &record {
            Some(record) => (Some(record.revision), record.since_ms, record.index),
            None => (None, 0, 0),
        };
        let (leadership, leadership_revision) = Leadership::read(state)?;
        let applied = Applied {
            is_initialized: cluster.is_some(),
            freshness_lease: {
                let cluster = cluster.as_ref();
                cluster.map_or(LEASE_DEFAULT, ClusterRecord::freshness_lease)
            },
            mode: record.map_or(Mode::Sync, |record| record.mode),
            revision,
            since_ms,
            mode_index,
            usable_up_to: match is_off(Guarantee::Marker) {
                true => u64::MAX,
                false => usable_up_to(state)?,
            },
            leadership,
            leadership_revision,
            as_of: as_of.unwrap_or(0),
        };
        self.usable_up_to.store(applied.usable_up_to, Ordering::Release);
        self.freshness_lease_ms.store(millis(applied.freshness_lease), Ordering::Release);
        self.applied.send_if_modified(|current| {
            let changed = *current != applied;
            *current = applied;
            changed
        });
        Ok(())
    }

    /// Records that only the marker has changed, in a state that has applied entries up to `as_of`.
    pub(crate) fn marked(&self, upto: u64, as_of: u64) {
        let usable_up_to = if is_off(Guarantee::Marker) { u64::MAX } else { upto };
        self.usable_up_to.store(usable_up_to, Ordering::Release);
        self.applied.send_modify(|current| {
            current.usable_up_to = usable_up_to;
            current.as_of = as_of;
        });
    }

    /// Records that entries from `first` to `last` created key versions, or may have. They need a
    /// marker even if no caller is waiting.
    pub(crate) fn await_marker(&self, first: u64, last: u64) {
        let usable_up_to = self.usable_up_to();
        self.unmarked.send_if_modified(|unmarked| {
            let before = *unmarked;
            if before.last > usable_up_to {
                // A leader whose last entries were truncated may have recorded one of them, so a
                // waiting entry can have a lower index.
                unmarked.first = before.first.min(first);
            } else if before.last < last {
                unmarked.first = first;
            }
            unmarked.last = before.last.max(last);
            *unmarked != before
        });
    }

    /// Watches the entries that wait for their marker.
    pub(crate) fn unmarked(&self) -> watch::Receiver<Unmarked> {
        self.unmarked.subscribe()
    }

    /// Returns the index up to which created key versions may be used.
    #[must_use]
    pub fn usable_up_to(&self) -> u64 {
        self.usable_up_to.load(Ordering::Acquire)
    }

    /// Returns how long a node's state counts as fresh.
    #[must_use]
    pub fn freshness_lease(&self) -> Duration {
        Duration::from_millis(self.freshness_lease_ms.load(Ordering::Acquire))
    }

    /// Watches mode and marker.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_is_due_once_it_covers_an_entry_that_waits() {
        let replication = Replication::default();
        let is_due = |upto| {
            let unmarked = *replication.unmarked().borrow();
            unmarked.is_due(replication.usable_up_to(), upto)
        };
        let marked = |upto| replication.usable_up_to.store(upto, Ordering::Release);
        assert!(!is_due(9), "nothing waits");
        replication.await_marker(10, 12);
        assert!(!is_due(9), "it would cover none of them");
        assert!(is_due(10) && is_due(12));
        marked(11);
        assert!(!is_due(11) && is_due(12));
        marked(12);
        assert!(!is_due(13));
        replication.await_marker(15, 15);
        assert!(!is_due(14) && is_due(15), "what was marked before does not count");
        replication.await_marker(14, 14);
        assert!(is_due(14), "an entry in the place of one that was lost");
    }
}
