//! Outgoing snapshots: sent by the leader, or fetched by a peer.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;
use twinkeep_storage::snapshot::{Manifest, Signed, Snapshot};

use super::{Channel, wire};
use crate::node::Shared;
use crate::types::Vote;

/// Chunks that are read ahead of the network.
const READ_AHEAD: usize = 2;

/// Why a snapshot did not arrive.
pub(super) enum Failure {
    /// The transfer made no progress for too long.
    Late,
    /// The peer or the connection refused.
    Refused(Status),
}

/// Sends a snapshot and waits until the peer has installed or refused it. Fails when no chunk is
/// sent and no response arrives for `limit`.
pub(super) async fn install(
    mut client: PeerServiceClient<Channel>,
    header: pb::Header,
    vote: Vote,
    snapshot: Arc<Snapshot>,
    limit: Duration,
) -> Result<pb::InstallSnapshotResponse, Failure> {
    use pb::install_snapshot_request::Part;
    let head = pb::InstallSnapshotHead {
        header: Some(header),
        vote: Some(wire::vote_out(&vote)),
        signed_manifest: snapshot.signed().encode().into(),
    };
    let (moved, last_move) = watch::channel(Instant::now());
    let parts = futures::stream::once(async { Part::Head(head) })
        .chain(chunks(snapshot, None).map(Part::Chunk))
        .map(move |part| {
            moved.send_replace(Instant::now());
            pb::InstallSnapshotRequest { part: Some(part) }
        });
    let mut call = Box::pin(client.install_snapshot(parts));
    loop {
        let until = *last_move.borrow() + limit;
        match timeout_at(until, &mut call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => return Err(Failure::Refused(status)),
            Err(_) if *last_move.borrow() + limit > Instant::now() => {}
            Err(_) => return Err(Failure::Late),
        }
    }
}

/// Streams the newest signed snapshot to a peer that fetches it, without the files that are the
/// same in the snapshot that the peer holds.
pub(super) fn fetched(
    shared: &Shared,
    held_manifest: &[u8],
) -> Result<impl Stream<Item = Result<pb::FetchSnapshotResponse, Status>> + use<>, Status> {
    use pb::fetch_snapshot_response::Part;
    let newest = shared.snapshots.newest().map_err(|error| {
        tracing::error!(error = &error as &dyn std::error::Error, "no snapshot can be read");
        Status::internal("the newest snapshot cannot be read")
    })?;
    let stored = newest.and_then(|newest| newest.stored().cloned());
    let snapshot = stored.ok_or_else(|| Status::not_found("this node has no snapshot"))?;
    let signed = Part::SignedManifest(snapshot.signed().encode().into());
    // It needs no signature check: a false manifest only withholds files from its sender.
    let held = Signed::decode(held_manifest).ok().map(|(_, manifest)| manifest);
    let parts =
        futures::stream::once(async { signed }).chain(chunks(snapshot, held).map(Part::Chunk));
    Ok(parts.map(|part| Ok(pb::FetchSnapshotResponse { part: Some(part) })))
}

/// Reads a snapshot chunk by chunk, a little ahead of the network. Ends early if a file does not
/// match the signed manifest; the receiver then discards the incomplete snapshot.
fn chunks(
    snapshot: Arc<Snapshot>,
    held: Option<Manifest>,
) -> impl Stream<Item = pb::SnapshotChunk> + Send {
    let (chunks, read) = mpsc::channel(READ_AHEAD);
    tokio::task::spawn_blocking(move || {
        for (number, chunk) in snapshot.chunks_missing_in(held.as_ref()) {
            let data = match chunk {
                Ok(data) => data.into(),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    return tracing::error!(error, "a snapshot cannot be read");
                }
            };
            if chunks.blocking_send(pb::SnapshotChunk { number, data }).is_err() {
                // The transfer was cancelled.
                return;
            }
        }
    });
    ReceiverStream::new(read)
}
