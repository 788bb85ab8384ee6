//! Names of objects: `snapshot-log/CLUSTER/incarnation-N[_restore-ID]/LAST_AFTER_HASH.log`.
//!
//! Indexes have 20 digits, so names sort by the last entry. A name ends with the beginning of the
//! object's hash, so different bytes never replace an object.

use std::fmt;

use hex::FromHex as _;
use twinkeep_core::id::{ClusterId, Incarnation};

/// Outside `snapshots/`, whose listing is limited.
const ROOT: &str = "snapshot-log";

pub(crate) fn cluster_folder(cluster: ClusterId) -> String {
    format!("{ROOT}/{cluster}")
}

/// The folder of one incarnation's log. `Display` gives its path below the URL's prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Folder {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// The id of the cluster's last restore. Two restores can get the same incarnation.
    pub restore: Option<[u8; 16]>,
}

impl Folder {
    /// Parses exactly what `Display` writes.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let (cluster, rest) =
            path.strip_prefix(ROOT)?.strip_prefix('/')?.split_once("/incarnation-")?;
        let (incarnation, restore) = match rest.split_once("_restore-") {
            Some((incarnation, id)) => (incarnation, Some(<[u8; 16]>::from_hex(id).ok()?)),
            None => (rest, None),
        };
        let folder = Self {
            cluster: cluster.parse().ok()?,
            incarnation: incarnation.parse().ok()?,
            restore,
        };
        (folder.to_string() == path).then_some(folder)
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/incarnation-{}", cluster_folder(self.cluster), self.incarnation)?;
        self.restore.iter().try_for_each(|id| write!(f, "_restore-{}", hex::encode(id)))
    }
}

/// The name of an object. Nothing in it is authenticated before the object is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) folder: Folder,
    pub(crate) last: u64,
    pub(crate) after: u64,
    pub(crate) hash: [u8; 8],
}

impl Name {
    /// Parses exactly what [`Self::path`] returns.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (folder, file) = path.rsplit_once('/')?;
        let (last, rest) = file.strip_suffix(".log")?.split_once('_')?;
        let (after, hash) = rest.split_once('_')?;
        let name = Self {
            folder: Folder::parse(folder)?,
            last: last.parse().ok()?,
            after: after.parse().ok()?,
            hash: <[u8; 8]>::from_hex(hash).ok()?,
        };
        (name.path() == path).then_some(name)
    }

    pub(crate) fn path(&self) -> String {
        let Self { folder, last, after, hash } = self;
        format!("{folder}/{last:020}_{after:020}_{}.log", hex::encode(hash))
    }
}
