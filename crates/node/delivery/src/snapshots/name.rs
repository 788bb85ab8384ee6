//! Names of objects: `snapshots/CLUSTER/20270115T080000Z_incarnation-1_index-42.snapshot`. After a
//! root key rotation, `_root-LABEL` precedes the extension.

use std::fmt;

use time::OffsetDateTime;
use time::macros::format_description;
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_core::root::RootLabel;

/// Outside the folders of audit delivery, so that both can share a URL.
pub(crate) const ROOT: &str = "snapshots";

pub(crate) fn folder(cluster: ClusterId) -> String {
    format!("{ROOT}/{cluster}")
}

/// The name of a snapshot. Names are ordered by log position, which a wrong clock cannot change.
/// `Display` omits the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// Index of the last log entry in the snapshot.
    pub index: u64,
    /// When the snapshot was taken, in seconds since 1970.
    pub saved_s: u64,
    /// The root key whose recovery bundle decrypts it; `None` for the cluster's first.
    pub root: Option<RootLabel>,
}

impl Name {
    /// Parses exactly what [`Self::path`] returns, so that a renamed copy is never taken for a
    /// scheduled snapshot.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let (cluster, file) = path.strip_prefix(ROOT)?.strip_prefix('/')?.split_once('/')?;
        let (_, position) = file.strip_suffix(".snapshot")?.split_once("_incarnation-")?;
        let (incarnation, index) = position.split_once("_index-")?;
        let (index, root) = match index.split_once("_root-") {
            Some((index, label)) => (index, Some(label.parse().ok()?)),
            None => (index, None),
        };
        let name = Self {
            root,
            cluster: cluster.parse().ok()?,
            incarnation: incarnation.parse().ok()?,
            index: index.parse().ok()?,
            saved_s: crate::name::unix_ms(file)? / 1000,
        };
        (name.path() == path).then_some(name)
    }

    /// Parses a name as `Display` writes it, without its folder.
    #[must_use]
    pub fn in_cluster(cluster: ClusterId, name: &str) -> Option<Self> {
        Self::parse(&format!("{}/{name}", folder(cluster)))
    }

    /// Returns the object's path below the URL's prefix.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}/{self}", folder(self.cluster))
    }

    /// Returns when the snapshot was taken, in milliseconds since 1970.
    #[must_use]
    pub const fn saved_ms(&self) -> u64 {
        self.saved_s.saturating_mul(1000)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = OffsetDateTime::from_unix_timestamp(self.saved_s.cast_signed())
            .unwrap_or(OffsetDateTime::UNIX_EPOCH)
            .format(format_description!("[year][month][day]T[hour][minute][second]Z"))
            .expect("a time has all these fields");
        write!(f, "{time}_incarnation-{}_index-{}", self.incarnation, self.index)?;
        if let Some(root) = self.root {
            write!(f, "_root-{root}")?;
        }
        f.write_str(".snapshot")
    }
}
