//! The marker that retention leaves in place of the segments that it deletes.

use std::io;

use serde::{Deserialize, Serialize};

use crate::directory::{Directory, MARKER};
use crate::signed::{self, DOCUMENT_BYTES_MAX, Document, PublicKey};

/// Says that a node deleted its segments up to one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    pub(crate) last_segment: u64,
    /// The [`crate::Head`] at the end of that segment.
    pub(crate) head: String,
    /// When the marker was written.
    pub(crate) time: String,
    /// Ranges of segments that were already gone. Pruning past them must not hide that.
    pub(crate) missing: Vec<(u64, u64)>,
}

impl Document for Marker {
    const TYPE: &'static str = "twinkeep-audit-pruned-v1";
}

impl Marker {
    /// Reads a log's marker with the key that signed it. An invalid one is
    /// [`io::ErrorKind::InvalidData`].
    pub(crate) fn read(directory: &Directory) -> io::Result<Option<(Self, PublicKey)>> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        match directory.contents(MARKER, DOCUMENT_BYTES_MAX as u64) {
            Ok(bytes) => signed::open(&bytes).map(Some).map_err(invalid),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}
