//! What a verification found.

use std::{fmt, io};
use twinkeep_core::clock::rfc3339;

use crate::frame::Head;
use crate::record::InvalidRecord;
use crate::segment::InvalidHeader;

/// Most findings that a report lists; the reading stops there.
pub const FINDINGS_MAX: usize = 1000;

/// Something in a log that is not as it was written.
#[derive(Debug, thiserror::Error)]
pub enum Finding {
    /// Segments are missing before the first or between two.
    #[error("segments {from} to {to} are missing")]
    MissingSegments {
        /// The first that is missing.
        from: u64,
        /// The last that is missing.
        to: u64,
    },
    /// The log ends before the record that its head file names.
    #[error("records {from} to {to} are missing from the end of the log")]
    MissingEnd {
        /// The first missing record.
        from: u64,
        /// The last missing record.
        to: u64,
    },
    /// A file cannot be read.
    #[error("segment {segment} cannot be read: {source}")]
    Unreadable {
        /// The segment.
        segment: u64,
        /// What the system said.
        source: io::Error,
    },
    /// A segment's header does not hold.
    #[error("segment {segment}: {source}")]
    Header {
        /// The segment.
        segment: u64,
        /// What is wrong.
        source: InvalidHeader,
    },
    /// A segment's file name and header differ.
    #[error("segment {segment} has the header of segment {header}")]
    Misnamed {
        /// The number in the file name.
        segment: u64,
        /// The number in the header.
        header: u64,
    },
    /// A segment is of another cluster or node than the first.
    #[error("segment {segment} belongs to another log")]
    Foreign {
        /// The segment.
        segment: u64,
    },
    /// A segment does not begin where the one before ends.
    #[error("segment {segment} does not continue the previous segment")]
    Unlinked {
        /// The segment.
        segment: u64,
    },
    /// Bytes are no record.
    #[error("segment {segment} is damaged at byte {offset}, where record {sequence} was expected")]
    Damaged {
        /// The segment.
        segment: u64,
        /// Where in the file.
        offset: u64,
        /// The record that should stand there.
        sequence: u64,
    },
    /// The log ends in an unfinished commit, as a power cut leaves it.
    #[error(
        "segment {segment} ends in an unfinished commit at byte {offset}, after record {sequence}"
    )]
    Torn {
        /// The segment.
        segment: u64,
        /// Where in the file.
        offset: u64,
        /// The last whole record.
        sequence: u64,
    },
    /// A record does not follow the one before.
    #[error("segment {segment}: found record {found}, expected record {expected}")]
    Sequence {
        /// The segment.
        segment: u64,
        /// The sequence that should stand there.
        expected: u64,
        /// The sequence that stands there.
        found: u64,
    },
    /// A record's chain does not hold: it, or one before it, was changed, removed or moved.
    #[error("segment {segment}: the chain breaks at record {sequence}")]
    Chain {
        /// The segment.
        segment: u64,
        /// The record.
        sequence: u64,
    },
    /// A record's bytes are whole, and cannot be read.
    #[error("record {sequence} cannot be read: {source}")]
    Record {
        /// The record.
        sequence: u64,
        /// What is wrong.
        source: InvalidRecord,
    },
    /// A record's stamp is of another place, node or cluster.
    #[error("record {sequence} is stamped with another position or node")]
    Stamp {
        /// The record.
        sequence: u64,
    },
    /// A run begins although the one before did not end, and no mark tells of the crash; or a
    /// record stands outside any run.
    #[error("record {sequence} is outside any run: a crash marker or the end of a run is missing")]
    Run {
        /// The record.
        sequence: u64,
    },
    /// The log ends without the mark of its end, and no process has it open: the node crashed and
    /// has not started again, or the end was cut off.
    #[error(
        "the log ends at record {sequence} without being closed: the node crashed, or the log was \
         truncated"
    )]
    NotClosed {
        /// The last record.
        sequence: u64,
    },
    /// The log does not hold the head that was kept elsewhere.
    #[error("record {sequence} is missing or does not match the saved head")]
    Anchor {
        /// The record of that head.
        sequence: u64,
    },
    /// The pruning marker cannot be trusted.
    #[error("the pruning marker is invalid: {problem}")]
    Marker {
        /// Why.
        problem: String,
    },
    /// A file that no log makes.
    #[error("file {name:?} does not belong to the log")]
    Stranger {
        /// Its name.
        name: String,
    },
}

/// A crash that the log tells of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The mark.
    pub sequence: u64,
    /// When the next run found it, in nanoseconds since the Unix epoch, UTC.
    pub time_unix_ns: u64,
    /// The span of time whose records may be missing, at its longest, in milliseconds.
    pub window_ms: u32,
}

/// The beginning of a log that retention deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrunedPart {
    /// The last deleted segment.
    pub last_segment: u64,
    /// The last deleted record.
    pub head: Head,
    /// When, in RFC 3339.
    pub time: String,
    /// Whether the marker's key was compared with a trusted one.
    pub is_key_checked: bool,
}

/// What a log holds and what is wrong with it.
#[derive(Debug, Default)]
pub struct Report {
    /// Segment files.
    pub segments: u64,
    /// Records that could be read.
    pub records: u64,
    /// The newest record. Keep it elsewhere to compare the next report with it.
    pub head: Option<Head>,
    /// What retention deleted. That is no finding.
    pub pruned: Option<PrunedPart>,
    /// Whether a process had the log open; then its end may be in the making.
    pub in_use: bool,
    /// Crashes that the log tells of. They are no findings.
    pub losses: Vec<Loss>,
    /// What is wrong, in the order of the log, at most [`FINDINGS_MAX`].
    pub findings: Vec<Finding>,
}

impl Report {
    /// Tells whether nothing is wrong.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.findings.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} segments, {} records", self.segments, self.records)?;
        if let Some(head) = self.head {
            writeln!(f, "head {head}")?;
        }
        if let Some(PrunedPart { head, time, is_key_checked, .. }) = &self.pruned {
            let signed = match is_key_checked {
                true => "the marker is signed by the given key",
                false => "give --public-key to check who signed the marker",
            };
            writeln!(
                f,
                "records up to {} were pruned at {}; {signed}",
                head.sequence,
                time.escape_debug()
            )?;
        }
        if self.in_use {
            writeln!(f, "a node has the log open; its newest records may be incomplete")?;
        }
        for Loss { sequence, time_unix_ns, window_ms } in &self.losses {
            let time = rfc3339(*time_unix_ns);
            writeln!(
                f,
                "crash before record {sequence}, found {time}: records of at most {window_ms} ms \
                 may be missing"
            )?;
        }
        for finding in &self.findings {
            writeln!(f, "finding: {finding}")?;
        }
        match self.findings.len() {
            0 => f.write_str("intact"),
            FINDINGS_MAX => {
                write!(f, "not intact: {FINDINGS_MAX} findings or more, reading stopped")
            }
            findings => write!(f, "not intact: {findings} findings"),
        }
    }
}
