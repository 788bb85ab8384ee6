//! The replication mode and the usable key versions, as this node has applied them.
//!
//! Both are cached in memory, since every use of a key reads the latter. The cache is updated after
//! the commit that changed them and before anyone is notified of that commit, so it is never ahead
//! of the state and never behind a response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::freshness::LEASE_DEFAULT;
use twinkeep_core::id::Revision;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record, ReplicationRecord};
use twinkeep_core::replication::{Mode, usable_up_to};
use twinkeep_core::state::{Fault, Read};

use crate::lease::millis;
use crate::watermark::{Usable, Watermark};

/// The first cluster version with watermarks and a bounded wait for the other zone.
const WATERMARK_SINCE: ClusterVersion = ClusterVersion(27);

/// The replication mode and the usable key versions, as applied here.
#[derive(Debug)]
pub struct Replication {
    usable_up_to: AtomicU64,
    freshness_lease_ms: AtomicU64,
    applied: watch::Sender<Applied>,
    /// Notifies only when more versions become usable.
    usable: watch::Sender<Usable>,
    /// The last entry that created key versions, or may have. Only markers need it.
    pub(crate) last_created: AtomicU64,
}

/// The replication settings at one point of the log.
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
    /// Whether watermarks make key versions usable, and writes may succeed without a zone in sync
    /// mode. At earlier cluster versions, nodes rely on markers and on the mode.
    pub has_watermark: bool,
    /// How long a node's state counts as fresh.
    pub freshness_lease: Duration,
    /// The preferred and the drained zone.
    pub leadership: Leadership,
    /// Counts the operator's commands about those zones; `None` before the first.
    pub leadership_revision: Option<Revision>,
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
            has_watermark: false,
            freshness_lease: LEASE_DEFAULT,
            leadership: Leadership::default(),
            leadership_revision: None,
        };
        Self {
            usable_up_to: AtomicU64::new(0),
            freshness_lease_ms: AtomicU64::new(millis(LEASE_DEFAULT)),
            applied: watch::Sender::new(applied),
            usable: watch::Sender::default(),
            last_created: AtomicU64::new(0),
        }
    }
}

impl Replication {
    /// Reads the settings and the stored marker again.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub(crate) fn refresh(&self, state: &(impl Read + ?Sized)) -> Result<(), Fault> {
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
            has_watermark: cluster.is_some_and(|cluster| cluster.version >= WATERMARK_SINCE),
            leadership,
            leadership_revision,
        };
        let marker = if is_off(Guarantee::Marker) { u64::MAX } else { usable_up_to(state)? };
        self.change_usable(|usable| usable.release(marker));
        self.freshness_lease_ms.store(millis(applied.freshness_lease), Ordering::Release);
        self.applied.send_if_modified(|current| {
            let changed = *current != applied;
            *current = applied;
            changed
        });
        Ok(())
    }

    /// Changes what is known to be released, and wakes the calls that wait for it.
    pub(crate) fn change_usable(&self, change: impl FnOnce(&mut Usable)) {
        self.usable.send_if_modified(|usable| {
            change(usable);
            self.usable_up_to.swap(usable.up_to(), Ordering::AcqRel) != usable.up_to()
        });
    }

    /// Returns the watermark to send to other nodes; `None` at a cluster version without them.
    pub(crate) fn watermark(&self) -> Option<Watermark> {
        let has_watermark = self.applied.borrow().has_watermark;
        self.usable.borrow().watermark().filter(|_| has_watermark)
    }

    /// Waits until versions that were created up to `index` may be used, and returns an applied
    /// index at which they may.
    pub(crate) async fn until_usable(&self, index: u64) -> u64 {
        let mut usable = self.usable.subscribe();
        // `self` keeps the channel open.
        let usable = usable.wait_for(|usable| usable.up_to() >= index).await;
        usable.map_or(index, |usable| usable.applied_index())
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

    /// Watches the mode and the other settings.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }
}
