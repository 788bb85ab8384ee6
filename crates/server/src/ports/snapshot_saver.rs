//! Saves a snapshot: streams a checkpoint of the state, in chunks, as a file that the recovery
//! bundle can decrypt.
//!
//! A dedicated thread reads, verifies, encrypts and sends the data. It blocks while the receiver is
//! not reading, and stops when the receiver is dropped.

use std::error::Error;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{Epoch, Incarnation};
use twinkeep_core::root::RootLabel;
use twinkeep_keyring::Keyring;
use twinkeep_keyring::saved::SnapshotInfo;
use twinkeep_pipeline::ports::{
    ClusterError, ControlError, ControlPlane as _, SavedSnapshot, SavingFailed,
};
use twinkeep_raft::{CommandSigner as _, ReadError, TakeSnapshotError};
use twinkeep_storage::snapshot::{Snapshot, SnapshotError};

use super::control::Control;
use super::custody::NodeCustody;

/// Size of one stream message, far below tonic's limit.
const CHUNK_BYTES: usize = 512 * 1024;
/// Number of chunks that are buffered for the receiver.
const BUFFERED_CHUNKS_MAX: usize = 4;

/// Saves snapshots of one node's state, one at a time.
pub(crate) struct SnapshotSaver {
    control: Arc<Control>,
    custody: Arc<NodeCustody>,
    incarnation: Incarnation,
    clock: Arc<dyn Clock>,
    permits: Arc<Semaphore>,
}

impl SnapshotSaver {
    /// Creates the saver.
    pub(crate) fn new(
        control: Arc<Control>,
        custody: Arc<NodeCustody>,
        incarnation: Incarnation,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { control, custody, incarnation, clock, permits: Arc::new(Semaphore::new(1)) }
    }

    /// Takes a snapshot and starts streaming its file.
    pub(crate) async fn start(&self, deadline: Instant) -> Result<SavedSnapshot, ClusterError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| ClusterError::AlreadySaving)?;
        let keyring = self.custody.keyring().map_err(|_| ControlError::Sealed)?;
        let node = self.control.node().clone();
        // The task keeps running if the caller disconnects, and holds the permit until it has
        // finished.
        let taking = tokio::spawn(async move {
            let taken = node.take_snapshot(deadline.into()).await;
            (taken, permit)
        });
        let (taken, permit) = taking.await.map_err(|error| ClusterError::Failed(error.into()))?;
        // After the snapshot was taken: an old root key must not encrypt a later state.
        let epoch = keyring.epoch();
        if self.control.epoch().map_err(ControlError::Fault)? != epoch
            || self.custody.epoch().is_some_and(|now| now != epoch)
        {
            return Err(ControlError::EpochChanged.into());
        }
        let snapshot = taken.map_err(not_taken)?;
        let about = SnapshotInfo {
            cluster: keyring.cluster(),
            incarnation: self.incarnation,
            index: snapshot.manifest().index(),
            saved_ms: self.clock.unix_ms(),
            root: (epoch > Epoch::FIRST).then(|| RootLabel::of(&keyring.command_key())),
        };
        let (chunks, taken) = channel(BUFFERED_CHUNKS_MAX);
        let bytes = snapshot.manifest().bytes();
        let streaming = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            stream_snapshot(&snapshot, keyring, &about, &chunks);
        });
        // Report a panic as an error. Otherwise the truncated file would look complete.
        let end = stream::once(streaming)
            .filter_map(|ended| async { ended.err().map(|error| Err(SavingFailed(error.into()))) });
        let SnapshotInfo { cluster, incarnation, index, saved_ms, root } = about;
        let data = ReceiverStream::new(taken).chain(end).boxed();
        Ok(SavedSnapshot { cluster, incarnation, index, saved_ms, root, bytes, data })
    }
}

fn not_taken(error: TakeSnapshotError) -> ClusterError {
    match error {
        TakeSnapshotError::Read(ReadError::Behind { applied, wanted }) => {
            ControlError::Lagging { wanted, applied: applied.unwrap_or(0) }.into()
        }
        TakeSnapshotError::Read(_) => ControlError::NoLeader.into(),
        TakeSnapshotError::Sealed => ControlError::Sealed.into(),
        TakeSnapshotError::Unusable(error) => ClusterError::Failed(error.into()),
    }
}

/// Streams the whole file, or sends the error that prevented it.
fn stream_snapshot(
    snapshot: &Snapshot,
    keyring: Arc<Keyring>,
    about: &SnapshotInfo,
    chunks: &Sender<Result<Bytes, SavingFailed>>,
) {
    let out = ChunkWriter { chunks: chunks.clone(), chunk: BytesMut::new() };
    if let Err(error) = write(snapshot, keyring, about, out)
        && !chunks.is_closed()
    {
        let failed = SavingFailed(error.into());
        tracing::error!(error = &failed as &dyn Error, "saving a snapshot failed");
        // If the receiver is gone, nobody needs the error.
        drop(chunks.blocking_send(Err(failed)));
    }
}

fn write(
    snapshot: &Snapshot,
    keyring: Arc<Keyring>,
    about: &SnapshotInfo,
    out: ChunkWriter,
) -> Result<(), SnapshotError> {
    let mut writer = keyring.save(about, out)?;
    // Sealing the node must not wait for the receiver.
    drop(keyring);
    snapshot.write_to(&mut writer)?;
    writer.finish()?;
    Ok(())
}

/// A writer that sends its input in chunks.
struct ChunkWriter {
    chunks: Sender<Result<Bytes, SavingFailed>>,
    chunk: BytesMut,
}

impl ChunkWriter {
    fn send(&mut self) -> io::Result<()> {
        let chunk = self.chunk.split().freeze();
        let sent = self.chunks.blocking_send(Ok(chunk));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        if self.chunk.len() == CHUNK_BYTES {
            self.send()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() { Ok(()) } else { self.send() }
    }
}
