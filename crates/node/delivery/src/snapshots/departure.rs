//! Marks that a cluster has stopped using a location:
//! `snapshots/CLUSTER/departures/incarnation-1_unix-ms-1800000000000.txt`.
//!
//! The old host of a cancelled move may upload nothing else before it gets a new location. A
//! restore would then take the abandoned host for the last one that ran.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Incarnation};

use super::name::{ROOT, folder};

/// The name of a marker, which is all that readers use. It is not authenticated, so it can only
/// make a restore ask for a choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Departure {
    /// The cluster.
    pub cluster: ClusterId,
    /// The incarnation that left.
    pub incarnation: Incarnation,
    /// When it left.
    pub at_ms: UnixMs,
}

impl Departure {
    /// Parses exactly what [`Self::path`] returns.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let rest = path.strip_prefix(ROOT)?.strip_prefix('/')?.strip_suffix(".txt")?;
        let (cluster, file) = rest.split_once("/departures/incarnation-")?;
        let (incarnation, at_ms) = file.split_once("_unix-ms-")?;
        let departure = Self {
            cluster: cluster.parse().ok()?,
            incarnation: incarnation.parse().ok()?,
            at_ms: at_ms.parse().ok()?,
        };
        (departure.path() == path).then_some(departure)
    }

    pub(crate) fn path(&self) -> String {
        let Self { cluster, incarnation, at_ms } = self;
        format!("{}/departures/incarnation-{incarnation}_unix-ms-{at_ms}.txt", folder(*cluster))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_its_stored_form() {
        let cluster = ClusterId::from_bytes([1; 16]);
        let departure = Departure { cluster, incarnation: Incarnation::FIRST, at_ms: 1234 };
        let path = format!("snapshots/{cluster}/departures/incarnation-1_unix-ms-1234.txt");
        assert_eq!(Departure::parse(&path), Some(departure));
        assert_eq!(Departure::parse(&path.replace("1234", "01234")), None);
    }
}
