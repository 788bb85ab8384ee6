//! One object: the two lines of a signed document, then the encrypted entries.
//! docs/reference/formats.md describes the fields.

use std::fmt;

use bytes::Bytes;
use hex::FromHex as _;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use twinkeep_audit::signed::{
    self, DOCUMENT_BYTES_MAX, Document, InvalidDocument, PublicKey, Signer,
};
use twinkeep_core::id::Incarnation;
use twinkeep_core::root::RootLabel;

use super::name::{Folder, Name};
use crate::receipts::Reference;

/// Why a chain begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Continuous backup was turned on, resumed, or given another bucket.
    Enabled,
    /// The root key changed.
    RootRotation,
    /// The cluster began a new incarnation.
    Recovery,
    /// The leader no longer had the next entry.
    Gap,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Enabled => "enabled",
            Self::RootRotation => "root-rotation",
            Self::Recovery => "recovery",
            Self::Gap => "gap",
        })
    }
}

/// What precedes an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Nothing: the object is the first of a chain.
    Begins(Cause),
    /// The object with this SHA-256.
    Follows([u8; 32]),
}

/// The signed part of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Where the object belongs.
    pub folder: Folder,
    /// The root key whose recovery bundle decrypts the payload; `None` for the cluster's first.
    pub root: Option<RootLabel>,
    /// The node that wrote the object.
    pub node: u64,
    /// The index before the first entry.
    pub after: u64,
    /// The index of the last entry. Equal to `after` if there is none.
    pub last: u64,
    /// What precedes the object.
    pub link: Link,
    /// Every write that was acknowledged before this time has an index up to `last`. 0 if unknown.
    pub complete_ms: u64,
}

impl Header {
    /// Returns the path of the object that has this header and hash.
    pub(super) fn path(&self, sha256: &[u8; 32]) -> String {
        let hash = std::array::from_fn(|at| sha256[at]);
        Name { folder: self.folder, last: self.last, after: self.after, hash }.path()
    }
}

/// An object that is ready for upload.
#[derive(Clone, Debug)]
pub struct Object {
    /// The path below the URL's prefix.
    pub path: String,
    /// The hash of `bytes`.
    pub sha256: [u8; 32],
    /// The content.
    pub bytes: Bytes,
}

/// The first line. Exactly one of `begins` and `previous` is set.
#[derive(Serialize, Deserialize)]
struct Line {
    cluster: String,
    incarnation: u64,
    restore: Option<String>,
    root: Option<String>,
    node: u64,
    after: u64,
    last: u64,
    begins: Option<Cause>,
    previous: Option<String>,
    complete_unix_ms: u64,
    payload_sha256: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requires: Option<Vec<Reference>>,
}

impl Document for Line {
    const TYPE: &'static str = "twinkeep-backup-log-v1";
}

impl Line {
    fn new(header: &Header, requires: Option<Vec<Reference>>, payload: &[u8]) -> Self {
        let (begins, previous) = match header.link {
            Link::Begins(cause) => (Some(cause), None),
            Link::Follows(previous) => (None, Some(hex::encode(previous))),
        };
        Self {
            cluster: header.folder.cluster.to_string(),
            incarnation: header.folder.incarnation.get(),
            restore: header.folder.restore.map(hex::encode),
            root: header.root.map(|root| root.to_string()),
            node: header.node,
            after: header.after,
            last: header.last,
            begins,
            previous,
            complete_unix_ms: header.complete_ms,
            payload_sha256: hex::encode(sha256(payload)),
            requires,
        }
    }

    fn header(&self) -> Option<Header> {
        let link = match (self.begins, &self.previous) {
            (Some(cause), None) => Link::Begins(cause),
            (None, Some(previous)) => Link::Follows(<[u8; 32]>::from_hex(previous).ok()?),
            _ => return None,
        };
        let folder = Folder {
            cluster: self.cluster.parse().ok()?,
            incarnation: Incarnation::new(self.incarnation).ok()?,
            restore: self.restore.as_ref().map(<[u8; 16]>::from_hex).transpose().ok()?,
        };
        let root = self.root.as_deref().map(str::parse::<RootLabel>).transpose().ok()?;
        let Self { node, after, last, complete_unix_ms: complete_ms, .. } = *self;
        (after <= last).then_some(Header { folder, root, node, after, last, link, complete_ms })
    }
}

pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Signs with one key or not at all.
struct Pinned<'a>(&'a dyn Signer, PublicKey);

impl Signer for Pinned<'_> {
    fn sign(&self, message: &[u8]) -> Option<(PublicKey, [u8; 64])> {
        self.0.sign(message).filter(|(key, _)| *key == self.1)
    }
}

/// Builds an object. Returns `None` if the node is sealed, or signs with another key than `key`
/// because the root key changed after the payload was encrypted. An object without `requires`
/// has the format from before cluster version 23.
pub fn sign(
    header: &Header,
    requires: Option<Vec<Reference>>,
    payload: &[u8],
    signer: &dyn Signer,
    key: PublicKey,
) -> Option<Object> {
    let mut bytes = signed::sign(&Line::new(header, requires, payload), &Pinned(signer, key))?;
    bytes.extend_from_slice(payload);
    let sha256 = sha256(&bytes);
    Some(Object { path: header.path(&sha256), sha256, bytes: bytes.into() })
}

/// Checks an object's signature and payload hash. Returns its header, the key that signed, and the
/// payload. **The caller must check that it trusts that key.**
///
/// # Errors
/// [`InvalidDocument`] if any byte differs from what was signed.
pub fn open(bytes: &[u8]) -> Result<(Header, PublicKey, &[u8]), InvalidDocument> {
    open_all(bytes).map(|opened| (opened.header, opened.key, opened.payload))
}

/// The parts of an object whose signature is valid.
pub(super) struct Opened<'a> {
    pub(super) header: Header,
    pub(super) requires: Option<Vec<Reference>>,
    pub(super) key: PublicKey,
    payload: &'a [u8],
}

pub(super) fn open_all(bytes: &[u8]) -> Result<Opened<'_>, InvalidDocument> {
    let start = &bytes[..bytes.len().min(DOCUMENT_BYTES_MAX)];
    let end = memchr::memchr_iter(b'\n', start).nth(1).ok_or(InvalidDocument::Malformed)?;
    let (document, payload) = bytes.split_at(end + 1);
    let (line, key) = signed::open::<Line>(document)?;
    if line.payload_sha256 != hex::encode(sha256(payload)) {
        return Err(InvalidDocument::Signature);
    }
    let header = line.header().ok_or(InvalidDocument::Malformed)?;
    Ok(Opened { header, requires: line.requires, key, payload })
}
