//! A receipt's content: a signed document. docs/reference/formats.md describes the fields.

use hex::FromHex as _;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use twinkeep_audit::signed::{self, Document, InvalidDocument, PublicKey, Signer};

use super::{Name, Reference};
use crate::bucket::{Bucket, BucketError, text};
use crate::snapshots::{self, Stored};

/// What the leader states after it has saved a snapshot, and before it deletes anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The snapshot.
    pub snapshot: Stored,
    /// The snapshot's hash; `None` if the leader only found the snapshot in a listing.
    pub sha256: Option<[u8; 32]>,
    /// The id of the cluster's last restore.
    pub restore: Option<[u8; 16]>,
    /// Whether the schedule also ships the log.
    pub is_continuous: bool,
    /// Retention may delete this incarnation's objects that end before this index.
    pub expired_before: u64,
    /// Earlier objects.
    pub requires: Vec<Reference>,
}

#[derive(Serialize, Deserialize)]
struct Line {
    snapshot: String,
    bytes: u64,
    sha256: Option<String>,
    restore: Option<String>,
    continuous: bool,
    expired_before: u64,
    requires: Vec<Reference>,
}

impl Document for Line {
    const TYPE: &'static str = "twinkeep-backup-receipt-v1";
}

impl Line {
    fn receipt(self) -> Option<Receipt> {
        let name = snapshots::Name::parse(&self.snapshot)?;
        (self.expired_before <= name.index).then_some(Receipt {
            snapshot: Stored { name, bytes: self.bytes },
            sha256: self.sha256.map(<[u8; 32]>::from_hex).transpose().ok()?,
            restore: self.restore.map(<[u8; 16]>::from_hex).transpose().ok()?,
            is_continuous: self.continuous,
            expired_before: self.expired_before,
            requires: self.requires,
        })
    }
}

impl Receipt {
    /// Returns the object's name and content; `None` while the node is sealed.
    pub fn sign(&self, signer: &dyn Signer) -> Option<(Name, Vec<u8>)> {
        let line = Line {
            snapshot: self.snapshot.name.path(),
            bytes: self.snapshot.bytes,
            sha256: self.sha256.map(hex::encode),
            restore: self.restore.map(hex::encode),
            continuous: self.is_continuous,
            expired_before: self.expired_before,
            requires: self.requires.clone(),
        };
        signed::sign(&line, signer).map(|bytes| (self.name(&bytes), bytes))
    }

    /// Checks the signature, and returns the receipt with the key that signed. **The caller must
    /// check that it trusts that key.**
    ///
    /// # Errors
    /// [`InvalidDocument`] if any byte differs from what was signed.
    pub fn open(bytes: &[u8]) -> Result<(Self, PublicKey), InvalidDocument> {
        let (line, key) = signed::open::<Line>(bytes)?;
        Ok((line.receipt().ok_or(InvalidDocument::Malformed)?, key))
    }

    /// Downloads and checks a receipt. The inner error is a finding.
    pub(crate) async fn read(
        bucket: &Bucket,
        name: Name,
        size: u64,
        keys: &[PublicKey],
    ) -> Result<Result<Self, String>, BucketError> {
        let path = name.path();
        let read = bucket.get(&path, size).await;
        let bytes =
            read.map_err(|error| text(format!("cannot read {path}: {error}")))?.unwrap_or_default();
        Ok(match Self::open(&bytes) {
            Err(error) => Err(format!("{path}: it was changed: {error}")),
            Ok((_, key)) if !keys.contains(&key) => Err(format!(
                "{path}: it is signed by another key, {key}; give the keys from `twinkeep audit \
                 public-key --all`, and those from before a restore"
            )),
            Ok((receipt, _)) if receipt.name(&bytes) != name => {
                Err(format!("{path}: it was moved from {}", receipt.name(&bytes).path()))
            }
            Ok((receipt, _)) => Ok(receipt),
        })
    }

    fn name(&self, bytes: &[u8]) -> Name {
        let sha256 = digest(&SHA256, bytes);
        let hash = std::array::from_fn(|at| sha256.as_ref()[at]);
        Name { snapshot: self.snapshot.name, restore: self.restore, hash }
    }
}
