//! Uploads the closed periods of one destination, in order: each one's objects, then its manifest.

use std::fs;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use metrics::counter;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use twinkeep_audit::signed;
use twinkeep_outbound::Guard;

use crate::bucket::{Bucket, BucketError, REQUEST_MAX, text};
use crate::manifest::Manifest;
use crate::metrics::{DELIVERED_RECORDS_TOTAL, DELIVERY_FAILURES_TOTAL};
use crate::name::{Kind, sha256};
use crate::service::{Cluster, PANICKED};
use crate::slot::Slot;
use crate::spool::{Closed, manifest_path, part_path};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How often an idle uploader looks whether its destination still exists, and repeats that it is
/// drained.
const IDLE: Duration = Duration::from_secs(10);

/// What all uploaders of a node share.
pub(crate) struct Uploads {
    pub(crate) guard: Arc<Guard>,
    /// KiB of objects in memory. Destinations that are failing have their own share, so that they
    /// cannot hold up the others.
    working: Semaphore,
    failing: Semaphore,
}

impl Uploads {
    pub(crate) fn new(guard: Arc<Guard>) -> Self {
        Self { guard, working: Semaphore::new(20 << 10), failing: Semaphore::new(5 << 10) }
    }
}

pub(crate) fn read_manifest(directory: &Path, number: u64) -> io::Result<(Manifest, Vec<u8>)> {
    let bytes = fs::read(manifest_path(directory, number))?;
    let (manifest, _) =
        signed::open(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((manifest, bytes))
}

/// Runs until the slot is dropped.
pub(crate) async fn run(slot: Weak<Slot>, uploads: Arc<Uploads>, cluster: Arc<dyn Cluster>) {
    let (mut pause, mut done) = (RETRY_MIN, 0);
    while let Some(slot) = slot.upgrade() {
        let mut uploader =
            Uploader { slot: &slot, uploads: &uploads, cluster: &*cluster, done: &mut done };
        let uploaded = AssertUnwindSafe(uploader.upload_all()).catch_unwind().await;
        let wait = match uploaded.unwrap_or_else(|_| Err(text(PANICKED))) {
            Ok(()) => {
                pause = RETRY_MIN;
                uploader.report_drained().await
            }
            Err(error) => {
                uploader.fail(&error);
                let doubled = (pause * 2).min(RETRY_MAX);
                std::mem::replace(&mut pause, doubled)
            }
        };
        drop(timeout(wait, slot.wake.notified()).await);
    }
}

struct Uploader<'a> {
    slot: &'a Slot,
    uploads: &'a Uploads,
    cluster: &'a dyn Cluster,
    /// Objects of the oldest period that are in the bucket.
    done: &'a mut usize,
}

impl Uploader<'_> {
    fn fail(&self, error: &BucketError) {
        counter!(DELIVERY_FAILURES_TOTAL).increment(1);
        let mut shared = self.slot.shared.lock();
        shared.failures += 1;
        if shared.upload_error != error.0 {
            tracing::warn!(
                destination = %shared.destination.id,
                %error,
                "audit records cannot be delivered"
            );
            shared.upload_error.clone_from(&error.0);
        }
    }

    /// Tells the cluster when a disabled destination has nothing left here, and returns when to
    /// look again.
    async fn report_drained(&self) -> Duration {
        let (id, is_disabled, is_drained) = {
            let shared = self.slot.shared.lock();
            (shared.destination.id, shared.destination.disabled.is_some(), shared.is_drained())
        };
        if is_disabled && is_drained {
            self.cluster.report_drained(id).await;
        }
        if is_disabled { RETRY_MIN } else { IDLE }
    }

    async fn upload_all(&mut self) -> Result<(), BucketError> {
        let oldest = || self.slot.shared.lock().closed.front().copied();
        while let Some(closed) = oldest() {
            // For each period, so that a new credential or allow-list applies at once.
            let id = self.slot.shared.lock().destination.id;
            let (access, guard) =
                (self.cluster.access(id).map_err(BucketError)?, Arc::clone(&self.uploads.guard));
            let bucket = self
                .watched(spawn_blocking(move || Bucket::with_guard(&access, Some(guard))), ())
                .await
                .map_err(text)??;
            self.upload(&bucket, closed).await?;
        }
        Ok(())
    }

    /// Waits for an operation on a mount, which can hang and cannot be cancelled. It is then
    /// reported, and `held` is released.
    async fn watched<T>(&self, operation: impl Future<Output = T>, held: impl Sized) -> T {
        tokio::pin!(operation);
        tokio::select! {
            result = &mut operation => return result,
            () = sleep(REQUEST_MAX + RETRY_MIN) => {}
        }
        drop(held);
        self.fail(&text("the directory does not respond"));
        operation.await
    }

    async fn upload(&mut self, bucket: &Bucket, closed: Closed) -> Result<(), BucketError> {
        let directory = &self.slot.directory;
        let found = unless_lost(read_manifest(directory, closed.number))?;
        let objects = found.as_ref().map_or(&[][..], |(manifest, _)| &manifest.objects);
        while let Some(object) = objects.get(*self.done) {
            let is_failing = !self.slot.shared.lock().upload_error.is_empty();
            let memory = if is_failing { &self.uploads.failing } else { &self.uploads.working };
            let permit = memory.acquire_many((object.bytes >> 10).clamp(1, 5 << 10) as u32).await;
            if let Some(bytes) =
                unless_lost(fs::read(part_path(directory, closed.number, *self.done)))?
            {
                self.watched(bucket.put_once(&object.name, bytes.into()), permit).await?;
            }
            *self.done += 1;
        }
        if let Some((manifest, bytes)) = &found {
            self.watched(bucket.put_once(&manifest.name(&sha256(bytes)), bytes.clone().into()), ())
                .await?;
        }
        // The manifest first: parts without one are deleted at the next start. Uploading again
        // after a crash does no harm.
        drop(fs::remove_file(manifest_path(directory, closed.number)));
        fs::File::open(directory).and_then(|directory| directory.sync_all()).map_err(text)?;
        (0..objects.len())
            .for_each(|part| drop(fs::remove_file(part_path(directory, closed.number, part))));
        let records = objects
            .iter()
            .filter(|object| object.kind == Kind::Records)
            .map(|object| object.records);
        counter!(DELIVERED_RECORDS_TOTAL).increment(records.sum());

        *self.done = 0;
        let mut shared = self.slot.shared.lock();
        shared.closed.pop_front();
        shared.closed_bytes -= closed.bytes;
        found.iter().for_each(|(manifest, _)| shared.delivered_until_ms = manifest.end_unix_ms);
        if !std::mem::take(&mut shared.upload_error).is_empty() {
            tracing::info!(
                destination = %shared.destination.id,
                "audit records are delivered again"
            );
        }
        Ok(())
    }
}

/// Gives up a spool file that is gone or damaged, since later periods wait behind it. Verification
/// reports what is missing.
fn unless_lost<T>(read: io::Result<T>) -> Result<Option<T>, BucketError> {
    match read {
        Ok(found) => Ok(Some(found)),
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) =>
        {
            tracing::error!(%error, "a file of an audit spool is lost, and is not delivered");
            Ok(None)
        }
        Err(error) => Err(text(format!("the node cannot read its spool: {error}"))),
    }
}
