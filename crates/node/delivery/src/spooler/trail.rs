//! Which records one destination takes, and when its periods end.

use std::io;
use std::sync::Arc;

use metrics::counter;
use twinkeep_audit::record::{Entry, MarkEvent};
use twinkeep_audit::signed::Signer;
use twinkeep_audit::{Identity, Record};
use twinkeep_core::audit::Destination;
use twinkeep_core::record::RestoreRecord;

use crate::alibaba;
use crate::manifest::{Gap, GapReason, Last, Manifest, Restored};
use crate::metrics::DROPPED_RECORDS_TOTAL;
use crate::name::{self, Kind};
use crate::slot::Slot;
use crate::spool::Spool;

/// A period ends early at this size, or at a quarter of the backlog's bound.
const PERIOD_BYTES_MAX: u64 = 64 << 20;
/// A period that starts further in the future was begun by a clock that has been corrected since.
const CLOCK_BACK_MS: u64 = 60_000;

/// What closing a period needs.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) identity: &'a Identity,
    pub(super) nodes: &'a [u64],
    pub(super) restore: Option<&'a RestoreRecord>,
    /// `None` while the node is sealed. Periods then stay open.
    pub(super) signer: Option<&'a dyn Signer>,
}

/// A record, converted once for all destinations.
pub(super) struct Lines<'a> {
    pub(super) record: &'a Record,
    pub(super) json: &'a mut Vec<u8>,
}

pub(super) struct Trail {
    pub(super) destination: Destination,
    pub(super) slot: Arc<Slot>,
    pub(super) spool: Spool,
    bound: u64,
    /// As of the last [`Self::publish`]. The uploader only lowers it.
    closed_bytes: u64,
    open_bytes: u64,
}

impl Trail {
    pub(super) fn open(slot: Arc<Slot>, destination: Destination) -> io::Result<Self> {
        let (spool, closed) = Spool::open(&slot.directory)?;
        let oldest = closed
            .first()
            .map(|closed| crate::uploader::read_manifest(&slot.directory, closed.number));
        let delivered_until_ms = match oldest {
            Some(Ok((manifest, _))) if manifest.number > 1 => manifest.start_unix_ms,
            None if spool.state.number > 1 => spool.state.start_ms,
            _ => 0,
        };
        closed.into_iter().for_each(|closed| slot.queue(closed));
        slot.shared.lock().delivered_until_ms = delivered_until_ms;
        let bound = destination.policy.backlog_bytes;
        let mut trail = Self { destination, slot, spool, bound, closed_bytes: 0, open_bytes: 0 };
        trail.publish(bound);
        Ok(trail)
    }

    /// Exchanges figures with the uploader.
    pub(super) fn publish(&mut self, bound: u64) {
        let mut shared = self.slot.shared.lock();
        (self.bound, self.closed_bytes, self.open_bytes) =
            (bound, shared.closed_bytes, self.spool.open_bytes());
        (shared.bound, shared.open_bytes) = (bound, self.open_bytes);
        (shared.dropped, shared.is_ended) = (self.spool.state.dropped, self.spool.state.is_ended);
    }

    const fn backlog(&self) -> u64 {
        self.closed_bytes + self.open_bytes
    }

    /// Tells whether key use in the scope has to stop.
    pub(super) const fn refuses(&self) -> bool {
        self.backlog() >= self.bound
            && !self.destination.policy.drops
            && self.destination.disabled.is_none()
    }

    fn last_sequence(&self) -> u64 {
        self.spool.state.end.as_ref().map_or(u64::MAX, |(sequence, _)| *sequence)
    }

    /// Tells whether it still reads the log.
    pub(super) fn is_reading(&self) -> bool {
        !self.spool.state.is_ended && self.spool.state.position < self.last_sequence()
    }

    /// Notes that no record up to a sequence is left for it. `are_missing` if the log did not have
    /// them.
    pub(super) fn advance(&mut self, to: u64, are_missing: bool) {
        let (position, to) = (self.spool.state.position, to.min(self.last_sequence()));
        if self.is_reading() && position < to {
            if are_missing {
                self.spool.note_gap(Gap {
                    reason: GapReason::LogMissing,
                    first_sequence: position + 1,
                    last_sequence: to,
                    records: 0,
                });
            }
            self.spool.state.position = to;
        }
    }

    /// Takes a record of its scope, or a mark of the log.
    pub(super) fn take(&mut self, lines: &mut Lines<'_>, context: Context<'_>) -> io::Result<()> {
        let record = lines.record;
        let (sequence, unix_ms) = (record.stamp.sequence, record.entry.time_unix_ns() / 1_000_000);
        if !self.is_reading()
            || sequence <= self.spool.state.position
            || sequence > self.last_sequence()
        {
            return Ok(());
        }
        self.spool.state.position = sequence - 1;
        self.close_if_due(unix_ms, context)?;
        self.spool.state.position = sequence;
        let gap = |reason, records| Gap {
            reason,
            first_sequence: sequence,
            last_sequence: sequence,
            records,
        };
        if let Entry::Mark(mark) = &record.entry {
            if matches!(mark.event, MarkEvent::LossPossible { .. }) {
                self.spool.note_gap(gap(GapReason::Crash, 0));
            }
            if self.destination.scope != twinkeep_core::id::InstanceId::CLUSTER {
                return Ok(());
            }
        }
        // Refusing stops key use, but other calls still leave records. Those must not fill the
        // disk.
        let policy = self.destination.policy;
        if self.backlog() >= if policy.drops { self.bound } else { 2 * policy.backlog_bytes } {
            self.spool.note_gap(gap(GapReason::BacklogFull, 1));
            counter!(DROPPED_RECORDS_TOTAL).increment(1);
            return Ok(());
        }
        if lines.json.is_empty() {
            record.write_json(lines.json);
            lines.json.push(b'\n');
        }
        self.spool.push(Kind::Records, unix_ms, lines.json)?;
        if let (Entry::Call(call), true) = (&record.entry, policy.alibaba_format) {
            let mut line = Vec::new();
            alibaba::write_line(&record.stamp, call, &mut line);
            self.spool.push(Kind::Alibaba, unix_ms, &line)?;
        }
        self.open_bytes = self.spool.open_bytes();
        Ok(())
    }

    /// Ends the period if its time is over or it is large. Every record before `unix_ms` has been
    /// taken.
    ///
    /// With a full backlog the period goes on instead, so that empty manifests do not add to it.
    fn close_if_due(&mut self, unix_ms: u64, context: Context<'_>) -> io::Result<()> {
        let (start_ms, interval_ms) =
            (self.spool.state.start_ms, u64::from(self.destination.policy.interval_s) * 1000);
        let boundary_ms = unix_ms / interval_ms * interval_ms;
        if boundary_ms > start_ms && self.backlog() < self.bound {
            self.close(boundary_ms, None, context)
        } else if self.open_bytes >= PERIOD_BYTES_MAX.min(self.bound / 4) {
            self.close(unix_ms.max(start_ms), None, context)
        } else {
            Ok(())
        }
    }

    /// Does what is due once every record before `now_ms` has been taken.
    pub(super) fn catch_up(&mut self, now_ms: u64, context: Context<'_>) -> io::Result<()> {
        if self.spool.state.is_ended {
            return Ok(());
        }
        if let Some((_, last)) = self.spool.state.end.clone() {
            return if self.is_reading() {
                Ok(())
            } else {
                self.close(now_ms, Some(last), context)
            };
        }
        let wants_flush =
            self.slot.shared.lock().flush_ms.is_some_and(|flush_ms| flush_ms <= now_ms);
        // The first manifest is written at once, so that a new trail or node can be verified.
        let is_first = self.spool.state.number == 1;
        if ((wants_flush || is_first) && self.backlog() < self.bound)
            || self.spool.state.start_ms > now_ms + CLOCK_BACK_MS
        {
            return self.close(now_ms, None, context);
        }
        self.close_if_due(now_ms, context)
    }

    fn close(
        &mut self,
        end_unix_ms: u64,
        last: Option<Last>,
        context: Context<'_>,
    ) -> io::Result<()> {
        let Context { identity, nodes, restore, signer: Some(signer) } = context else {
            return Ok(());
        };
        let manifest = Manifest {
            cluster: identity.cluster.to_string(),
            scope: name::scope(identity.cluster, self.destination.scope),
            destination: self.destination.id.to_string(),
            node: identity.node.get(),
            number: 0,
            previous: None,
            start_unix_ms: 0,
            end_unix_ms,
            interval_s: self.destination.policy.interval_s,
            first_sequence: 0,
            last_sequence: 0,
            nodes: nodes.to_vec(),
            objects: Vec::new(),
            gaps: Vec::new(),
            last,
            restore: restore.map(|record| Restored::new(record, self.destination.enabled_ms)),
        };
        if let Some(closed) = self.spool.close(manifest, signer)? {
            self.slot.queue(closed);
            self.slot.shared.lock().flush_ms.take_if(|flush_ms| *flush_ms <= end_unix_ms);
            self.publish(self.bound);
        }
        Ok(())
    }
}
