//! Incoming snapshots: sent by the leader to be installed, or fetched to be stored.
//!
//! The manifest's signature is verified before any file data is accepted, and the files are
//! verified against the manifest before anything opens them.

use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt};
use tokio::time::timeout;
use tonic::{Extensions, Status, Streaming};
use twinkeep_peer_proto::v1 as pb;

use super::admission::{self, malformed};
use super::append::stopped;
use super::server::PeerServer;
use super::{Peer, Purpose, wire};
use crate::blocking::blocking;
use crate::node::Shared;
use crate::observe::observe;
use crate::snapshot::{Permit, SnapshotData, Snapshots, UnusableSnapshot};
use crate::types::{LogId, SnapshotMeta, Vote};

/// Waits for a peer's inbox. A leader's retry can arrive before its aborted transfer has ended.
async fn permit(snapshots: &Snapshots, peer: u64, limit: Duration) -> Result<Permit, Status> {
    let permit = timeout(limit, snapshots.permit(peer)).await;
    permit.map_err(|_| Status::resource_exhausted("another snapshot is arriving from this node"))
}

/// Returns the digests of the chunks that a peer's snapshot may omit.
pub(super) async fn held_chunks(shared: &Shared, peer: u64) -> Result<Vec<u8>, Status> {
    let permit = permit(&shared.snapshots, peer, shared.config.snapshot_timeout).await?;
    blocking(|| shared.snapshots.held_chunks(&permit)).map_err(refused)
}

/// Receives the leader's snapshot and installs it. Returns this node's vote afterwards.
pub(super) async fn install(
    server: &PeerServer,
    connection: &Extensions,
    mut messages: Streaming<pb::InstallSnapshotRequest>,
) -> Result<Vote, Status> {
    use pb::install_snapshot_request::Part;
    let first = messages.message().await?.and_then(|message| message.part);
    let Some(Part::Head(head)) = first else {
        return Err(malformed("a snapshot begins with its head"));
    };
    let from = server.admission.admit(connection, head.header.as_ref())?;
    let vote = wire::vote_in(head.vote).map_err(|e| malformed(e.to_string()))?;
    admission::leadership(from, &vote)?;
    let starts_generation = server.check_starts(head.header.as_ref())?;
    if let Some(greater) = server.leader_below(&vote)? {
        return Ok(greater);
    }
    let shared = &server.shared;
    let check = |meta: &SnapshotMeta| {
        let committed = observe(&shared.raft, |metrics| metrics.local_committed);
        check_last_log_id(meta.last_log_id, &vote, committed)
    };
    let chunks = messages.map(|message| match message?.part {
        Some(Part::Chunk(chunk)) => Ok(chunk),
        _ => Err(malformed("only chunks follow the head of a snapshot")),
    });
    let limit = shared.config.snapshot_timeout;
    let mut permit = permit(&shared.snapshots, from, limit).await?;
    let signed = &head.signed_manifest;
    let data = receive(&shared.snapshots, &mut permit, signed, chunks, limit, check).await?;
    let response = shared.raft.install_full_snapshot(vote, data.into_snapshot()).await;
    let response = response.map_err(|fatal| stopped(&fatal))?;
    server.recheck_starts(starts_generation)?;
    Ok(response.vote)
}

/// Checks what openraft asserts of a snapshot that it installs.
fn check_last_log_id(
    last: Option<LogId>,
    vote: &Vote,
    committed: Option<LogId>,
) -> Result<(), Status> {
    let Some(last) = last else { return Err(malformed("the snapshot is of an empty state")) };
    if last.leader_id > vote.leader_id {
        return Err(malformed("the snapshot ends in the term of a later leader"));
    }
    match committed {
        Some(committed) if last > committed && last.index <= committed.index => {
            Err(malformed("the snapshot contradicts entries that are committed here"))
        }
        _ => Ok(()),
    }
}

/// Fetches and stores the newest signed snapshot of a peer, if `check` accepts its metadata.
pub(crate) async fn fetch(
    peer: &Peer,
    snapshots: &Snapshots,
    limit: Duration,
    check: impl FnOnce(&SnapshotMeta) -> Result<(), Status>,
) -> Result<SnapshotData, Status> {
    use pb::fetch_snapshot_response::Part;
    let client = peer.client(Purpose::Snapshots);
    let (mut client, header) = client.map_err(|e| Status::unavailable(e.to_string()))?;
    let mut permit = permit(snapshots, peer.node(), limit).await?;
    let held_chunks = blocking(|| snapshots.held_chunks(&permit)).map_err(refused)?.into();
    let request =
        pb::FetchSnapshotRequest { header: Some(header), held_chunks, ..Default::default() };
    let call = client.fetch_snapshot(request);
    let mut messages =
        timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("late"))??.into_inner();
    let Some(Part::SignedManifest(signed)) = messages.message().await?.and_then(|m| m.part) else {
        return Err(malformed("a snapshot begins with its manifest"));
    };
    let chunks = messages.map(|message| match message?.part {
        Some(Part::Chunk(chunk)) => Ok(chunk),
        _ => Err(malformed("only chunks follow the manifest of a snapshot")),
    });
    receive(snapshots, &mut permit, &signed, chunks, limit, check).await
}

/// Receives the files of a snapshot. Fails when nothing arrives for `limit`.
async fn receive(
    snapshots: &Snapshots,
    permit: &mut Permit,
    signed: &[u8],
    chunks: impl Stream<Item = Result<pb::SnapshotChunk, Status>>,
    limit: Duration,
    check: impl FnOnce(&SnapshotMeta) -> Result<(), Status>,
) -> Result<SnapshotData, Status> {
    let incoming = blocking(|| snapshots.receive(permit, signed)).map_err(refused)?;
    check(&incoming.meta())?;
    let mut chunks = std::pin::pin!(chunks);
    loop {
        let next = timeout(limit, chunks.try_next()).await;
        let next = next.map_err(|_| Status::deadline_exceeded("the snapshot transfer stalled"))?;
        let Some(chunk) = next? else { break };
        blocking(|| incoming.accept(chunk.number, &chunk.data)).map_err(refused)?;
    }
    blocking(|| incoming.finish()).map_err(refused)
}

fn refused(error: UnusableSnapshot) -> Status {
    tracing::warn!(error = &error as &dyn std::error::Error, "refused a snapshot");
    malformed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term, node_id: 1 }, index))
    }

    #[test]
    fn a_snapshot_that_would_fail_openrafts_assertions_is_refused() {
        let vote = Vote::new_committed(5, 1);
        check_last_log_id(id(5, 9), &vote, None).unwrap();
        check_last_log_id(id(5, 9), &vote, id(4, 8)).unwrap();
        check_last_log_id(id(3, 4), &vote, id(4, 8)).unwrap();
        check_last_log_id(None, &vote, None).unwrap_err();
        check_last_log_id(id(6, 9), &vote, None).unwrap_err();
        check_last_log_id(id(5, 8), &vote, id(4, 8)).unwrap_err();
        check_last_log_id(id(5, 7), &vote, id(4, 8)).unwrap_err();
    }
}
