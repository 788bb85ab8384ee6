//! Converts openraft's messages to and from the peer protocol.
//!
//! All input comes from a peer, so a missing field is [`Malformed`], never a default with another
//! meaning.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message as _;
use twinkeep_core::health::{Disk, LinkFault, Report};
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_core::machine::Machine;
use twinkeep_core::replication::Durability;
use twinkeep_peer_proto::v1 as pb;

use crate::boot::{Acknowledged, DiskState, NODES_MAX, Start};
use crate::codec::{
    Malformed, checked_log_id, checked_vote, decode_entry, decode_membership, encode_entry,
    encode_membership,
};
use crate::config::ENTRIES_PER_MESSAGE_MAX;
use crate::lease::{Grant, millis};
use crate::node::Reached;
use crate::roster::Pin;
use crate::types::{LogId, StoredMembership, TypeConfig, Vote};
use crate::watermark::Watermark;

/// Most log ids in a conflict hint. Without a hint, the leader finds the match by binary search.
const HINT_IDS_MAX: usize = 64;

fn missing(what: &'static str) -> Malformed {
    Malformed { what, why: "a field is missing" }
}

pub(super) fn machine_out(machine: Machine) -> pb::Machine {
    let Machine {
        log_syncs,
        log_sync_p99_us,
        disk_size_bytes,
        disk_free_bytes,
        certificate_end_unix_s,
    } = machine;
    pb::Machine {
        log_syncs,
        log_sync_p99_us,
        disk_size_bytes,
        disk_free_bytes,
        certificate_end_unix_s,
    }
}

pub(super) fn machine_in(machine: pb::Machine) -> Machine {
    let pb::Machine {
        log_syncs,
        log_sync_p99_us,
        disk_size_bytes,
        disk_free_bytes,
        certificate_end_unix_s,
    } = machine;
    Machine { log_syncs, log_sync_p99_us, disk_size_bytes, disk_free_bytes, certificate_end_unix_s }
}

pub(super) fn log_id_out(id: &LogId) -> pb::LogId {
    pb::LogId { term: id.leader_id.term, node_id: id.leader_id.node_id, index: id.index }
}

pub(super) fn log_id_in(id: pb::LogId) -> Result<LogId, Malformed> {
    checked_log_id(id.term, id.node_id, id.index)
}

pub(super) fn vote_out(vote: &Vote) -> pb::Vote {
    pb::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(super) fn vote_in(vote: Option<pb::Vote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(missing("vote"))?;
    checked_vote(vote.term, vote.node_id, vote.committed)
}

pub(super) fn disk_state_out(disk_state: &DiskState) -> pb::Shown {
    // Older releases also compare the committed flag, and must not mistake this disk for an older
    // one.
    let vote_of = |leader_id| vote_out(&Vote { leader_id, committed: true });
    pb::Shown {
        vote: disk_state.vote.map(vote_of),
        last_log_id: disk_state.last.as_ref().map(log_id_out),
    }
}

/// Decodes a disk state. The field is required, since its default would mean an empty disk.
pub(crate) fn disk_state_in(disk_state: Option<pb::Shown>) -> Result<DiskState, Malformed> {
    let disk_state = disk_state.ok_or(missing("disk state"))?;
    Ok(DiskState {
        vote: disk_state
            .vote
            .map(|vote| vote_in(Some(vote)))
            .transpose()?
            .map(|vote| vote.leader_id),
        last: disk_state.last_log_id.map(log_id_in).transpose()?,
    })
}

pub(crate) fn start_out(node_id: u64, start: &Start) -> pb::Start {
    pb::Start { node_id, number: start.number, shown: Some(disk_state_out(&start.disk_state)) }
}

pub(super) fn start_in(start: pb::Start) -> Result<(u64, Start), Malformed> {
    if start.node_id == 0 || start.number == 0 {
        return Err(Malformed { what: "start", why: "a field is missing" });
    }
    Ok((start.node_id, Start { number: start.number, disk_state: disk_state_in(start.shown)? }))
}

/// Encodes the known starts for message headers.
pub(crate) fn starts_out(starts: &BTreeMap<u64, Start>) -> Bytes {
    let starts = starts.iter().map(|(node, start)| start_out(*node, start)).collect();
    pb::Starts { starts }.encode_to_vec().into()
}

/// Decodes starts. Empty input means that the sender knows none.
pub(super) fn starts_in(bytes: &[u8]) -> Result<BTreeMap<u64, Start>, Malformed> {
    let malformed = |why| Malformed { what: "starts", why };
    let starts =
        pb::Starts::decode(bytes).map_err(|_| malformed("they are not a valid message"))?.starts;
    if starts.len() > NODES_MAX {
        return Err(malformed("they are too many"));
    }
    starts.into_iter().map(start_in).collect()
}

pub(super) fn pin_out(pin: &Pin) -> pb::Pin {
    pb::Pin {
        node_id: pin.node.get(),
        incarnation: pin.incarnation.get(),
        spki_sha256: Bytes::copy_from_slice(&pin.spki_sha256),
    }
}

/// Decodes the pins of the nodes that a data node has records of.
pub(crate) fn pins_in(pins: Vec<pb::Pin>) -> Result<Vec<Pin>, Malformed> {
    let malformed = |why| Malformed { what: "pins", why };
    if pins.len() > NODES_MAX {
        return Err(malformed("they are too many"));
    }
    let pins = pins.into_iter().map(|pin| {
        Some(Pin {
            node: NodeId::new(pin.node_id).ok()?,
            incarnation: Incarnation::new(pin.incarnation).ok()?,
            spki_sha256: pin.spki_sha256.as_ref().try_into().ok()?,
        })
    });
    pins.collect::<Option<_>>().ok_or(malformed("a pin has an invalid node, incarnation or key"))
}

pub(super) fn acknowledged_out(node_id: u64, known: &Acknowledged) -> pb::Acknowledged {
    pb::Acknowledged { node_id, start: known.start, held: Some(disk_state_out(&known.held)) }
}

pub(crate) fn acknowledged_in(known: pb::Acknowledged) -> Result<(u64, Acknowledged), Malformed> {
    let held = disk_state_in(known.held)?;
    Ok((known.node_id, Acknowledged { start: known.start, held }))
}

/// Encodes a node's effective membership.
pub(crate) fn membership_out(members: &StoredMembership) -> (Bytes, Option<pb::LogId>) {
    let bytes = encode_membership(members.membership()).into();
    (bytes, members.log_id().as_ref().map(log_id_out))
}

/// Decodes a node's effective membership.
pub(crate) fn membership_in(
    bytes: &[u8],
    log_id: Option<pb::LogId>,
) -> Result<StoredMembership, Malformed> {
    let log_id = log_id.map(log_id_in).transpose()?;
    Ok(StoredMembership::new(log_id, decode_membership(bytes)?))
}

pub(super) fn append_out(
    header: pb::Header,
    request: &AppendEntriesRequest<TypeConfig>,
    lease: Option<Grant>,
    watermark: Option<pb::Watermark>,
) -> pb::AppendEntriesRequest {
    pb::AppendEntriesRequest {
        header: Some(header),
        vote: Some(vote_out(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_out),
        entries: request.entries.iter().map(|entry| encode_entry(entry).into()).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_out),
        sync_lease: lease.map(|lease| pb::SyncLease {
            from_ms: millis(lease.from),
            remaining_ms: millis(lease.remaining),
        }),
        watermark,
        ..Default::default()
    }
}

pub(super) fn watermark_out(Watermark { leader, index }: Watermark) -> pb::Watermark {
    pb::Watermark { term: leader.term, node_id: leader.node_id, index }
}

pub(super) fn watermark_in(pb::Watermark { term, node_id, index }: pb::Watermark) -> Watermark {
    Watermark { leader: crate::types::LeaderId { term, node_id }, index }
}

/// Decodes a sync lease. The holder validates its times.
pub(super) fn lease_in(lease: pb::SyncLease) -> Grant {
    Grant {
        from: Duration::from_millis(lease.from_ms),
        remaining: Duration::from_millis(lease.remaining_ms),
    }
}

pub(super) fn append_in(
    request: pb::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    if request.entries.len() as u64 > ENTRIES_PER_MESSAGE_MAX {
        return Err(Malformed { what: "append", why: "it has too many entries" });
    }
    let entries = request.entries.into_iter().map(decode_entry);
    Ok(AppendEntriesRequest {
        vote: vote_in(request.vote)?,
        prev_log_id: request.prev_log_id.map(log_id_in).transpose()?,
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: request.leader_commit.map(log_id_in).transpose()?,
    })
}

pub(super) fn append_response_out(
    result: &AppendResult<TypeConfig>,
    clock: Duration,
    start: u64,
) -> pb::AppendEntriesResponse {
    use pb::append_entries_response::Result as Reply;
    let response = match result {
        Ok(id) => Reply::Matched(pb::Matched { log_id: id.as_ref().map(log_id_out) }),
        Err(AppendError::Conflict { log_id, hint }) => {
            let held = hint.iter().flat_map(|hint| &hint.log_ids).map(log_id_out).collect();
            Reply::Conflict(pb::Conflict { log_id: Some(log_id_out(log_id)), held })
        }
        Err(AppendError::HigherVote(vote)) => Reply::HigherVote(vote_out(vote)),
    };
    pb::AppendEntriesResponse { result: Some(response), clock_ms: millis(clock), start }
}

pub(super) fn append_response_in(
    response: pb::AppendEntriesResponse,
) -> Result<AppendResult<TypeConfig>, Malformed> {
    use pb::append_entries_response::Result as Reply;
    Ok(match response.result.ok_or(missing("append response"))? {
        Reply::Matched(matched) => Ok(matched.log_id.map(log_id_in).transpose()?),
        Reply::Conflict(conflict) => {
            let log_id = log_id_in(conflict.log_id.ok_or(missing("conflict"))?)?;
            let held: Vec<_> =
                conflict.held.into_iter().map(log_id_in).collect::<Result<_, _>>()?;
            let is_usable = (1..=HINT_IDS_MAX).contains(&held.len());
            Err(AppendError::Conflict { log_id, hint: is_usable.then(|| ConflictHint::new(held)) })
        }
        Reply::HigherVote(vote) => Err(AppendError::HigherVote(vote_in(Some(vote))?)),
    })
}

pub(super) fn vote_request_out(
    header: pb::Header,
    kind: pb::VoteKind,
    request: &VoteRequest<TypeConfig>,
) -> pb::RequestVoteRequest {
    pb::RequestVoteRequest {
        header: Some(header),
        kind: kind.into(),
        vote: Some(vote_out(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_out),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        padding: Bytes::new(),
    }
}

/// Decodes a vote request. A transfer counts as authorized by the leader that this node has
/// `followed`. A delayed transfer cannot cut a later leader's leases short: that leader grants them
/// only once a majority holds its first entry, and that majority refuses the candidate's log.
pub(super) fn vote_request_in(
    request: &pb::RequestVoteRequest,
    followed: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, Malformed> {
    Ok(VoteRequest {
        vote: vote_in(request.vote)?,
        last_log_id: request.last_log_id.map(log_id_in).transpose()?,
        leadership_transfer_from: followed.filter(|_| request.leadership_transfer),
    })
}

pub(super) fn vote_response_out(
    response: &VoteResponse<TypeConfig>,
    start: u64,
) -> pb::RequestVoteResponse {
    pb::RequestVoteResponse {
        start,
        vote: Some(vote_out(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_out),
    }
}

pub(super) fn vote_response_in(
    response: pb::RequestVoteResponse,
) -> Result<VoteResponse<TypeConfig>, Malformed> {
    Ok(VoteResponse {
        vote: vote_in(response.vote)?,
        vote_granted: response.granted,
        last_log_id: response.last_log_id.map(log_id_in).transpose()?,
    })
}

pub(super) fn transfer_out(
    header: pb::Header,
    request: &TransferLeaderRequest<TypeConfig>,
    returned_leases: Vec<u64>,
) -> pb::TransferLeaderRequest {
    pb::TransferLeaderRequest {
        header: Some(header),
        vote: Some(vote_out(request.from_leader())),
        to_node_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_out),
        returned_leases,
    }
}

pub(super) fn transfer_in(
    request: pb::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, Malformed> {
    let vote = vote_in(request.vote)?;
    let last_log_id = request.last_log_id.map(log_id_in).transpose()?;
    Ok(TransferLeaderRequest::new(vote, request.to_node_id, last_log_id))
}

pub(super) fn transfer_response_out(
    response: &TransferLeaderResponse<TypeConfig>,
) -> pb::TransferLeaderResponse {
    use pb::transfer_leader_response::Result as Reply;
    let response = match response {
        Ok(()) => Reply::Accepted(pb::TransferAccepted {}),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            Reply::VoteChanged(vote_out(actual))
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
            Reply::LogNotFlushed(pb::Matched { log_id: actual.as_ref().map(log_id_out) })
        }
    };
    pb::TransferLeaderResponse { result: Some(response) }
}

pub(super) fn transfer_response_in(
    response: pb::TransferLeaderResponse,
    request: &TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, Malformed> {
    use pb::transfer_leader_response::Result as Reply;
    Ok(match response.result.ok_or(missing("transfer response"))? {
        Reply::Accepted(_) => Ok(()),
        Reply::VoteChanged(vote) => Err(TransferLeaderError::VoteChanged {
            expected: *request.from_leader(),
            actual: vote_in(Some(vote))?,
        }),
        Reply::LogNotFlushed(matched) => Err(TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: matched.log_id.map(log_id_in).transpose()?,
        }),
    })
}

/// Encodes the index and durability that an entry has reached.
pub(crate) fn reached_out(reached: Reached, watermark: Option<pb::Watermark>) -> pb::Reached {
    let durability = match reached.durability {
        None => pb::Durability::Unspecified,
        Some(Durability::EveryZone) => pb::Durability::EveryZone,
        Some(Durability::SingleCopyOutside) => pb::Durability::SingleCopyOutside,
        Some(Durability::SingleZone) => pb::Durability::SingleZone,
    };
    pb::Reached { index: reached.index, durability: durability.into(), watermark }
}

/// Decodes the index and durability that an entry has reached. An unknown value from a newer
/// release counts as the weakest guarantee.
pub(crate) fn reached_in(reached: &pb::Reached) -> Reached {
    let durability = match pb::Durability::try_from(reached.durability) {
        Ok(pb::Durability::Unspecified) => None,
        Ok(pb::Durability::EveryZone) => Some(Durability::EveryZone),
        Ok(pb::Durability::SingleCopyOutside) => Some(Durability::SingleCopyOutside),
        Ok(pb::Durability::SingleZone) | Err(_) => Some(Durability::SingleZone),
    };
    Reached { index: reached.index, durability }
}

pub(super) fn health_out(report: &Report) -> pb::Health {
    pb::Health {
        disk_slow: report.disk == Disk::Slow,
        disk_hung: report.disk == Disk::Hung,
        disk_full: report.is_disk_full,
        abstains: report.abstains,
        starting: report.is_starting,
        down_peers: report.peers_with(LinkFault::Down),
        unstable_peers: report.peers_with(LinkFault::Unstable),
    }
}

pub(super) fn health_in(health: pb::Health) -> Report {
    Report {
        disk: Disk::of(health.disk_slow, health.disk_hung),
        is_disk_full: health.disk_full,
        abstains: health.abstains,
        is_starting: health.starting,
        links: Report::links_of(&health.unstable_peers, &health.down_peers),
    }
}
