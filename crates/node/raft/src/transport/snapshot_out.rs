//! Outgoing snapshots: sent by the leader, or fetched by a peer.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;
use twinkeep_storage::snapshot::Snapshot;

use super::{Channel, wire};
use crate::node::Shared;
use crate::types::Vote;

/// Time for the receiver to store and install each chunk of a snapshot: two slow syncs.
const INSTALL_TIME_PER_CHUNK: Duration = Duration::from_secs(4);

/// The last snapshot that this node began to send to a peer.
pub(crate) struct Transfer {
    /// Its last entry.
    pub(crate) index: u64,
    pub(crate) running: Option<Arc<Sending>>,
}

/// A running call that sends a snapshot.
pub(crate) struct Sending {
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) began: Instant,
    pub(super) cancelled: CancellationToken,
    /// The number of chunks that remain, and when it last changed.
    left: Mutex<(u64, Instant)>,
}

impl Sending {
    pub(super) fn new(snapshot: Arc<Snapshot>) -> Self {
        let (began, cancelled) = (Instant::now(), CancellationToken::new());
        Self { left: Mutex::new((snapshot.manifest().chunks(), began)), snapshot, began, cancelled }
    }

    /// Returns the share of the chunks that were sent or omitted.
    pub(crate) fn percent(&self) -> u32 {
        let left = (100 * self.left.lock().0).div_ceil(self.snapshot.manifest().chunks().max(1));
        100 - u32::try_from(left).unwrap_or(100)
    }

    fn deadline(&self, limit: Duration) -> Instant {
        let (left, moved) = *self.left.lock();
        let stored = if left == 0 { self.snapshot.manifest().chunks() } else { 0 };
        moved + limit + INSTALL_TIME_PER_CHUNK * u32::try_from(stored).unwrap_or(u32::MAX)
    }
}

/// Why a snapshot did not arrive.
pub(super) enum Failure {
    /// The transfer made no progress for too long.
    Late,
    /// The peer or the connection refused.
    Refused(Status),
}

/// Sends the chunks that a peer lacks, and waits until it has installed or refused the snapshot.
/// Fails when no chunk is sent for `limit`.
pub(super) async fn install(
    mut client: PeerServiceClient<Channel>,
    header: pb::Header,
    vote: Vote,
    sending: &Arc<Sending>,
    limit: Duration,
) -> Result<pb::InstallSnapshotResponse, Failure> {
    use pb::install_snapshot_request::Part;
    let listing = client.list_chunks(pb::ListChunksRequest { header: Some(header.clone()) });
    let held = match timeout(limit, listing).await.map_err(|_| Failure::Late)? {
        Ok(response) => response.into_inner().held_chunks,
        // The previous release needs every chunk.
        Err(status) if status.code() == Code::Unimplemented => bytes::Bytes::new(),
        Err(status) => return Err(Failure::Refused(status)),
    };
    let snapshot = Arc::clone(&sending.snapshot);
    let needed = snapshot.chunks_not_in(&held);
    *sending.left.lock() = (needed.len() as u64, Instant::now());
    let head = pb::InstallSnapshotHead {
        header: Some(header),
        vote: Some(wire::vote_out(&vote)),
        signed_manifest: snapshot.signed().encode().into(),
    };
    // The connection may keep the stream for longer than the call.
    let progress = Arc::downgrade(sending);
    let chunks = chunks(snapshot, needed.into_iter(), limit).map(move |chunk| {
        if let Some(sending) = progress.upgrade() {
            let mut left = sending.left.lock();
            *left = (left.0 - 1, Instant::now());
        }
        Part::Chunk(chunk)
    });
    let parts = futures::stream::once(async { Part::Head(head) }).chain(chunks);
    let requests = parts.map(|part| pb::InstallSnapshotRequest { part: Some(part) });
    let mut call = Box::pin(client.install_snapshot(requests));
    while sending.deadline(limit) > Instant::now() {
        if let Ok(response) = timeout_at(sending.deadline(limit), &mut call).await {
            return response.map(tonic::Response::into_inner).map_err(Failure::Refused);
        }
    }
    Err(Failure::Late)
}

/// Streams the newest signed snapshot to a peer that fetches it, without the chunks that it holds.
pub(super) fn fetched(
    shared: &Shared,
    held: &[u8],
) -> Result<impl Stream<Item = Result<pb::FetchSnapshotResponse, Status>> + use<>, Status> {
    use pb::fetch_snapshot_response::Part;
    let newest = shared.snapshots.newest().map_err(|error| {
        tracing::error!(error = &error as &dyn std::error::Error, "no snapshot can be read");
        Status::internal("the newest snapshot cannot be read")
    })?;
    let stored = newest.and_then(|newest| newest.stored().cloned());
    let snapshot = stored.ok_or_else(|| Status::not_found("this node has no snapshot"))?;
    let signed = Part::SignedManifest(snapshot.signed().encode().into());
    // A slow peer must not keep a replaced snapshot here. It resumes with the newest one.
    let sent = Arc::clone(&snapshot);
    let needed = snapshot.chunks_not_in(held).into_iter().take_while(move |_| !sent.is_retired());
    let chunks = chunks(snapshot, needed, shared.config.snapshot_timeout).map(Part::Chunk);
    let parts = futures::stream::once(async { signed }).chain(chunks);
    Ok(parts.map(|part| Ok(pb::FetchSnapshotResponse { part: Some(part) })))
}

/// Reads chunks a little ahead of the network. Ends early if a file does not match the signed
/// manifest, or if the peer takes nothing for `limit`, since the snapshot's files stay until then.
fn chunks(
    snapshot: Arc<Snapshot>,
    numbers: impl Iterator<Item = u64> + Send + 'static,
    limit: Duration,
) -> impl Stream<Item = pb::SnapshotChunk> + Send {
    let (chunks, read) = mpsc::channel(1);
    tokio::spawn(async move {
        for number in numbers {
            let snapshot = Arc::clone(&snapshot);
            let data = match spawn_blocking(move || snapshot.chunk(number)).await {
                Ok(Ok(data)) => data.into(),
                Ok(Err(error)) => {
                    let error = &error as &dyn std::error::Error;
                    return tracing::error!(error, "a snapshot cannot be read");
                }
                Err(_) => return,
            };
            if chunks.send_timeout(pb::SnapshotChunk { number, data }, limit).await.is_err() {
                return;
            }
        }
    });
    ReceiverStream::new(read)
}
