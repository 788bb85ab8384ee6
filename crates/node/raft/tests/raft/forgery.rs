//! Malicious peers: nothing that they send changes a record, a member or the order of signed
//! batches.

use bytes::Bytes;
use tokio::time::sleep;
use tonic::Code;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::topology::Standing;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_raft::codec::encode_entry;
use twinkeep_raft::timing::HEARTBEAT;
use twinkeep_raft::types::{Entry, LeaderId, LogId, Membership, Payload, SignedBytes};
use twinkeep_raft::{Contact, ProposeError};
use twinkeep_state::command::Command;

use crate::support::{CLUSTER, Cluster, KEY, UNKNOWN_KEY, config, signed, soon};

fn header(from: u64, to: u64) -> pb::Header {
    let cluster_id = Bytes::from_static(CLUSTER.as_bytes());
    pb::Header { cluster_id, incarnation: 1, from, to, starts: Bytes::new() }
}

/// A request with entries after a follower's last one, in a term that the sender claims to lead.
fn claim(
    cluster: &Cluster,
    from: u64,
    to: u64,
    payloads: Vec<Payload>,
) -> pb::AppendEntriesRequest {
    let status = cluster.node(to).status();
    let (last, leader) = (status.last_index.unwrap(), status.leader.unwrap());
    let term = status.term + 1;
    let entries = payloads.into_iter().enumerate().map(|(i, payload)| {
        let index = last + 1 + i as u64;
        let log_id = LogId::new(LeaderId { term, node_id: from }, index);
        encode_entry(&Entry { log_id, payload }).into()
    });
    pb::AppendEntriesRequest {
        header: Some(header(from, to)),
        vote: Some(pb::Vote { term, node_id: from, committed: true }),
        prev_log_id: Some(pb::LogId { term: status.term, node_id: leader, index: last }),
        entries: entries.collect(),
        ..Default::default()
    }
}

/// Adds the starts that the receiver knows to a request, taken from its refusal of the request
/// without them.
async fn with_known_starts(
    cluster: &Cluster,
    mut claim: pb::AppendEntriesRequest,
) -> pb::AppendEntriesRequest {
    let (from, to) = claim.header.as_ref().map(|header| (header.from, header.to)).unwrap();
    let refusal = cluster.client(from, to).append_entries(claim.clone()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Aborted, "{refusal:?}");
    let header = claim.header.as_mut().unwrap();
    header.starts = Bytes::copy_from_slice(refusal.details());
    claim
}

fn follower(cluster: &Cluster) -> u64 {
    let leader = cluster.node(5).status().leader.unwrap();
    (1..=4).find(|node| *node != leader).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_message_that_does_not_fit_its_certificate_is_refused() {
    let cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    let mut client = cluster.client(5, to);
    let wrong = [
        (header(1, to), Code::PermissionDenied),
        (header(5, 9), Code::FailedPrecondition),
        (pb::Header { incarnation: 2, ..header(5, to) }, Code::FailedPrecondition),
        (pb::Header { cluster_id: vec![1; 16].into(), ..header(5, to) }, Code::FailedPrecondition),
    ];
    for (header, code) in wrong {
        let hello = pb::HelloRequest { header: Some(header.clone()), ..Default::default() };
        assert_eq!(client.hello(hello).await.unwrap_err().code(), code, "{header:?}");
        let request = pb::ProposeRequest { header: Some(header), batch: Bytes::new() };
        assert_eq!(client.propose(request).await.unwrap_err().code(), code);
    }
    let nobody = pb::HelloRequest::default();
    assert_eq!(client.hello(nobody).await.unwrap_err().code(), Code::InvalidArgument);
    client
        .hello(pb::HelloRequest { header: Some(header(5, to)), ..Default::default() })
        .await
        .unwrap();
}

/// The port's TLS accepts a key that was admitted but has not joined, so that it can join.
#[tokio::test(start_paused = true)]
async fn a_certificate_without_a_record_is_refused() {
    let mut cluster = Cluster::five(config()).await;
    cluster.machine(9, "a", twinkeep_core::topology::NodeRole::Data);
    cluster.trust_everybody();
    let to = follower(&cluster);
    cluster.kill(to);
    cluster.start(to).await;
    let mut client = cluster.client(9, to);
    let hello = pb::HelloRequest { header: Some(header(9, to)), ..Default::default() };
    assert_eq!(client.hello(hello).await.unwrap_err().code(), Code::PermissionDenied);
    let request = pb::FetchSnapshotRequest { header: Some(header(9, to)), ..Default::default() };
    assert_eq!(client.fetch_snapshot(request).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn malformed_entries_and_votes_are_refused_without_harm() {
    let cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    let mut client = cluster.client(5, to);
    let good = claim(&cluster, 5, to, vec![Payload::Blank]);
    let mut requests = vec![good.clone(); 8];
    requests[0].vote = Some(pb::Vote { term: 9, node_id: 1, committed: true });
    requests[1].vote = Some(pb::Vote { term: u64::MAX, node_id: 5, committed: true });
    requests[2].vote = None;
    requests[3].entries = vec![Bytes::from_static(b"rubbish")];
    requests[4].entries = vec![good.entries[0].clone(); 2];
    requests[5].prev_log_id = Some(pb::LogId { term: 1, node_id: 1, index: u64::MAX });
    requests[6].leader_commit = Some(pb::LogId { term: 1 << 40, node_id: 1, index: 1 });
    requests[7].entries = vec![Bytes::from_static(&[1, 0]); 300];
    for request in requests {
        let status = client.append_entries(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
    let ask = |kind: i32, node_id, committed| pb::RequestVoteRequest {
        header: Some(header(5, to)),
        kind,
        vote: Some(pb::Vote { term: 99, node_id, committed }),
        leadership_transfer: true,
        ..Default::default()
    };
    for request in [ask(2, 1, false), ask(2, 5, true), ask(0, 5, false), ask(7, 5, false)] {
        let status = client.request_vote(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
    let index = cluster.tick(to).await;
    cluster.all_applied(index).await;
}

/// The witness claims a leadership that nobody granted and sends what it likes.
#[tokio::test(start_paused = true)]
async fn a_false_leader_changes_no_record() {
    let cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    let records = cluster.node(to).roster().records();
    let removal = Command::SetStandings {
        changes: vec![twinkeep_state::command::StandingChange {
            node: crate::support::id(1),
            to: Standing::Removed,
            expected: records[&1].revision,
        }],
    };
    let forged = signed(&UNKNOWN_KEY, 1, vec![removal.clone()]);
    let by_witness = signed(&UNKNOWN_KEY, 5, vec![removal]);
    let payloads = [forged, by_witness, Bytes::from_static(b"unsigned")];
    let payloads = payloads.map(|bytes| Payload::Normal(SignedBytes(bytes))).to_vec();
    let request = with_known_starts(&cluster, claim(&cluster, 5, to, payloads)).await;
    cluster.client(5, to).append_entries(request).await.unwrap();
    let index = cluster.tick(to).await;
    cluster.all_applied(index).await;
    for number in 1..=5 {
        assert_eq!(cluster.node(number).roster().records(), records);
    }
}

#[tokio::test(start_paused = true)]
async fn a_membership_with_an_unrecorded_node_is_not_accepted() {
    let cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    let contact = |node: u64| (node, Contact::new(format!("127.0.1.{node}:1")));
    let nodes = [1, 2, 3, 4, 5, 77].map(contact);
    let members = Membership::new(vec![[77, 5].into()], std::collections::BTreeMap::from(nodes));
    let payloads = vec![Payload::Blank, Payload::Membership(members.unwrap()), Payload::Blank];
    let request = with_known_starts(&cluster, claim(&cluster, 5, to, payloads)).await;
    let last = request.prev_log_id.unwrap().index;
    let response = cluster.client(5, to).append_entries(request).await.unwrap().into_inner();
    // Only the blank entry before the membership was accepted.
    let Some(pb::append_entries_response::Result::Matched(matched)) = response.result else {
        panic!("{response:?}")
    };
    assert_eq!(matched.log_id.unwrap().index, last + 1);
    let index = cluster.tick(to).await;
    cluster.all_applied(index).await;
    for number in 1..=5 {
        let members = cluster.node(number).status().members;
        assert!(members.iter().all(|member| member.node != 77));
    }
}

/// Before cluster version 24, followers checked only that the members were recorded.
#[tokio::test(start_paused = true)]
async fn a_witness_that_makes_itself_the_only_voter_is_no_longer_followed() {
    let mut cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    // The approval is replicated state, so a restarted node enforces it too.
    cluster.kill(to);
    cluster.start(to).await;
    cluster.all_applied(cluster.tick(to).await).await;
    let nodes = std::collections::BTreeMap::from([(5, Contact::new("127.0.3.5:1"))]);
    let alone = Payload::Membership(Membership::new(vec![[5].into()], nodes).unwrap());
    let mut request = with_known_starts(&cluster, claim(&cluster, 5, to, vec![alone])).await;
    cluster.client(5, to).append_entries(request.clone()).await.unwrap();
    request.entries.clear();
    let heartbeat = cluster.client(5, to).append_entries(request).await;
    assert_eq!(heartbeat.unwrap_err().code(), Code::PermissionDenied);
    cluster.all_applied(cluster.tick(to).await).await;
    for number in 1..=5 {
        let members = cluster.node(number).status().members;
        assert_eq!(members.iter().filter(|member| member.is_voter).count(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_a_refused_witness_delay_no_election() {
    let cluster = Cluster::five(config()).await;
    cluster.all_applied(cluster.tick(1).await).await;
    let nodes = std::collections::BTreeMap::from([(5, Contact::new("127.0.3.5:1"))]);
    let alone = Payload::Membership(Membership::new(vec![[5].into()], nodes).unwrap());
    let mut requests = Vec::new();
    for to in 1..=4 {
        let request = claim(&cluster, 5, to, vec![alone.clone()]);
        requests.push((cluster.client(5, to), with_known_starts(&cluster, request).await));
    }
    let heartbeats = async {
        loop {
            for (client, request) in &mut requests {
                let _ = client.append_entries(request.clone()).await;
                request.entries.clear();
            }
            sleep(HEARTBEAT).await;
        }
    };
    let write = async {
        sleep(2 * HEARTBEAT).await;
        cluster.tick(1).await
    };
    tokio::select! {
        () = heartbeats => {}
        index = write => assert!(index > 0),
    }
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_batch_is_signed_by_its_sender_or_refused() {
    let cluster = Cluster::five(config()).await;
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let from = follower(&cluster);
    let tick = || vec![Command::Clock { unix_ms: 1 }];
    let other = (1..=4).find(|node| *node != from).unwrap();
    let forgeries = [
        (from, signed(&UNKNOWN_KEY, from, tick())),
        (from, signed(&KEY, other, tick())),
        (from, Bytes::from_static(b"unsigned")),
        (from, Bytes::new()),
        // The witness has no key; were it to have one, it would still be no data node.
        (5, signed(&KEY, 5, tick())),
        (5, signed(&KEY, from, tick())),
    ];
    let before = cluster.node(leader).status().last_index;
    for (sender, batch) in forgeries {
        let request = pb::ProposeRequest { header: Some(header(sender, leader)), batch };
        let response = cluster.client(sender, leader).propose(request).await.unwrap().into_inner();
        let refused = matches!(response.result, Some(pb::propose_response::Result::Refused(_)));
        assert!(refused, "{response:?}");
    }
    assert_eq!(cluster.node(leader).status().last_index, before);
}

#[tokio::test(start_paused = true)]
async fn an_unsigned_batch_in_the_log_is_refused_on_every_node() {
    let cluster = Cluster::five(config()).await;
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let batch = signed(&UNKNOWN_KEY, leader, vec![Command::Clock { unix_ms: u64::MAX }]);
    let done = cluster.node(leader).propose(batch, soon()).await.unwrap();
    assert_eq!(done.outcomes, [Outcome::Refused(Refusal::Unsigned)]);
    cluster.all_applied(done.index).await;
    // If the clock had moved to its maximum, every later batch would have expired.
    cluster.tick(leader).await;
}

#[tokio::test(start_paused = true)]
async fn a_replayed_batch_changes_nothing() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", twinkeep_core::topology::NodeRole::Data).await;
    let revision = cluster.node(1).roster().records()[&6].revision;
    let promote = |to| twinkeep_state::command::StandingChange {
        node: crate::support::id(6),
        to,
        expected: revision,
    };
    let changes = vec![promote(Standing::Learner)];
    let batch = signed(&KEY, 1, vec![Command::SetStandings { changes }]);
    let first = cluster.node(1).propose(batch.clone(), soon()).await.unwrap();
    assert!(matches!(first.outcomes[..], [Outcome::Applied(_)]));
    let records = cluster.node(1).roster().records();
    let again = cluster.node(1).propose(batch, soon()).await.unwrap();
    assert!(matches!(again.outcomes[..], [Outcome::Refused(Refusal::RevisionMismatch { .. })]));
    assert_eq!(cluster.node(1).roster().records(), records);
}

#[tokio::test(start_paused = true)]
async fn a_batch_over_the_limit_is_refused_before_it_is_proposed() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    let before = cluster.node(1).status().last_index;
    let batch = Bytes::from(vec![0; 2 << 20]);
    let refused = cluster.node(1).propose(batch, soon()).await;
    assert!(matches!(refused, Err(ProposeError::Refused(_))), "{refused:?}");
    assert_eq!(cluster.node(1).status().last_index, before);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_without_a_data_nodes_signature_is_refused() {
    let cluster = Cluster::five(config()).await;
    let to = follower(&cluster);
    let status = cluster.node(to).status();
    let vote = pb::Vote { term: status.term + 1, node_id: 5, committed: true };
    let head = pb::InstallSnapshotHead {
        header: Some(header(5, to)),
        vote: Some(vote),
        signed_manifest: Bytes::from_static(b"unsigned"),
    };
    let parts = |head| {
        let part = Some(pb::install_snapshot_request::Part::Head(head));
        futures::stream::iter(vec![pb::InstallSnapshotRequest { part }])
    };
    let mut client = cluster.client(5, to);
    let refusal = client.install_snapshot(parts(head.clone())).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Aborted, "{refusal:?}");
    let starts = Bytes::copy_from_slice(refusal.details());
    let head =
        pb::InstallSnapshotHead { header: Some(pb::Header { starts, ..header(5, to) }), ..head };
    let status = client.install_snapshot(parts(head)).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    let empty = futures::stream::iter(Vec::<pb::InstallSnapshotRequest>::new());
    let status = client.install_snapshot(empty).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    cluster.tick(to).await;
}

#[tokio::test(start_paused = true)]
async fn unfinished_snapshot_from_the_witness_does_not_outlast_an_erasure() {
    use pb::install_snapshot_request::Part;
    use twinkeep_testkit::records::{INSTANCE, create_instance, create_key};

    use crate::erasure::{apply, create, delete};
    let erasure_deadline = std::time::Duration::from_secs(4);
    let mut cluster = Cluster::five(twinkeep_raft::Config { erasure_deadline, ..config() }).await;
    apply(&cluster, vec![create_instance("main", INSTANCE), create_key(1), create("s", 1)]).await;
    let snapshot = cluster.node(1).take_snapshot(soon()).await.unwrap();
    let to = follower(&cluster);
    let vote = pb::Vote { term: cluster.node(to).status().term + 1, node_id: 5, committed: true };
    let all_but_one_chunk = |starts| {
        let head = pb::InstallSnapshotHead {
            header: Some(pb::Header { starts, ..header(5, to) }),
            vote: Some(vote),
            signed_manifest: snapshot.signed().encode().into(),
        };
        let chunk =
            |number| pb::SnapshotChunk { number, data: snapshot.chunk(number).unwrap().into() };
        let chunks = (1..snapshot.manifest().chunks()).map(chunk).map(Part::Chunk);
        let parts = [Part::Head(head)].into_iter().chain(chunks);
        let requests = parts.map(|part| pb::InstallSnapshotRequest { part: Some(part) });
        futures::stream::iter(Vec::from_iter(requests))
    };
    let mut client = cluster.client(5, to);
    let refusal = client.install_snapshot(all_but_one_chunk(Bytes::new())).await.unwrap_err();
    let starts = Bytes::copy_from_slice(refusal.details());
    client.install_snapshot(all_but_one_chunk(starts)).await.unwrap_err();
    let inbox = cluster.machines[&to].folder.join("snapshots/work-inbox-5");
    cluster.kill(to);
    cluster.start(to).await;
    assert!(inbox.read_dir().unwrap().count() > 1);
    apply(&cluster, vec![delete("s", [1; 16])]).await;
    tokio::time::sleep(erasure_deadline).await;
    assert!(!inbox.exists());
}
