//! Incoming snapshots: sent by the leader to be installed, or fetched to be stored.
//!
//! The manifest's signature is verified before any file data is accepted, and the files are
//! verified against the manifest before anything opens them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;
use tonic::{Extensions, Status, Streaming};
use twinkeep_peer_proto::v1 as pb;
use twinkeep_storage::snapshot::Snapshot;

use super::admission::{self, malformed};
use super::append::stopped;
use super::server::PeerServer;
use super::{Peer, Purpose, wire};
use crate::blocking::blocking;
use crate::observe::observe;
use crate::snapshot::{SnapshotData, Snapshots, UnusableSnapshot};
use crate::types::{LogId, SnapshotMeta, Vote};

/// Held while a snapshot arrives.
type Permit = tokio::sync::Mutex<()>;

/// Lets each peer send one snapshot at a time: replays of one signed snapshot could otherwise fill
/// the disk. Each peer has its own permit, so that no peer can block the leader's snapshot.
#[derive(Clone, Default)]
pub(super) struct SnapshotPermits(Arc<Mutex<BTreeMap<u64, Arc<Permit>>>>);

impl SnapshotPermits {
    /// Waits until no other snapshot is arriving from a peer. A leader's retry can arrive before
    /// its aborted transfer has ended.
    async fn acquire(&self, from: u64, limit: Duration) -> Result<OwnedMutexGuard<()>, Status> {
        let permit = Arc::clone(self.0.lock().entry(from).or_default());
        let held = timeout(limit, permit.lock_owned()).await;
        held.map_err(|_| Status::resource_exhausted("another snapshot is arriving from this node"))
    }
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
    let _permit = server.snapshot_permits.acquire(from, limit).await?;
    let signed = &head.signed_manifest;
    let data = receive(&shared.snapshots, signed, None, chunks, limit, check).await?;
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

/// Fetches and stores the newest signed snapshot of a peer, if `check` accepts its metadata. Files
/// that are the same in `held` are not transferred.
pub(crate) async fn fetch(
    peer: &Peer,
    snapshots: &Snapshots,
    held: Option<&Snapshot>,
    limit: Duration,
    check: impl FnOnce(&SnapshotMeta) -> Result<(), Status>,
) -> Result<SnapshotData, Status> {
    use pb::fetch_snapshot_response::Part;
    let client = peer.client(Purpose::Snapshots);
    let (mut client, header) = client.map_err(|e| Status::unavailable(e.to_string()))?;
    let held_manifest = held.map(|held| held.signed().encode()).unwrap_or_default().into();
    let call =
        client.fetch_snapshot(pb::FetchSnapshotRequest { header: Some(header), held_manifest });
    let mut messages =
        timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("late"))??.into_inner();
    let Some(Part::SignedManifest(signed)) = messages.message().await?.and_then(|m| m.part) else {
        return Err(malformed("a snapshot begins with its manifest"));
    };
    let chunks = messages.map(|message| match message?.part {
        Some(Part::Chunk(chunk)) => Ok(chunk),
        _ => Err(malformed("only chunks follow the manifest of a snapshot")),
    });
    receive(snapshots, &signed, held, chunks, limit, check).await
}

/// Receives the files of a snapshot. Fails when nothing arrives for `limit`.
async fn receive(
    snapshots: &Snapshots,
    signed: &[u8],
    held: Option<&Snapshot>,
    chunks: impl Stream<Item = Result<pb::SnapshotChunk, Status>>,
    limit: Duration,
    check: impl FnOnce(&SnapshotMeta) -> Result<(), Status>,
) -> Result<SnapshotData, Status> {
    let mut incoming = blocking(|| snapshots.receive(signed, held)).map_err(refused)?;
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

    #[tokio::test(start_paused = true)]
    async fn each_peer_sends_one_snapshot_at_a_time() {
        let (snapshot_permits, limit) = (SnapshotPermits::default(), Duration::from_millis(20));
        let first = snapshot_permits.acquire(1, limit).await.unwrap();
        snapshot_permits.acquire(1, limit).await.unwrap_err();
        snapshot_permits.acquire(2, limit).await.unwrap();
        drop(first);
        snapshot_permits.acquire(1, limit).await.unwrap();
    }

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
