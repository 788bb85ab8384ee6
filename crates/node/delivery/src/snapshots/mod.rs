//! Saved snapshots in a bucket. A node writes them with a [`Writer`]; [`list`] and [`read`] need no
//! cluster.

mod departure;
mod name;
mod writer;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use ring::digest::{Context, SHA256};
use twinkeep_core::id::ClusterId;

pub use self::departure::Departure;
pub use self::name::Name;
pub(crate) use self::name::{ROOT, folder};
pub use self::writer::Writer;
use crate::bucket::{Bucket, BucketError, explain, text};
use crate::receipts::Catalog;

/// Bytes that are uploaded or downloaded in one request. S3 allows 10,000 parts.
const PART_BYTES: usize = 8 << 20;

/// A snapshot in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stored {
    /// The object's name.
    pub name: Name,
    /// The object's size.
    pub bytes: u64,
}

/// Returns the snapshots of one cluster or of all, oldest first within a cluster. Other objects are
/// left out.
///
/// # Errors
/// When the bucket cannot be listed, or the folder has too many objects.
pub async fn list(bucket: &Bucket, cluster: Option<ClusterId>) -> Result<Vec<Stored>, BucketError> {
    Ok(Catalog::list(bucket, cluster).await?.snapshots)
}

/// Reads a snapshot part by part.
pub fn read(bucket: &Bucket, stored: Stored) -> impl Stream<Item = Result<Bytes, BucketError>> {
    stream::iter((0..stored.bytes).step_by(PART_BYTES)).then(move |start| async move {
        let end = stored.bytes.min(start.saturating_add(PART_BYTES as u64));
        let path = Path::from(stored.name.path());
        let part = bucket.store.get_range(&path, start..end).await.map_err(explain)?;
        if part.len() as u64 != end - start {
            return Err(text("the object is shorter than the bucket's listing says"));
        }
        Ok(part)
    })
}

/// Downloads a snapshot, and returns its SHA-256.
pub(crate) async fn sha256(bucket: &Bucket, stored: Stored) -> Result<[u8; 32], BucketError> {
    let (mut parts, mut hash) = (std::pin::pin!(read(bucket, stored)), Context::new(&SHA256));
    while let Some(part) = parts.try_next().await? {
        hash.update(&part);
    }
    Ok(finish_hash(hash))
}

fn finish_hash(hash: Context) -> [u8; 32] {
    hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the snapshots to delete after `newest` was saved, oldest first. A `keep` of 0 keeps all.
///
/// Only earlier snapshots of the same cluster and incarnation are counted or deleted. Another
/// incarnation may hold keys that a restore left out.
#[must_use]
pub fn expired(listed: &[Stored], newest: Name, keep: u32) -> Vec<Name> {
    let Some(others) = keep.checked_sub(1) else { return Vec::new() };
    let is_earlier = |name: &Name| {
        (name.cluster, name.incarnation) == (newest.cluster, newest.incarnation) && *name < newest
    };
    let mut earlier: Vec<_> = listed.iter().map(|stored| stored.name).filter(is_earlier).collect();
    earlier.sort_unstable();
    earlier.dedup();
    earlier.truncate(earlier.len().saturating_sub(others as usize));
    earlier
}
