//! Names of receipts: `snapshots/CLUSTER/receipts/SNAPSHOT[_restore-ID]_HASH.json`. They share the
//! snapshots' prefix, and with it their permissions and lifecycle rules.

use hex::FromHex as _;

use crate::log::Folder;
use crate::snapshots;

/// The name of a receipt. Nothing in it is authenticated before the receipt is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The snapshot that the receipt describes.
    pub snapshot: snapshots::Name,
    /// The id of the cluster's last restore.
    pub restore: Option<[u8; 16]>,
    /// The beginning of the receipt's SHA-256.
    pub hash: [u8; 8],
}

impl Name {
    /// Parses exactly what [`Self::path`] returns.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let (folder, file) = path.split_once("/receipts/")?;
        let (rest, hash) = file.strip_suffix(".json")?.rsplit_once('_')?;
        let (snapshot, restore) = match rest.split_once("_restore-") {
            Some((snapshot, id)) => (snapshot, Some(<[u8; 16]>::from_hex(id).ok()?)),
            None => (rest, None),
        };
        let snapshot = snapshots::Name::parse(&format!("{folder}/{snapshot}"))?;
        let name = Self { snapshot, restore, hash: <[u8; 8]>::from_hex(hash).ok()? };
        (name.path() == path).then_some(name)
    }

    /// Returns the object's path below the URL's prefix.
    #[must_use]
    pub fn path(&self) -> String {
        let (folder, hash) = (snapshots::folder(self.snapshot.cluster), hex::encode(self.hash));
        let restore = self.restore.map(|id| format!("_restore-{}", hex::encode(id)));
        format!("{folder}/receipts/{}{}_{hash}.json", self.snapshot, restore.unwrap_or_default())
    }

    /// Returns the folder of the snapshot's log.
    #[must_use]
    pub const fn folder(&self) -> Folder {
        let snapshots::Name { cluster, incarnation, .. } = self.snapshot;
        Folder { cluster, incarnation, restore: self.restore }
    }
}
