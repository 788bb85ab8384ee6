//! A node's access to the snapshot bucket.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, Fuse};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{MultipartUpload, ObjectStoreExt as _};
use ring::digest::{Context, SHA256};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::{ClusterId, DestinationId};
use twinkeep_outbound::Guard;

use super::{Departure, Name, PART_BYTES, Stored, finish_hash, name};
use crate::bucket::{Access, Bucket, BucketError, REQUEST_MAX, explain, text};
use crate::log::{self, Folder, Object};
use crate::receipts::{self, Catalog, Reference, survey};
use crate::url::BucketUrl;

/// Longest time of one step. A request's own timeout comes first.
const STEP_MAX: Duration = REQUEST_MAX.saturating_add(Duration::from_secs(5));
/// Largest response: a page of a listing.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Most log objects that one step deletes, and how many at a time.
const DELETED_MAX: usize = 500;
const DELETIONS_MAX: usize = 8;

/// Limits the threads that a hung mount can hold. Separate limits let an operator switch to a
/// remote bucket.
static DIRECTORY_THREADS: Semaphore = Semaphore::const_new(8);
static REMOTE_THREADS: Semaphore = Semaphore::const_new(8);

/// A runtime on its own thread. Directory access blocks, and must delay neither Raft nor audit
/// delivery.
struct Worker {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Worker {
    async fn start(threads: &'static Semaphore) -> Result<Self, BucketError> {
        let permit = threads.try_acquire().map_err(|_| {
            text(
                "too many earlier requests to the bucket have not finished; try again, or check \
                 the mount",
            )
        })?;
        let ((stop, stopped), (ready, started)) = (oneshot::channel(), oneshot::channel());
        let work = move || {
            let _permit = permit;
            let runtime = Builder::new_current_thread().enable_all().build();
            drop(
                ready.send(runtime.as_ref().map(|runtime| runtime.handle().clone()).map_err(text)),
            );
            if let Ok(runtime) = runtime {
                let _ = runtime.block_on(stopped);
            }
        };
        std::thread::Builder::new().name("snapshot-upload".into()).spawn(work).map_err(text)?;
        Ok(Self { runtime: started.await.map_err(text)??, _stop: stop })
    }

    async fn run<T: Send + 'static>(
        &self,
        step: impl Future<Output = Result<T, BucketError>> + Send + 'static,
    ) -> Result<T, BucketError> {
        timeout(STEP_MAX, self.runtime.spawn(step)).await.map_err(timed_out)?.map_err(text)?
    }
}

fn timed_out(_: tokio::time::error::Elapsed) -> BucketError {
    text("the bucket did not respond in time")
}

/// Uploads, lists and deletes snapshots and log objects under the node's allow-list. Every step has
/// a deadline.
pub struct Writer {
    worker: Worker,
    bucket: Arc<Bucket>,
}

impl Writer {
    /// Opens the bucket. A missing directory is an error, because it may be an absent mount.
    ///
    /// # Errors
    /// What is wrong with the directory, the credential or the allow-list.
    pub async fn open(access: Access, guard: Arc<Guard>) -> Result<Self, BucketError> {
        Self::start(access, guard, false).await
    }

    async fn start(access: Access, guard: Arc<Guard>, creates: bool) -> Result<Self, BucketError> {
        let threads = match access.url {
            BucketUrl::Directory(_) => &DIRECTORY_THREADS,
            BucketUrl::Remote(_) => &REMOTE_THREADS,
        };
        let worker = Worker::start(threads).await?;
        let open = async move {
            if creates {
                crate::bucket::create_directory(&access.url, &guard)?;
            }
            Bucket::with_limit(&access, Some(guard), RESPONSE_BYTES_MAX)
        };
        Ok(Self { bucket: Arc::new(worker.run(open).await?), worker })
    }

    /// Writes a test object named after `id`, and checks listing and deletion if `has_retention`.
    /// Creates a missing directory.
    ///
    /// # Errors
    /// What is wrong with the bucket, the credential or the allow-list.
    pub async fn test(
        access: Access,
        guard: Arc<Guard>,
        (cluster, id): (ClusterId, DestinationId),
        has_retention: bool,
        deadline: std::time::Instant,
    ) -> Result<(), BucketError> {
        let test = async {
            let writer = Self::start(access, guard, true).await?;
            let path = format!("{}/write-test-{id}.txt", name::folder(cluster));
            // In parts, like a large snapshot: with SSE-KMS that needs a further permission.
            let content = "Twinkeep wrote this object to test scheduled snapshots.\n";
            let mut rest = Parts::<BucketError>::new(stream::empty().boxed());
            writer.put_parts(path.clone(), content.into(), &mut rest).await?;
            let deleted = writer.delete_path(path).await;
            if has_retention {
                deleted.and(writer.list(cluster).await).map_err(|error| {
                    text(format!(
                        "retention cannot list and delete objects: {error}; allow both, or keep \
                         all snapshots"
                    ))
                })?;
            }
            Ok(())
        };
        tokio::time::timeout_at(deadline.into(), test).await.map_err(timed_out)?
    }

    /// Writes a test object named after `id` beside the cluster's log folders. Creates a missing
    /// directory.
    ///
    /// # Errors
    /// What is wrong with the bucket, the credential or the allow-list.
    pub async fn test_log(
        access: Access,
        guard: Arc<Guard>,
        (cluster, id): (ClusterId, DestinationId),
        deadline: std::time::Instant,
    ) -> Result<(), BucketError> {
        let test = async {
            let writer = Self::start(access, guard, true).await?;
            let folder = log::cluster_folder(cluster);
            let path = format!("{folder}/write-test-{id}.txt");
            let content = "Twinkeep wrote this object to test continuous backup.\n";
            let written = writer.put_once(path.clone(), content.into()).await;
            written.map_err(|error| text(format!("cannot write under {folder}/: {error}")))?;
            // A write-once bucket keeps it.
            drop(writer.delete_path(path).await);
            Ok(())
        };
        tokio::time::timeout_at(deadline.into(), test).await.map_err(timed_out)?
    }

    /// Uploads a log object. Repeating this is safe, also on a write-once bucket.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn put_log(&self, object: &Object) -> Result<(), BucketError> {
        self.put_once(object.path.clone(), object.bytes.clone()).await
    }

    /// Deletes some of the log objects that end before an index, and returns how many. Call it
    /// until it returns 0.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn delete_log(&self, folder: Folder, before: u64) -> Result<usize, BucketError> {
        let expired =
            self.worker.run(expired_log(Arc::clone(&self.bucket), folder, before)).await?;
        let count = expired.len();
        self.worker.run(delete_all(Arc::clone(&self.bucket), expired)).await?;
        Ok(count)
    }

    /// Returns a cluster's snapshots, oldest first.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub async fn list(&self, cluster: ClusterId) -> Result<Vec<Stored>, BucketError> {
        Ok(self.catalog(cluster).await?.snapshots)
    }

    /// Returns a cluster's snapshots and receipts.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub async fn catalog(&self, cluster: ClusterId) -> Result<Catalog, BucketError> {
        let bucket = Arc::clone(&self.bucket);
        let list = async move {
            bucket.checked(&name::folder(cluster)).await?;
            Catalog::list(&bucket, Some(cluster)).await
        };
        self.worker.run(list).await
    }

    /// Returns a cluster's log folders.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub async fn log_folders(&self, cluster: ClusterId) -> Result<Vec<Folder>, BucketError> {
        let bucket = Arc::clone(&self.bucket);
        let list = async move {
            bucket.checked(&log::cluster_folder(cluster)).await?;
            log::folders(&bucket, cluster).await
        };
        self.worker.run(list).await
    }

    /// Returns the log objects from an index on that may have no successor.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub async fn log_ends(&self, folder: Folder, from: u64) -> Result<Vec<Reference>, BucketError> {
        let bucket = Arc::clone(&self.bucket);
        self.worker.run(async move { survey::log_ends(&bucket, folder, from).await }).await
    }

    /// Tells whether one of `keys` has signed a receipt of an incarnation, or an object of its log
    /// if it `has_log`. Only a few objects are read.
    ///
    /// # Errors
    /// When the bucket cannot be read.
    pub async fn is_authentic(
        &self,
        catalog: Arc<Catalog>,
        folder: Folder,
        has_log: bool,
        keys: Vec<PublicKey>,
    ) -> Result<bool, BucketError> {
        let bucket = Arc::clone(&self.bucket);
        let check = async move {
            if has_log {
                bucket.checked(&folder.to_string()).await?;
            }
            log::is_authentic(&bucket, &catalog, folder, has_log, &keys).await
        };
        self.worker.run(check).await
    }

    /// Uploads a receipt. Repeating this is safe, also on a write-once bucket.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn put_receipt(
        &self,
        name: receipts::Name,
        bytes: Vec<u8>,
    ) -> Result<(), BucketError> {
        self.put_once(name.path(), bytes.into()).await
    }

    /// Marks that an incarnation stops using this bucket.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn put_departure(&self, departure: Departure) -> Result<(), BucketError> {
        let content = "This incarnation of the cluster stopped using this location.\n";
        self.put_once(departure.path(), content.into()).await
    }

    /// Deletes a receipt.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn delete_receipt(&self, name: receipts::Name) -> Result<(), BucketError> {
        self.worker.run(delete_if_present(Arc::clone(&self.bucket), name.path())).await
    }

    /// Deletes a snapshot.
    ///
    /// # Errors
    /// When the bucket refuses.
    pub async fn delete(&self, name: Name) -> Result<(), BucketError> {
        self.delete_path(name.path()).await
    }

    async fn delete_path(&self, path: String) -> Result<(), BucketError> {
        let bucket = Arc::clone(&self.bucket);
        self.worker
            .run(async move {
                bucket.store.delete(&bucket.checked(&path).await?).await.map_err(explain)
            })
            .await
    }

    async fn put(&self, path: String, bytes: Bytes) -> Result<(), BucketError> {
        let bucket = Arc::clone(&self.bucket);
        self.worker.run(async move { bucket.put(&path, bytes).await }).await
    }

    async fn put_once(&self, path: String, bytes: Bytes) -> Result<(), BucketError> {
        let bucket = Arc::clone(&self.bucket);
        self.worker.run(async move { bucket.put_once(&path, bytes).await }).await
    }

    /// Uploads a snapshot, one part at a time, and also returns its SHA-256. The object appears
    /// only if `data` ends without an error.
    ///
    /// # Errors
    /// The error of `data` or of the bucket.
    pub async fn upload<E: From<BucketError> + Send>(
        &self,
        name: Name,
        data: BoxStream<'_, Result<Bytes, E>>,
    ) -> Result<(Stored, [u8; 32]), E> {
        let mut parts = Parts::new(data);
        let first = parts.next().await?;
        if first.len() < PART_BYTES {
            self.put(name.path(), first).await?;
        } else {
            self.put_parts(name.path(), first, &mut parts).await?;
        }
        Ok((Stored { name, bytes: parts.bytes }, finish_hash(parts.hash)))
    }

    /// Writes an object by a multipart upload.
    async fn put_parts<E: From<BucketError> + Send>(
        &self,
        path: String,
        first: Bytes,
        parts: &mut Parts<'_, E>,
    ) -> Result<(), E> {
        let bucket = Arc::clone(&self.bucket);
        let begin = async move {
            let path = bucket.checked(&path).await?;
            bucket.store.put_multipart(&path).await.map_err(explain)
        };
        let mut upload = self.worker.run(begin).await?;
        let sent = self.send(&mut *upload, first, parts).await;
        let finished = self.worker.run(finish(upload, sent.is_ok())).await;
        sent?;
        finished.map_err(E::from)
    }

    async fn send<E: From<BucketError>>(
        &self,
        upload: &mut (dyn MultipartUpload + 'static),
        mut part: Bytes,
        parts: &mut Parts<'_, E>,
    ) -> Result<(), E> {
        while !part.is_empty() {
            let request = upload.put_part(part.into());
            self.worker.run(async move { request.await.map_err(explain) }).await?;
            part = parts.next().await?;
        }
        Ok(())
    }
}

/// Returns the paths of at most [`DELETED_MAX`] log objects that end before an index.
async fn expired_log(
    bucket: Arc<Bucket>,
    folder: Folder,
    before: u64,
) -> Result<Vec<String>, BucketError> {
    let prefix = bucket.checked(&folder.to_string()).await?;
    let (mut listed, mut expired) = (bucket.store.list(Some(&prefix)), Vec::new());
    while expired.len() < DELETED_MAX {
        let Some(object) = listed.try_next().await.map_err(explain)? else { break };
        match log::Name::parse(object.location.as_ref()) {
            Some(name) if name.last < before => expired.push(name.path()),
            Some(_) if !bucket.is_guarded_directory() => break,
            _ => {}
        }
    }
    Ok(expired)
}

async fn delete_all(bucket: Arc<Bucket>, paths: Vec<String>) -> Result<(), BucketError> {
    let deletions: Vec<_> =
        paths.into_iter().map(|path| delete_if_present(Arc::clone(&bucket), path)).collect();
    let mut deletions = stream::iter(deletions).buffer_unordered(DELETIONS_MAX);
    while deletions.try_next().await?.is_some() {}
    Ok(())
}

/// A former leader may be deleting the same objects.
async fn delete_if_present(bucket: Arc<Bucket>, path: String) -> Result<(), BucketError> {
    let path = bucket.checked(&path).await?;
    match bucket.store.delete(&path).await {
        Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(explain(error)),
    }
}

/// Completes an upload that has all its parts. Otherwise, or if that fails, discards the parts.
async fn finish(mut upload: Box<dyn MultipartUpload>, is_whole: bool) -> Result<(), BucketError> {
    let completed = if is_whole { upload.complete().await.map(drop) } else { Ok(()) };
    if (!is_whole || completed.is_err())
        && let Err(error) = upload.abort().await
    {
        tracing::warn!(
            error = %explain(error),
            "parts of an unfinished snapshot may remain in the bucket"
        );
    }
    completed.map_err(explain)
}

/// Cuts a stream into parts of equal size, which some S3 servers require.
struct Parts<'a, E> {
    data: Fuse<BoxStream<'a, Result<Bytes, E>>>,
    rest: Bytes,
    /// Total of the parts so far.
    bytes: u64,
    hash: Context,
}

impl<'a, E> Parts<'a, E> {
    fn new(data: BoxStream<'a, Result<Bytes, E>>) -> Self {
        Self { data: data.fuse(), rest: Bytes::new(), bytes: 0, hash: Context::new(&SHA256) }
    }

    /// Returns the next part. The last part may be short, and later ones are empty.
    async fn next(&mut self) -> Result<Bytes, E> {
        let mut part = BytesMut::with_capacity(PART_BYTES);
        while part.len() < PART_BYTES {
            if self.rest.is_empty() {
                let Some(piece) = self.data.next().await.transpose()? else { break };
                self.hash.update(&piece);
                self.rest = piece;
            }
            let taken = self.rest.len().min(PART_BYTES - part.len());
            part.extend_from_slice(&self.rest.split_to(taken));
        }
        self.bytes += part.len() as u64;
        Ok(part.freeze())
    }
}
