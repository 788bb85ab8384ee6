//! Keeps a log within its limits: compresses closed segments and prunes the oldest.
//!
//! The two newest segments stay as they are, because opening a log reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, BufWriter, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use metrics::{counter, gauge};
use twinkeep_core::audit::Retention;
use twinkeep_core::clock::rfc3339;

use crate::compressed;
use crate::directory::{Directory, MARKER, Stored};
use crate::frame::Head;
use crate::log::{Identity, Shared};
use crate::metrics::{PRUNED_SEGMENTS_TOTAL, STORED_BYTES};
use crate::pruned::Marker;
use crate::segment::{self, SEGMENT_BYTES_MIN};
use crate::signed::{self, Signer};

/// A segment is at most this fraction of the size limit.
const SEGMENTS_MIN: u64 = 16;
/// Most ranges of missing segments in a marker. The oldest are kept.
const MISSING_MAX: usize = 64;

/// Applies retention to one log.
pub struct Retainer {
    shared: Arc<Shared>,
    identity: Identity,
    /// Segments that are left uncompressed, as evidence.
    damaged: BTreeSet<u64>,
    /// Time of the latest record of compressed segments.
    latest_ns: BTreeMap<u64, u64>,
}

/// What one step of retention left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Size of all segments.
    pub bytes: u64,
    /// Whether another step should follow at once.
    pub has_more: bool,
}

struct Segment {
    number: u64,
    bytes: u64,
    is_compressed: bool,
}

impl Retainer {
    pub(crate) fn new(shared: Arc<Shared>, identity: Identity) -> Self {
        Self { shared, identity, damaged: BTreeSet::new(), latest_ns: BTreeMap::new() }
    }

    /// Prunes what is over the limits, and compresses one segment. Blocks.
    ///
    /// `release` is asked before records up to a sequence are deleted, and returns up to which they
    /// may be. A sealed node prunes nothing, since it cannot sign the marker.
    ///
    /// # Errors
    /// When the disk fails. The step can be repeated.
    pub fn step(
        &mut self,
        limits: Retention,
        now_ms: u64,
        signer: &dyn Signer,
        release: impl FnOnce(u64) -> u64,
    ) -> io::Result<Step> {
        let segment_bytes =
            limits.max_bytes.map_or(u64::MAX, |max| (max / SEGMENTS_MIN).max(SEGMENT_BYTES_MIN));
        self.shared.counters.segment_bytes_max.store(segment_bytes, Ordering::Relaxed);
        self.shared.gaps.check_closed_segments(self.directory());
        let mut segments = self.segments()?;
        let excess = self.excess(&segments, limits, now_ms);
        let pruned = self.prune(&segments, excess, signer, release)?;
        segments.drain(..pruned);

        let closed = 0..segments.len().saturating_sub(2);
        let mut waiting = closed.rev().filter(|at| {
            !segments[*at].is_compressed && !self.damaged.contains(&segments[*at].number)
        });
        let (next, has_more) = (waiting.next(), waiting.next().is_some());
        if let Some(at) = next {
            let (number, following) = (segments[at].number, segments[at + 1].number);
            match self.compress(number, following == number + 1) {
                Ok(bytes) => segments[at].bytes = bytes,
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                    ) =>
                {
                    tracing::error!(
                        segment = number,
                        %error,
                        "an audit segment is not intact; run `twinkeep audit verify`"
                    );
                    self.damaged.insert(number);
                }
                Err(error) => return Err(error),
            }
        }
        let bytes = segments.iter().map(|segment| segment.bytes).sum();
        gauge!(STORED_BYTES).set(bytes as f64);
        Ok(Step { bytes, has_more })
    }

    fn directory(&self) -> &Directory {
        &self.shared.directory
    }

    fn segments(&self) -> io::Result<Vec<Segment>> {
        let describe = |number| {
            let Stored { file, is_compressed } = self.directory().segment(number)?;
            Ok(Segment { number, bytes: file.metadata()?.len(), is_compressed })
        };
        self.directory().list()?.segments.into_iter().map(describe).collect()
    }

    /// Returns how many of the oldest segments are over the limits.
    fn excess(&mut self, segments: &[Segment], limits: Retention, now_ms: u64) -> usize {
        // The room that is left takes what is written until the next step.
        let target = limits.max_bytes.map_or(u64::MAX, |max| max - (max / 2).min(256 << 20));
        let oldest_ns = limits.max_age_s.map(|age_s| {
            now_ms.saturating_sub(age_s.saturating_mul(1000)).saturating_mul(1_000_000)
        });
        let mut bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let is_over = |segment: &&Segment| {
            let is_over = bytes > target
                || oldest_ns.is_some_and(|oldest_ns| self.is_older(segment, oldest_ns));
            bytes -= segment.bytes;
            is_over
        };
        segments[..segments.len().saturating_sub(2)].iter().take_while(is_over).count()
    }

    fn is_older(&mut self, segment: &Segment, than_ns: u64) -> bool {
        if segment.is_compressed && !self.latest_ns.contains_key(&segment.number) {
            let latest = self
                .directory()
                .segment(segment.number)
                .and_then(|stored| compressed::latest_unix_ns(&stored.file));
            self.latest_ns.extend(latest.ok().map(|latest| (segment.number, latest)));
        }
        self.latest_ns.get(&segment.number).is_some_and(|latest| *latest < than_ns)
    }

    /// Deletes up to `count` of the oldest segments, and returns how many.
    fn prune(
        &mut self,
        segments: &[Segment],
        count: usize,
        signer: &dyn Signer,
        release: impl FnOnce(u64) -> u64,
    ) -> io::Result<usize> {
        if count == 0 {
            return Ok(0);
        }
        let Some((own_key, _)) = signer.sign(&[]) else { return Ok(0) };
        // The first segment that stays holds the head for the marker. A damaged header cannot
        // serve.
        let end = |count: usize| {
            let header = self
                .directory()
                .segment(segments[count].number)
                .and_then(|stored| stored.header())
                .ok()?;
            Some((count, Head { sequence: header.first_sequence - 1, chain: header.previous }))
        };
        let mut ends = (1..=count).rev().filter_map(end).peekable();
        let released = ends.peek().map_or(0, |(_, head)| release(head.sequence));
        let Some((count, head)) = ends.find(|(_, head)| head.sequence <= released) else {
            return Ok(0);
        };

        let (cluster, node) = (self.identity.cluster.to_string(), self.identity.node.get());
        let before = match Marker::read(self.directory()) {
            Ok(found) => found.filter(|(marker, key)| {
                *key == own_key && marker.cluster == cluster && marker.node == node
            }),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            Err(error) => return Err(error),
        };
        let (mut last, mut missing) =
            before.map_or((0, Vec::new()), |(marker, _)| (marker.last_segment, marker.missing));
        for segment in &segments[..=count] {
            if segment.number > last + 1 {
                missing.push((last + 1, segment.number - 1));
            }
            last = last.max(segment.number);
        }
        missing.truncate(MISSING_MAX);
        let last_segment = segments[count].number - 1;
        // After a crash, segments may be left that the marker already covers.
        if last == segments[count].number {
            let time = rfc3339(self.shared.clock.unix_ms().saturating_mul(1_000_000));
            let marker =
                Marker { cluster, node, last_segment, head: head.to_string(), time, missing };
            let Some(bytes) = signed::sign(&marker, signer) else { return Ok(0) };
            self.directory().replace(MARKER, |mut file| file.write_all(&bytes))?;
        }
        for segment in &segments[..count] {
            self.directory().remove_segment(segment.number)?;
            self.latest_ns.remove(&segment.number);
        }
        counter!(PRUNED_SEGMENTS_TOTAL).increment(count as u64);
        tracing::debug!(last_segment, sequence = head.sequence, "pruned the audit log");
        Ok(count)
    }

    /// Replaces a segment by its compressed form, and returns the new size.
    fn compress(&self, number: u64, is_followed: bool) -> io::Result<u64> {
        let directory = self.directory();
        let next = is_followed.then(|| directory.segment(number + 1)?.header()).transpose()?;
        let raw = directory.read(&segment::file_name(number))?;
        let bytes = directory.replace(&segment::compressed_name(number), |file| {
            let mut out = BufWriter::new(file);
            let end = compressed::compress(BufReader::with_capacity(1 << 18, raw), &mut out)?;
            if next.is_some_and(|next| {
                (next.first_sequence - 1, next.previous) != (end.sequence, end.chain)
            }) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the next segment does not continue it",
                ));
            }
            out.flush()?;
            Ok(file.metadata()?.len())
        })?;
        directory.remove(&segment::file_name(number))?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests;
