//! The schedule on which the leader saves snapshots to a bucket.
//! Continuous backup also ships the log there.
//!
//! Numbers are stored and signed; they are not reused.

use std::ops::RangeInclusive;

use crate::audit::Bucket;
use crate::clock::UnixMs;
use crate::id::{DestinationId, Epoch, Incarnation, Revision};
use crate::record::{Record, SealedRecord, impl_record};
use crate::state::{Fault, Read, Write};

/// A snapshot that is dated further ahead was saved under a wrong clock, and does not postpone the
/// next snapshot.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// The settings that an operator chooses.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Plan {
    /// Where snapshots are stored.
    #[n(0)]
    pub bucket: Bucket,
    /// Names the bucket's secret, which is sealed like that of an audit destination.
    #[n(1)]
    pub credential: DestinationId,
    /// Length of an interval. Intervals are counted from 1970.
    #[n(2)]
    pub interval_s: u32,
    /// Number of snapshots to keep; 0 keeps all.
    #[n(3)]
    pub keep: u32,
    /// `Some(true)` if the log is shipped too. Off is always
    /// `None`, which keeps the earlier encoding.
    #[n(4)]
    pub continuous: Option<bool>,
}

impl Plan {
    /// Allowed intervals.
    pub const INTERVAL_S: RangeInclusive<u32> = 1..=30 * 86_400;
    /// The largest `keep`.
    pub const KEEP_MAX: u32 = 10_000;

    /// Tells whether the log is shipped too.
    #[must_use]
    pub fn is_continuous(&self) -> bool {
        self.continuous == Some(true)
    }

    /// Returns when the snapshot after the one saved at `saved_ms` is due.
    #[must_use]
    pub fn due_after(&self, saved_ms: UnixMs, now_ms: UnixMs) -> UnixMs {
        if saved_ms.saturating_sub(now_ms) > CLOCK_SKEW_MAX_MS {
            return now_ms;
        }
        let interval_ms = u64::from(self.interval_s.max(1)) * 1000;
        (saved_ms - saved_ms % interval_ms).saturating_add(interval_ms)
    }

    /// Returns the age above which the newest snapshot is too old: an interval, plus time for the
    /// upload and its retries.
    #[must_use]
    pub fn age_max_s(&self) -> u64 {
        let interval_s = u64::from(self.interval_s);
        interval_s + (interval_s / 2).clamp(300, 7200)
    }
}

/// A snapshot that reached the bucket.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Success {
    /// The object's name, without its folder.
    #[n(0)]
    pub name: String,
    /// When the snapshot was taken.
    #[n(1)]
    pub saved_ms: UnixMs,
    /// The object's size.
    #[n(2)]
    pub bytes: u64,
}

/// A failure to save a snapshot, to delete old ones or to ship the log.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Failure {
    /// When it happened.
    #[n(0)]
    pub at_ms: UnixMs,
    /// The node and the cause.
    #[n(1)]
    pub message: String,
}

/// An enabled schedule and its latest results.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Schedule {
    /// The settings.
    #[n(0)]
    pub plan: Plan,
    /// When the schedule was enabled for this bucket.
    #[n(1)]
    pub enabled_ms: UnixMs,
    /// The log index of that change.
    #[n(2)]
    pub enabled_index: u64,
    /// Set by a restore, so that a rehearsal does not write to the production bucket.
    #[n(3)]
    pub is_paused: bool,
    /// The newest snapshot.
    #[n(4)]
    pub success: Option<Success>,
    /// The latest failure since that snapshot.
    #[n(5)]
    pub failure: Option<Failure>,
}

impl Schedule {
    /// Returns when the next snapshot is due; `None` while the schedule is paused.
    #[must_use]
    pub fn due_ms(&self, now_ms: UnixMs) -> Option<UnixMs> {
        let after = |last: &Success| self.plan.due_after(last.saved_ms, now_ms);
        (!self.is_paused).then(|| self.success.as_ref().map_or(now_ms, after))
    }

    /// Returns the age of the newest snapshot, or of the schedule before the first. A date in the
    /// future counts as old.
    #[must_use]
    pub fn age_s(&self, now_ms: UnixMs) -> u64 {
        self.success.as_ref().map_or(self.enabled_ms, |last| last.saved_ms).abs_diff(now_ms) / 1000
    }
}

/// The stored schedule. The record outlives a disabled schedule, so that revisions never repeat.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Backups {
    /// `None` while disabled.
    #[n(0)]
    pub schedule: Option<Schedule>,
    /// Counts changes and results.
    #[n(1)]
    pub revision: Revision,
}

impl Backups {
    /// Returns the stored record, or one without a schedule.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        Ok(Self::load(state, &())?.unwrap_or(Self { schedule: None, revision: Revision::FIRST }))
    }

    /// Tells whether an operator has chosen to have no schedule. A cluster whose backup nobody has
    /// set or disabled still has the first revision.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        self.schedule.is_none() && self.revision != Revision::FIRST
    }

    /// Pauses the schedule of a restored cluster.
    pub fn pause(state: &mut dyn Write) -> Result<(), Fault> {
        let mut backups = Self::current(state)?;
        if let Some(schedule) = &mut backups.schedule {
            schedule.is_paused = true;
            if schedule.plan.is_continuous() {
                LogBackup::delete(state);
            }
            backups.store(state);
        }
        Ok(())
    }
}

impl_record!(Backups in Cluster, b"snapshot-schedule");

/// A command about scheduled snapshots.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct BackupChange {
    /// The change.
    #[n(0)]
    pub edit: BackupEdit,
    /// The revision of [`Backups`] that the proposer saw.
    #[n(1)]
    pub expected: Revision,
}

/// A change to the schedule, or a result that the leader reports.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum BackupEdit {
    /// Enables, updates or resumes the schedule, and replaces its sealed secret.
    #[n(1)]
    Set(#[n(0)] Plan, #[n(1)] Option<Box<SealedRecord>>),
    /// Removes the schedule and its secret.
    #[n(2)]
    Disable,
    /// Records a snapshot.
    #[n(3)]
    Saved(#[n(0)] Success),
    /// Records a failure.
    #[n(4)]
    Failed(#[n(0)] Failure),
    /// Records a snapshot that has a receipt, and replaces [`BackupLinks::objects`].
    #[n(5)]
    SavedWithReceipt(#[n(0)] Success, #[n(1)] Vec<String>),
}

impl BackupChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match &self.edit {
            BackupEdit::Set(..) => ("set the snapshot schedule", None),
            BackupEdit::Disable => ("disable the snapshot schedule", None),
            BackupEdit::Saved(saved) | BackupEdit::SavedWithReceipt(saved, _) => {
                ("record a scheduled snapshot", Some(saved.name.clone()))
            }
            BackupEdit::Failed(_) => ("record a failed snapshot", None),
        }
    }
}

/// The end of the chain of log objects in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LogHead {
    /// The incarnation whose log the chain holds.
    #[n(0)]
    pub incarnation: Incarnation,
    /// The epoch whose root key encrypts the chain.
    #[n(1)]
    pub epoch: Epoch,
    /// The chain holds the entries after this log index.
    #[n(2)]
    pub start: u64,
    /// The log index of its last entry.
    #[n(3)]
    pub last: u64,
    /// SHA-256 of its last object.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub sha256: [u8; 32],
}

/// Log entries that never reached the bucket.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LogGap {
    /// The log index of the last entry that was shipped before the gap.
    #[n(0)]
    pub after: u64,
    /// The log index of the last missing entry.
    #[n(1)]
    pub until: u64,
    /// The time up to which the backup was complete before the gap.
    #[n(2)]
    pub from_ms: UnixMs,
    /// When the next chain began.
    #[n(3)]
    pub until_ms: UnixMs,
}

/// The progress of continuous backup. The row exists exactly while the schedule is continuous and
/// not paused. Row of the cluster table: `log-backup`.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LogBackup {
    /// The end of the chain; `None` before the first object.
    #[n(0)]
    pub head: Option<LogHead>,
    /// Every write that was acknowledged before this time can be restored. Until the first chain
    /// has its snapshot, it is the time when continuous backup was enabled.
    #[n(1)]
    pub complete_ms: UnixMs,
    /// The latest gap.
    #[n(2)]
    pub gap: Option<LogGap>,
    /// Why shipping fails, while it does.
    #[n(3)]
    pub failure: Option<Failure>,
}

impl LogBackup {
    /// The lag above which the backup counts as lagging.
    pub const LAG_MAX_S: u64 = 60;

    /// Returns how far the backup is behind. A date in the future counts as old.
    #[must_use]
    pub fn lag_s(&self, now_ms: UnixMs) -> u64 {
        self.complete_ms.abs_diff(now_ms) / 1000
    }

    /// Deletes the record.
    pub fn delete(state: &mut dyn Write) {
        state.delete(Self::TABLE, &Self::row(&()));
    }
}

impl_record!(LogBackup in Cluster, b"log-backup");

/// The last reported object of a chain.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct ChainEnd {
    /// The id of the last restore before the chain.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub restore: Option<[u8; 16]>,
    /// The object.
    #[n(1)]
    pub head: LogHead,
}

/// The objects that the next receipt names, so that their deletion is noticed (ADR 89). The row
/// outlives a disabled schedule and a restore. Row of the cluster table: `backup-links`.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct BackupLinks {
    /// The bucket that has the objects.
    #[n(0)]
    pub url: String,
    /// The latest chains, oldest first.
    #[n(1)]
    pub chains: Vec<ChainEnd>,
    /// References to the newest receipt, and then to the last objects of other incarnations.
    #[n(2)]
    pub objects: Vec<String>,
}

impl BackupLinks {
    /// Most `chains`.
    pub const CHAINS_MAX: usize = 16;
    /// Most `objects`.
    pub const OBJECTS_MAX: usize = 256;

    /// Returns the links into a plan's bucket.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), plan: &Plan) -> Result<Self, Fault> {
        let stored = Self::load(state, &())?.filter(|links| links.url == plan.bucket.url);
        Ok(stored.unwrap_or_else(|| Self { url: plan.bucket.url.clone(), ..Self::default() }))
    }

    /// Adds a chain, or moves its end.
    pub fn advance(&mut self, end: ChainEnd) {
        let id = |end: &ChainEnd| (end.head.incarnation, end.head.start);
        self.chains.retain(|other| id(other) != id(&end));
        self.chains.push(end);
        self.chains.drain(..self.chains.len().saturating_sub(Self::CHAINS_MAX));
    }
}

impl_record!(BackupLinks in Cluster, b"backup-links");

/// The leader's report of how far it has shipped the log.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LogReport {
    /// The [`Plan::credential`] that the leader used. Every change of the plan replaces it.
    #[n(0)]
    pub credential: DestinationId,
    /// The new progress.
    #[n(1)]
    pub backup: LogBackup,
}
