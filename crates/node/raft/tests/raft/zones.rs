//! Acknowledgement by zone: the durability in a response, the replication mode, and when a new key
//! may be used.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_core::id::KeyId;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::replication::{Durability, Mode};
use twinkeep_raft::{ProposeError, Proposed};
use twinkeep_state::command::Command;
use twinkeep_testkit::records::{INSTANCE, create_instance, create_key};

use crate::leadership;
use crate::support::{Cluster, KEY, config, signed_as, soon};

/// The data nodes of the leader's zone, the leader first, and those of the other zone.
async fn zones(cluster: &Cluster) -> ([u64; 2], [u64; 2]) {
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    match leader {
        1 => ([1, 2], [3, 4]),
        2 => ([2, 1], [3, 4]),
        3 => ([3, 4], [1, 2]),
        _ => ([4, 3], [1, 2]),
    }
}

/// Makes an idempotent write, and retries it if its leader dies.
async fn write(cluster: &Cluster, through: u64) -> Proposed {
    let deadline = soon();
    loop {
        let tick = vec![Command::Clock { unix_ms: 1 }];
        match cluster.propose(through, tick).await {
            Ok(done) => return done,
            Err(ProposeError::Timeout) if Instant::now() < deadline => {}
            Err(error) => panic!("{error}"),
        }
    }
}

fn mode(cluster: &Cluster, node: u64) -> Mode {
    cluster.node(node).replication().applied().borrow().mode.clone()
}

async fn until_mode(cluster: &Cluster, node: u64, wanted: impl Fn(&Mode) -> bool) -> Mode {
    let deadline = soon();
    loop {
        let mode = mode(cluster, node);
        if wanted(&mode) {
            return mode;
        }
        assert!(Instant::now() < deadline, "node {node} is still in mode `{mode}`");
        sleep(Duration::from_millis(10)).await;
    }
}

/// A cluster in sync mode. While it forms, a zone may have been slow to respond.
async fn in_sync() -> Cluster {
    in_sync_at(ClusterVersion::NEWEST).await
}

async fn in_sync_at(version: ClusterVersion) -> Cluster {
    let cluster = Cluster::five_at(version, config()).await;
    until_mode(&cluster, 1, |mode| *mode == Mode::Sync).await;
    cluster
}

/// Proposes in the name of a caller, as keys and instances need it.
async fn propose_as_caller(cluster: &Cluster, through: u64, command: Command) -> Proposed {
    let batch = signed_as(&KEY, through, "admin", vec![command]);
    cluster.node(through).propose(batch, soon()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_response_reports_that_every_zone_holds_the_write() {
    let cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    for through in [near[0], near[1], far[0]] {
        let done = write(&cluster, through).await;
        assert_eq!(done.durability, Some(Durability::EveryZone), "through node {through}");
        let held = |node: &u64| cluster.node(*node).status().last_index >= Some(done.index);
        assert!(far.iter().any(held), "no node of the other zone has entry {}", done.index);
    }
}

/// Zone b is cut off from zone a and not from the witness: Raft commits with zone a and the
/// witness.
#[tokio::test(start_paused = true)]
async fn a_write_waits_a_quarter_of_a_second_for_a_zone_that_lacks_it() {
    let cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    cluster.partitions.between(&near, &far);
    let begun = Instant::now();
    let done = write(&cluster, near[0]).await;
    assert_eq!(done.durability, Some(Durability::SingleZone));
    let waited = begun.elapsed().as_millis();
    assert!((250..=350).contains(&waited), "acknowledged after {waited} ms");
    assert_eq!(mode(&cluster, near[0]), Mode::Sync);
    let held = cluster.node(far[0]).status().last_index;
    assert!(held < Some(done.index), "the zone that was cut off has the entry after all");
    // From now on, writes do not wait for the zone, nor for its nodes to show them.
    let begun = Instant::now();
    let done = write(&cluster, near[0]).await;
    let pending = cluster.node(near[0]).await_visible(done.index, soon()).await;
    assert_eq!(pending.iter().map(|node| node.get()).collect::<Vec<_>>(), far);
    assert!(begun.elapsed() < Duration::from_millis(50), "{:?}", begun.elapsed());
    until_mode(&cluster, near[0], |mode| matches!(mode, Mode::Degraded { .. })).await;
    // The zone returns, catches up, and is required again.
    cluster.partitions.heal();
    until_mode(&cluster, near[0], |mode| matches!(mode, Mode::Recovering { .. })).await;
    assert_eq!(write(&cluster, near[0]).await.durability, Some(Durability::SingleZone));
    until_mode(&cluster, near[0], |mode| *mode == Mode::Sync).await;
    assert_eq!(write(&cluster, far[0]).await.durability, Some(Durability::EveryZone));
}

#[tokio::test(start_paused = true)]
async fn losing_the_leaders_zone_degrades_within_a_moment_of_the_election() {
    let mut cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    for node in near {
        cluster.kill(node);
    }
    let killed = Instant::now();
    let done = write(&cluster, far[0]).await;
    assert_eq!(done.durability, Some(Durability::SingleZone));
    let waited = killed.elapsed();
    assert!(waited < Duration::from_secs(3), "written again after {waited:?}");
    // The leader has responded; this node may not have applied the mode yet.
    let lost = cluster.machines[&near[0]].record.placement.zone.clone();
    let degraded = Mode::Degraded { zone: lost };
    until_mode(&cluster, far[0], |mode| *mode == degraded).await;
    for node in near {
        cluster.start(node).await;
    }
    until_mode(&cluster, far[0], |mode| *mode == Mode::Sync).await;
    assert_eq!(write(&cluster, near[0]).await.durability, Some(Durability::EveryZone));
}

#[tokio::test(start_paused = true)]
async fn a_single_voter_outside_the_leaders_zone_is_reported() {
    let mut cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    cluster.kill(far[1]);
    cluster.kill(5);
    let deadline = soon();
    // Both count as responsive until they are known to be silent.
    while write(&cluster, near[0]).await.durability != Some(Durability::SingleCopyOutside) {
        assert!(Instant::now() < deadline, "two copies are claimed where one voter is left");
    }
    let done = write(&cluster, near[0]).await;
    assert!(cluster.node(far[0]).status().last_index >= Some(done.index));
}

#[tokio::test(start_paused = true)]
async fn a_new_key_takes_one_entry_and_is_usable_everywhere_before_the_next_heartbeat() {
    let cluster = in_sync().await;
    propose_as_caller(&cluster, 1, create_instance("main", INSTANCE)).await;
    for (id, through) in [(1, 1), (2, 4), (3, 2)] {
        let done = propose_as_caller(&cluster, through, create_key(id)).await;
        assert_eq!(done.durability, Some(Durability::EveryZone));
        let deadline = Instant::now() + Duration::from_millis(10);
        for node in [1, 2, 3, 4] {
            assert!(cluster.node(node).wait_usable(done.index, deadline).await, "node {node}");
            assert_eq!(
                cluster.version(node, KeyId::from_bytes([id; 16])).created_index,
                done.index
            );
            assert_eq!(cluster.node(node).status().last_index, Some(done.index));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_without_a_leader_remembers_or_learns_the_watermark() {
    let mut cluster = in_sync().await;
    propose_as_caller(&cluster, 1, create_instance("main", INSTANCE)).await;
    let (near, far) = zones(&cluster).await;
    let first = propose_as_caller(&cluster, far[0], create_key(1)).await.index;
    sleep(Duration::from_secs(3)).await;
    let second = propose_as_caller(&cluster, far[0], create_key(2)).await.index;
    cluster.all_applied(second).await;
    [near[0], near[1], 5, far[1]].into_iter().for_each(|node| cluster.kill(node));
    cluster.partitions.between(&far[..1], &far[1..]);
    cluster.start(far[1]).await;
    assert!(cluster.node(far[1]).replication().usable_up_to() >= first);
    cluster.partitions.heal();
    assert!(cluster.node(far[1]).wait_usable(second, soon()).await);
}

/// Zone a and the witness hold the key, and zone b does not. If zone a used the key now and was
/// lost with the witness, its ciphertexts could not be decrypted.
#[tokio::test(start_paused = true)]
async fn a_new_key_waits_while_a_zone_lacks_it() {
    let cluster = in_sync().await;
    propose_as_caller(&cluster, 1, create_instance("main", INSTANCE)).await;
    let (near, far) = zones(&cluster).await;
    cluster.partitions.between(&near, &far);
    let leader = cluster.node(near[0]).clone();
    let batch = signed_as(&KEY, near[0], "admin", vec![create_key(9)]);
    let call = tokio::spawn({
        let leader = leader.clone();
        async move { leader.propose(batch, soon()).await }
    });
    let key = KeyId::from_bytes([9; 16]);
    let deadline = soon();
    while cluster.find_version(near[0], key).is_none() {
        assert!(Instant::now() < deadline, "the key was not committed");
        sleep(Duration::from_millis(1)).await;
    }
    let version = cluster.version(near[0], key);
    let brief = Instant::now() + Duration::from_millis(200);
    assert!(!leader.wait_usable(version.created_index, brief).await);
    assert!(!cluster.node(near[1]).wait_usable(version.created_index, brief).await);
    assert!(cluster.node(near[1]).wait_usable(version.created_index, soon()).await);
    assert_eq!(call.await.unwrap().unwrap().durability, Some(Durability::SingleZone));
}

#[tokio::test(start_paused = true)]
async fn overlapping_writes_get_their_own_outcomes_and_usable_keys() {
    let cluster = &in_sync().await;
    propose_as_caller(cluster, 1, create_instance("main", INSTANCE)).await;
    let writers = (1..=4u8).map(|writer| async move {
        let node = u64::from(writer);
        for number in (0..10).map(|n| writer * 10 + n) {
            let batch =
                signed_as(&KEY, node, "admin", vec![create_key(number), create_key(number + 100)]);
            let done = cluster.node(node).propose(batch, soon()).await.unwrap();
            assert_eq!(done.outcomes.len(), 2);
            cluster.all_applied(done.index).await;
            let version = cluster.version(node, KeyId::from_bytes([number; 16]));
            assert!(cluster.node(node).replication().usable_up_to() >= version.created_index);
        }
    });
    futures::future::join_all(writers).await;
}

/// Leadership is transferred while an entry is committed but may not be acknowledged yet. The
/// waiting node gets the acknowledgement from the next leader.
#[tokio::test(start_paused = true)]
async fn an_entry_that_outlives_its_leader_is_acknowledged_by_the_next() {
    let cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    let (old, through) = (near[0], near[1]);
    // Committed with the witness, and not in the far zone.
    cluster.partitions.between(&near, &far);
    let before = cluster.node(through).applied_index();
    let node = cluster.node(through).clone();
    let batch = crate::support::signed(&KEY, through, vec![Command::Clock { unix_ms: 1 }]);
    let call = tokio::spawn(async move { node.propose(batch, soon()).await });
    let deadline = soon();
    while cluster.node(through).applied_index() == before {
        assert!(Instant::now() < deadline, "the entry is not committed");
        sleep(Duration::from_millis(1)).await;
    }
    assert!(!call.is_finished(), "acknowledged before the far zone has it");
    cluster.node(old).drain(soon()).await.unwrap();
    cluster.partitions.heal();
    let done = call.await.unwrap().unwrap();
    assert!(done.durability.is_some());
    assert_ne!(cluster.leader_among(&[1, 2, 3, 4]).await, old);
    cluster.node(through).wait_applied(done.index, soon()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sealed_leader_hands_over_to_one_that_can_sign() {
    let cluster = in_sync().await;
    let (near, _) = zones(&cluster).await;
    cluster.seal(near[0]);
    sleep(Duration::from_secs(1)).await;
    assert_ne!(cluster.leader_among(&[1, 2, 3, 4]).await, near[0]);
}

/// At this version, a write without the other zone needs a signed mode, and a key a signed marker.
#[tokio::test(start_paused = true)]
async fn a_sealed_leader_hands_over_within_a_drained_zone_when_the_other_is_lost() {
    let mut cluster = in_sync_at(ClusterVersion(26)).await;
    propose_as_caller(&cluster, 1, create_instance("main", INSTANCE)).await;
    let ([leader, unsealed], far) = zones(&cluster).await;
    // Keeps the leadership in its zone, although that is drained.
    far.into_iter().for_each(|node| cluster.seal(node));
    sleep(Duration::from_secs(2)).await;
    let own = cluster.machines[&leader].record.placement.zone.clone();
    leadership::set(&cluster, leader, None, Some(own.as_str())).await;
    far.into_iter().for_each(|node| cluster.kill(node));
    cluster.seal(leader);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.leader_among(&[leader, unsealed]).await, unsealed);
    let done = propose_as_caller(&cluster, unsealed, create_key(1)).await;
    assert_eq!(done.durability, Some(Durability::SingleZone));
    assert!(matches!(mode(&cluster, unsealed), Mode::Degraded { .. }));
}

#[tokio::test(start_paused = true)]
async fn sealed_nodes_step_down_for_the_only_unsealed_one() {
    let cluster = in_sync().await;
    let (near, _) = zones(&cluster).await;
    let (data_nodes, unsealed) = ([1, 2, 3, 4], near[1]);
    for node in data_nodes.into_iter().filter(|node| *node != unsealed) {
        cluster.seal(node);
    }
    let deadline = soon();
    loop {
        let leader = cluster.leader_among(&data_nodes).await;
        if leader == unsealed {
            break;
        }
        assert!(Instant::now() < deadline, "node {leader} leads, not node {unsealed}");
        cluster.node(leader).step_down_for_unsealed("it is sealed").await;
        sleep(Duration::from_millis(200)).await;
    }
}

/// Returns until when a node knows that its zone holds every acknowledged write.
fn complete_until_ms(cluster: &Cluster, node: u64) -> u64 {
    cluster.node(node).sync_lease().map_or(0, |lease| lease.until_unix_ms)
}

fn now_ms(cluster: &Cluster) -> u64 {
    use twinkeep_core::clock::Clock as _;
    cluster.machines[&1].wall_clock.unix_ms()
}

#[tokio::test(start_paused = true)]
async fn each_zone_knows_until_when_it_is_complete_and_the_witness_knows_nothing() {
    let mut cluster = in_sync().await;
    let (near, far) = zones(&cluster).await;
    let deadline = soon();
    for node in [1, 2, 3, 4] {
        while complete_until_ms(&cluster, node) < now_ms(&cluster) {
            assert!(Instant::now() < deadline, "node {node} has no lease");
            sleep(Duration::from_millis(5)).await;
        }
        assert!(complete_until_ms(&cluster, node) <= now_ms(&cluster) + 250, "node {node}");
    }
    assert_eq!(cluster.node(5).sync_lease(), None);

    // The partitioned zone gets no more leases, and its last one expires soon.
    cluster.partitions.between(&near, &far);
    let cut_ms = now_ms(&cluster);
    let lost = write(&cluster, near[0]).await;
    assert_eq!(lost.durability, Some(Durability::SingleZone));
    for node in far {
        let until_ms = complete_until_ms(&cluster, node);
        assert!(until_ms <= cut_ms + 250, "node {node}: {until_ms}, cut at {cut_ms}");
        assert!(now_ms(&cluster) > until_ms, "acknowledged while node {node} still had a lease");
    }

    // A restart loses at most the second since the lease was persisted.
    sleep(Duration::from_secs(1)).await;
    let before_ms = complete_until_ms(&cluster, far[0]);
    cluster.kill(far[0]);
    cluster.start(far[0]).await;
    let after_ms = complete_until_ms(&cluster, far[0]);
    assert!(after_ms <= before_ms && after_ms + 1_500 >= before_ms, "{after_ms}, {before_ms}");

    // The zone is complete again only once it has the writes that it missed.
    cluster.partitions.heal();
    until_mode(&cluster, near[0], |mode| *mode == Mode::Sync).await;
    let deadline = soon();
    while complete_until_ms(&cluster, far[0]) < now_ms(&cluster) {
        assert!(Instant::now() < deadline, "the zone that came back has no lease");
        sleep(Duration::from_millis(5)).await;
    }
    let held = far.map(|node| cluster.node(node).status().last_index);
    assert!(held.into_iter().max().flatten() >= Some(lost.index));
}
