//! Tells an incarnation that a cluster wrote from names that anyone could have put in the bucket.

use twinkeep_audit::signed::PublicKey;

use super::name::Folder;
use super::read::{Listing, download};
use crate::bucket::{Bucket, BucketError};
use crate::receipts::{Catalog, Receipt};

/// How many receipts, and how many log objects, are read from each end of a folder.
const SAMPLED_MAX: usize = 4;
/// Larger objects are not read. Receipts and the first object of a chain are far smaller.
const OBJECT_BYTES_MAX: u64 = 1 << 20;

/// Tells whether one of `keys` has signed a receipt or log object of a folder.
pub(crate) async fn is_authentic(
    bucket: &Bucket,
    catalog: &Catalog,
    folder: Folder,
    has_log: bool,
    keys: &[PublicKey],
) -> Result<bool, BucketError> {
    let receipts = catalog.receipts_of(folder).map(|name| (name, catalog.receipts[&name]));
    for (name, size) in sample(receipts.collect()) {
        if Receipt::read(bucket, name, size, keys).await?.is_ok() {
            return Ok(true);
        }
    }
    if !has_log {
        return Ok(false);
    }
    let mut objects = Listing::new(bucket, folder, 0).await?.objects;
    objects.sort_unstable_by_key(|(name, _)| name.last);
    for (name, size) in sample(objects) {
        if download(bucket, name, size, keys, None).await?.1.is_ok() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Keeps the oldest and the newest small objects. The oldest precede a rotation of the root key.
fn sample<N>(mut objects: Vec<(N, u64)>) -> Vec<(N, u64)> {
    objects.retain(|(_, size)| *size <= OBJECT_BYTES_MAX);
    if objects.len() > 2 * SAMPLED_MAX {
        objects.drain(SAMPLED_MAX..objects.len() - SAMPLED_MAX);
    }
    objects
}
