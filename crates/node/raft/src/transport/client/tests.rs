use std::path::Path;
use std::sync::atomic::AtomicBool;

use openraft::raft::{AppendEntriesRequest, ConflictHint};
use tempfile::TempDir;
use tonic::Extensions;
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_core::record::{NodeRecord, Record};
use twinkeep_core::topology::Standing;
use twinkeep_storage::{Identity, LogDb, StateDb};
use twinkeep_testkit::clock::ManualClock;
use twinkeep_testkit::memory::Memory;
use twinkeep_testkit::records::node_record;

use super::*;
use crate::boot::{Boot, Ledger, Start};
use crate::log_store::LogStore;
use crate::roster::Roster;
use crate::timing::LEARNER_HEARTBEAT;
use crate::transport::{Channel, InvalidAddress, NodeIdentity, Transport};
use crate::types::{LeaderId, LogId};

/// A transport that can create no channel.
struct DeadTransport;

impl Transport for DeadTransport {
    fn channel(&self, _: NodeId, address: &str) -> Result<Channel, InvalidAddress> {
        Err(InvalidAddress(address.to_owned()))
    }

    fn peer(&self, _: &Extensions) -> Option<NodeId> {
        None
    }
}

fn client(folder: &Path, purpose: Purpose) -> (Arc<PeerLinks>, Client) {
    client_with(folder, purpose, Roster::new(NodeId::FIRST, Vec::new()), Arc::new(DeadTransport))
}

fn client_with(
    folder: &Path,
    purpose: Purpose,
    roster: Arc<Roster>,
    wire: Arc<dyn Transport>,
) -> (Arc<PeerLinks>, Client) {
    let (cluster, node) = (ClusterId::from_bytes([1; 16]), NodeId::FIRST);
    let me = NodeIdentity { cluster, incarnation: Incarnation::FIRST, node };
    let identity = Identity { cluster, node };
    let log = LogDb::open(&folder.join("log"), identity).unwrap();
    let state = StateDb::open(&folder.join("state"), identity).unwrap();
    let log = LogStore::new(Arc::new(log), Arc::new(state));
    let start = Start { number: 1, disk_state: log.disk_state().unwrap() };
    let boot = Boot::new(Ledger::new(node.get(), start, None), log);
    let links = PeerLinks::new(
        me,
        wire,
        roster,
        Arc::new(ManualClock::at(0, 0)),
        boot,
        Arc::default(),
        crate::Timing::DEFAULT,
    );
    let client = Client::new(&links, 2, &Contact::new("127.0.1.2:7401"), purpose);
    (links, client)
}

fn record_peer(roster: &Roster, standing: Standing) {
    let mut state = Memory::default();
    NodeRecord { standing, ..node_record(2) }.store(&mut state);
    roster.refresh(&state).unwrap();
}

fn heartbeat() -> AppendEntriesRequest<TypeConfig> {
    let vote = Vote::new_committed(1, 1);
    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

/// Returns whether a heartbeat reaches the transport, where it fails.
async fn is_heartbeat_sent(client: &mut Client) -> bool {
    let requests = futures::stream::iter([heartbeat()]);
    let option = RPCOption::new(Duration::from_millis(50));
    let response = client.stream_append(requests, option).await.unwrap().next().await;
    assert!(!matches!(response, Some(Ok(_))), "no peer has responded");
    response.is_some()
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_skipped_only_for_a_learner_that_has_just_acknowledged_one() {
    let folder = TempDir::new().unwrap();
    let roster = Roster::new(NodeId::FIRST, Vec::new());
    let (_links, mut client) =
        client_with(folder.path(), Purpose::Votes, Arc::clone(&roster), Arc::new(DeadTransport));
    record_peer(&roster, Standing::Learner);
    assert!(is_heartbeat_sent(&mut client).await);
    assert!(is_heartbeat_sent(&mut client).await, "it has acknowledged none");
    client.peer.note_heartbeat(Instant::now());
    assert!(!is_heartbeat_sent(&mut client).await);
    sleep(LEARNER_HEARTBEAT).await;
    assert!(is_heartbeat_sent(&mut client).await);
    client.peer.note_heartbeat(Instant::now());
    record_peer(&roster, Standing::Voter);
    assert!(is_heartbeat_sent(&mut client).await, "it is about to vote");
}

/// openraft backs off inside its request stream. A client that fails before it takes a request is
/// called two hundred thousand times a second while a peer is down.
#[tokio::test(start_paused = true)]
async fn an_unreachable_peer_consumes_a_request_so_that_openraft_backs_off() {
    let folder = TempDir::new().unwrap();
    let (_links, mut client) = client(folder.path(), Purpose::Entries);
    let is_taken = Arc::new(AtomicBool::new(false));
    let taken = Arc::clone(&is_taken);
    let requests = futures::stream::once(Box::pin(async move {
        taken.store(true, Ordering::Relaxed);
        heartbeat()
    }));
    let option = RPCOption::new(Duration::from_millis(50));
    let mut responses = client.stream_append(requests, option).await.unwrap();
    let response = responses.next().await.unwrap();
    assert!(matches!(response, Err(RPCError::Unreachable(_))), "{response:?}");
    assert!(is_taken.load(Ordering::Relaxed));
    assert!(responses.next().await.is_none());
}

/// Without the hint, openraft finds the match index by binary search, one round trip per step.
#[test]
fn conflict_keeps_its_hint_on_the_wire() {
    let id = |index| LogId::new(LeaderId { term: 2, node_id: 3 }, index);
    for hint in [Some(ConflictHint::new(vec![id(4), id(7)])), None] {
        let conflict = Err(AppendError::Conflict { log_id: id(9), hint });
        let sent = wire::append_response_out(&conflict, Duration::ZERO, 1);
        assert_eq!(wire::append_response_in(sent).unwrap(), conflict);
    }
}

/// openraft becomes leader on any response that names it as elected. The witness could use that to
/// create two leaders.
#[tokio::test(start_paused = true)]
async fn response_cannot_elect_the_requester() {
    let folder = TempDir::new().unwrap();
    let (_links, client) = client(folder.path(), Purpose::Votes);
    let candidate = Vote::new(3, 1);
    for elected in [Vote::new_committed(3, 1), Vote::new_committed(4, 1)] {
        assert!(client.check_vote(&candidate, &elected).is_err(), "{elected}");
    }
    // An earlier leadership of this node that the peer remembers, and other nodes' leaderships.
    for theirs in [Vote::new_committed(2, 1), Vote::new_committed(4, 2), Vote::new(3, 1)] {
        assert!(client.check_vote(&candidate, &theirs).is_ok(), "{theirs}");
    }
    let leader = Vote::new_committed(3, 1);
    assert!(client.check_vote(&leader, &leader).is_ok());
}

#[test]
fn refusals_are_not_tried_again_at_once() {
    for code in [
        Code::Unavailable,
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::FailedPrecondition,
        Code::InvalidArgument,
        Code::ResourceExhausted,
        Code::Unimplemented,
    ] {
        let error = rpc_error(Status::new(code, "no"));
        assert!(matches!(error, RPCError::Unreachable(_)), "{code:?}");
    }
    for code in [Code::Unknown, Code::Internal, Code::Cancelled, Code::DeadlineExceeded] {
        let error = rpc_error(Status::new(code, "broken"));
        assert!(matches!(error, RPCError::Network(_)), "{code:?}");
    }
}
