//! A signed object's statement that another object was in the bucket.

use std::fmt;

use hex::FromHex as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use twinkeep_core::id::Incarnation;

use super::Name;
use crate::log::{self, Folder};
use crate::snapshots::{self, Stored};

/// An object that must exist until it expires. `Display` gives the stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reference {
    /// A log object. Its first index is not replicated, and is written as `*`.
    Log {
        /// Its folder.
        folder: Folder,
        /// The index of its last entry.
        last: u64,
        /// The beginning of its SHA-256.
        hash: [u8; 8],
    },
    /// A receipt.
    Receipt(Name),
    /// A snapshot, and its size.
    Snapshot(Stored),
}

impl Reference {
    /// Refers to the log object with this hash.
    #[must_use]
    pub fn log(folder: Folder, last: u64, sha256: &[u8; 32]) -> Self {
        Self::Log { folder, last, hash: std::array::from_fn(|at| sha256[at]) }
    }

    /// Parses exactly what `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let reference = if let Some((start, hash)) = text.split_once("_*_") {
            let (folder, last) = start.rsplit_once('/')?;
            let hash = <[u8; 8]>::from_hex(hash.strip_suffix(".log")?).ok()?;
            Self::Log { folder: Folder::parse(folder)?, last: last.parse().ok()?, hash }
        } else if let Some((path, size)) = text.split_once(" (") {
            let bytes = size.strip_suffix(" bytes)")?.parse().ok()?;
            Self::Snapshot(Stored { name: snapshots::Name::parse(path)?, bytes })
        } else {
            Self::Receipt(Name::parse(text)?)
        };
        (reference.to_string() == text).then_some(reference)
    }

    /// Returns the index of the object's last entry.
    #[must_use]
    pub const fn index(&self) -> u64 {
        match self {
            Self::Log { last, .. } => *last,
            Self::Receipt(Name { snapshot: name, .. }) | Self::Snapshot(Stored { name, .. }) => {
                name.index
            }
        }
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        match self {
            Self::Log { folder, .. } => folder.incarnation,
            Self::Receipt(Name { snapshot: name, .. }) | Self::Snapshot(Stored { name, .. }) => {
                name.incarnation
            }
        }
    }

    /// Tells whether the retention of the cluster that writes to this folder applies to the object.
    /// A snapshot's name does not tell two restores with the same incarnation apart.
    #[must_use]
    pub fn belongs_to(&self, own: Folder) -> bool {
        match self {
            Self::Log { folder, .. } => *folder == own,
            Self::Receipt(name) => name.folder() == own,
            Self::Snapshot(stored) => stored.name.incarnation == own.incarnation,
        }
    }
}

impl log::Name {
    pub(crate) const fn reference(&self) -> Reference {
        Reference::Log { folder: self.folder, last: self.last, hash: self.hash }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log { folder, last, hash } => {
                write!(f, "{folder}/{last:020}_*_{}.log", hex::encode(hash))
            }
            Self::Receipt(name) => f.write_str(&name.path()),
            Self::Snapshot(Stored { name, bytes }) => write!(f, "{} ({bytes} bytes)", name.path()),
        }
    }
}

impl Serialize for Reference {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Reference {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("not a reference to an object"))
    }
}
