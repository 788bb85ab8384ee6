//! A signed statement that a node is lost, and where its manifests end.
//! docs/reference/formats.md describes its fields.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twinkeep_audit::signed::{self, Document};

use crate::bucket::{Bucket, BucketError, text};
use crate::name::{Period, is_scope, sha256};

/// A node that will never write its last manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostNode {
    /// The instance's id, or the cluster's.
    pub scope: String,
    /// The destination's id.
    pub destination: String,
    /// The restore that began the node's trail, in hex.
    pub restore: Option<String>,
    /// The node's id.
    pub node: u64,
    /// The number of the node's newest manifest; 0 without manifests.
    pub last_number: u64,
    /// The SHA-256 of that manifest's file, in hex; empty without manifests.
    pub last_sha256: String,
    /// The end of that manifest's period; 0 without manifests.
    pub last_end_unix_ms: u64,
    /// The objects that the node uploaded for its next period, which has no manifest. Each is the
    /// SHA-256 of its name, a space and its content's SHA-256, all in hex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unverified: Vec<String>,
}

impl LostNode {
    /// Most entries of [`Self::unverified`]. A period has fewer objects.
    pub const UNVERIFIED_MAX: usize = 256;

    /// Tells whether an object is named like a part of the period after the newest manifest.
    /// Periods are uploaded in order, so no later one can have begun.
    pub(crate) fn was_uploading(&self, name: &str) -> bool {
        let (scope, destination) = (self.scope.as_str(), self.destination.as_str());
        let number = self.last_number.saturating_add(1);
        Period { scope, destination, node: self.node, number }.has_part(name)
    }
}

/// The document that the cluster signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// The node, and the end of its manifests.
    pub lost: LostNode,
    /// The caller.
    pub by: String,
    /// When the cluster signed.
    pub at_unix_ms: u64,
    /// The caller's explanation.
    pub reason: String,
}

impl Document for Acknowledgement {
    const TYPE: &'static str = "twinkeep-audit-acknowledgement-v1";
}

impl Acknowledgement {
    pub(crate) fn folder(scope: &str) -> String {
        format!("{scope}/acknowledgements")
    }

    /// Returns the name of the document whose file has this hash.
    pub(crate) fn name(&self, sha256: &str) -> String {
        let hash = sha256.get(..12).unwrap_or_default();
        format!("{}/node-{}_{hash}.json", Self::folder(&self.lost.scope), self.lost.node)
    }
}

/// Stores a signed [`Acknowledgement`] beside the manifests of its scope, and returns its name.
///
/// # Errors
/// When the document is not an acknowledgement, or the bucket refuses.
pub async fn store_acknowledgement(
    bucket: &Bucket,
    document: &[u8],
) -> Result<String, BucketError> {
    let (acknowledgement, _) = signed::open::<Acknowledgement>(document)
        .map_err(|error| text(format!("the acknowledgement is invalid: {error}")))?;
    if !is_scope(&acknowledgement.lost.scope) {
        return Err(text("the acknowledgement names no instance or cluster"));
    }
    let name = acknowledgement.name(&sha256(document));
    bucket.put_once(&name, Bytes::copy_from_slice(document)).await?;
    Ok(name)
}
