//! This node's input to [`twinkeep_core::health`]: the probe of its disk, and its view of the
//! cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use twinkeep_core::health::{Disk, Report, View};
use twinkeep_core::machine::Machine;
use twinkeep_state::command::Command;

use super::Shared;
use crate::freshness::Freshness;
use crate::observe::{majority_acked_at, observe};
use crate::timing::SILENCE_MAX;

/// The pause between two probes of the disk. An idle node would not notice a fault without them.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A disk is slow if this many of its last five probes were, or while one takes [`SILENCE_MAX`].
const SLOW_PROBES_MIN: usize = 3;
/// A disk hangs if it has work and completes no write for this long. A probe's own time does not
/// tell, because a probe also waits for the sync in progress.
const HUNG_AFTER: Duration = Duration::from_secs(3);
/// With less free space, the next flush of a database may fail and stop the node.
const FREE_BYTES_MIN: u64 = 64 << 20;
/// Two `Hello` intervals, so that one late response does not drop a report.
pub(super) const REPORT_AGE_MAX: Duration = Duration::from_millis(2200);
/// How long the peers' reports take to reflect that this node is back.
const STARTING_FOR: Duration = Duration::from_secs(3);
/// How long a majority's acknowledgement confirms a leader.
const CONFIRMED_FOR: Duration = Duration::from_secs(2);

/// What this node has measured about itself. Peers get it with each `Hello` response.
#[derive(Default)]
pub(crate) struct Probes {
    disk: Mutex<DiskHistory>,
    /// The disk and certificate status.
    pub(crate) machine: Mutex<Option<Machine>>,
    /// The last report passed to [`super::Node::publish`].
    pub(crate) report: Mutex<Bytes>,
}

impl Probes {
    /// Returns how long the last probe of the disk took.
    pub(super) fn latest_sync(&self) -> Duration {
        self.disk.lock().latest
    }
}

/// The latest probes of the log's disk.
#[derive(Debug, Default)]
struct DiskHistory {
    pending_since: Option<Instant>,
    /// The number of completed writes, and since when entries or a probe have waited for the next.
    waiting: Option<(u64, Instant)>,
    were_slow: [bool; 5],
    /// How long the last probe took.
    latest: Duration,
}

impl DiskHistory {
    fn note_sync(&mut self, is_slow: bool) {
        self.pending_since = None;
        self.were_slow.rotate_right(1);
        self.were_slow[0] = is_slow;
    }

    fn note_progress(&mut self, writes: u64, has_unsynced_entries: bool, now: Instant) {
        let has_work = has_unsynced_entries || self.pending_since.is_some();
        self.waiting.take_if(|(last, _)| *last != writes);
        self.waiting = self.waiting.or(Some((writes, now))).filter(|_| has_work);
    }

    fn state(&self, now: Instant) -> Disk {
        let stalled_for = self.waiting.map_or(Duration::ZERO, |(_, since)| now - since);
        let pending_for = self.pending_since.map_or(Duration::ZERO, |since| now - since);
        let slow = self.were_slow.iter().filter(|was_slow| **was_slow).count();
        if stalled_for >= HUNG_AFTER {
            Disk::Hung
        } else if stalled_for.max(pending_for) >= SILENCE_MAX || slow >= SLOW_PROBES_MIN {
            Disk::Slow
        } else {
            Disk::Working
        }
    }
}

impl super::Node {
    /// Returns whether a sync of this node's log does not return.
    #[must_use]
    pub fn is_disk_hung(&self) -> bool {
        self.shared.watch_disk() == Disk::Hung
    }

    /// Writes an entry that changes nothing, and returns its index. A node that applies it has
    /// stored an entry since this call.
    pub async fn write_probe(&self, deadline: Instant) -> Option<u64> {
        let batch = self.shared.sign_internal(Command::Clock { unix_ms: 0 })?;
        Some(self.propose(batch, deadline).await.ok()?.index)
    }
}

impl Shared {
    /// Notes the disk's progress, and returns its state. Entries that wait show a fault before the
    /// next probe does.
    pub(super) fn watch_disk(&self) -> Disk {
        let (mut history, now) = (self.probes.disk.lock(), Instant::now());
        let has_unsynced_entries = self.disk.synced_index() < self.disk.appended().0;
        history.note_progress(self.disk.completed_writes(), has_unsynced_entries, now);
        history.state(now)
    }

    /// Times a sync of the log at intervals, until the log fails.
    pub(super) async fn probe_disk(self: Arc<Self>) {
        loop {
            let (earlier, _) = self.disk.appended();
            sleep(PROBE_INTERVAL).await;
            let entry =
                if self.disk.appended().0 == earlier { None } else { self.next_entry().await };
            let began = Instant::now();
            self.probes.disk.lock().pending_since = Some(began);
            // A full queue would block this thread.
            while !self.disk.has_room() {
                sleep(POLL_INTERVAL).await;
            }
            let (done, synced) = oneshot::channel();
            let done = Box::new(move |result| drop(done.send(result)));
            match entry {
                Some(index) => self.disk.when_synced(index, done),
                // A log failure stops the node and is reported there.
                None if self.disk.save_notes_then(Vec::new(), done).is_err() => return,
                None => {}
            }
            if synced.await.is_err() {
                return;
            }
            let mut history = self.probes.disk.lock();
            history.latest = began.elapsed();
            history.note_sync(began.elapsed() > self.config.timing.exchange);
        }
    }

    /// Waits for an entry whose sync can serve as the probe. On a slow disk that is in use, a sync
    /// of its own would delay a write.
    async fn next_entry(&self) -> Option<u64> {
        let latest = self.probes.latest_sync();
        let (before, end) = (self.disk.appended().0, Instant::now() + PROBE_INTERVAL);
        while latest > self.config.timing.exchange && Instant::now() < end {
            sleep(POLL_INTERVAL).await;
            if let Some(index) = self.disk.appended().0.filter(|last| Some(*last) != before) {
                return Some(index);
            }
        }
        None
    }

    /// Returns the results of this node's probes.
    pub(crate) fn health_report(&self) -> Report {
        Report {
            disk: self.watch_disk(),
            is_disk_full: self.probes.machine.lock().is_some_and(|machine| {
                machine.disk_size_bytes > 0 && machine.disk_free_bytes < FREE_BYTES_MIN
            }),
            abstains: !self.boot.is_participating(),
            is_starting: self.opened.elapsed() < STARTING_FOR,
            links: self.links.faults(),
        }
    }

    pub(super) fn health(&self) -> View {
        let (node, status) = (self.me.node.get(), self.status());
        let peers = self.links.peer_infos().into_iter();
        let recent = peers.filter(|(_, info)| info.at.elapsed() <= REPORT_AGE_MAX);
        let reports = recent.map(|(peer, info)| (peer, info.health));
        let lagging = status.members.iter().filter(|member| member.lags());
        let freshness = self.fresh.freshness(self.replication.freshness_lease(), &*self.clock);
        View {
            node,
            term: status.term,
            leader: status.leader,
            is_confirmed_leader: self.is_confirmed_leader(),
            is_commit_stalled: self.leading().is_some_and(|it| it.progress.lock().is_commit_late),
            is_stale: !matches!(freshness, Freshness::Fresh),
            lagging: lagging.map(|member| member.node).collect(),
            reports: reports.chain([(node, self.health_report())]).collect(),
        }
    }

    /// Tells whether a majority follows this node. A leader that lost its majority keeps its role.
    fn is_confirmed_leader(&self) -> bool {
        let acked = observe(&self.raft, majority_acked_at);
        self.leads() && acked.is_some_and(|at| at.elapsed() < CONFIRMED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_judged_by_most_of_its_probes_and_by_a_pending_one() {
        let (mut disk, now) = (DiskHistory::default(), Instant::now());
        let states = [true, false, true, true, false, false].map(|is_slow| {
            disk.note_sync(is_slow);
            disk.state(now) == Disk::Slow
        });
        assert_eq!(states, [false, false, false, true, true, false]);
        disk.pending_since = Some(now);
        disk.note_progress(0, false, now);
        let states = [Duration::ZERO, SILENCE_MAX, HUNG_AFTER].map(|time| disk.state(now + time));
        assert_eq!(states, [Disk::Working, Disk::Slow, Disk::Hung]);
    }

    #[test]
    fn disk_hangs_only_by_the_time_since_its_last_write() {
        let (now, sync) = (Instant::now(), Duration::from_secs(2));
        let mut disk = DiskHistory { pending_since: Some(now), ..DiskHistory::default() };
        disk.note_progress(0, true, now);
        // The sync that was in progress ends, and the probe's own begins.
        disk.note_progress(1, true, now + sync);
        assert_eq!(disk.state(now + 2 * sync), Disk::Slow);
        assert_eq!(disk.state(now + sync + HUNG_AFTER), Disk::Hung);
    }
}
