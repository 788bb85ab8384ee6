//! Freshness leases and the barrier that waits for them.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_core::topology::NodeRole;
use twinkeep_raft::{Freshness, Laggard, QuorumNotLost};
use twinkeep_testkit::records::LEASE_MS;

use crate::support::{Cluster, config, id, soon};

const LEASE: Duration = Duration::from_millis(LEASE_MS as u64);

async fn until_fresh(cluster: &Cluster, nodes: &[u64]) {
    let deadline = soon();
    for node in nodes {
        while cluster.node(*node).freshness() != Freshness::Fresh {
            assert!(Instant::now() < deadline, "node {node} is not fresh");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// A data node that does not lead, and all others.
async fn follower(cluster: &Cluster) -> (u64, Vec<u64>) {
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let follower = (1..=4).rev().find(|node| *node != leader).unwrap();
    (follower, (1..=5).filter(|node| *node != follower).collect())
}

#[tokio::test(start_paused = true)]
async fn healthy_nodes_are_fresh_and_a_change_is_everywhere_at_once() {
    let cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let mut longest = Duration::ZERO;
    for round in 0..40 {
        let through = round % 4 + 1;
        let index = cluster.tick(through).await;
        let begun = Instant::now();
        let laggards = cluster.node(through).revocation_barrier(index, soon()).await.unwrap();
        longest = longest.max(begun.elapsed());
        assert_eq!(laggards, []);
    }
    assert!(longest < LEASE, "a barrier waited for leases though all nodes respond: {longest:?}");
    for node in [1, 2, 3, 4] {
        assert_eq!(cluster.node(node).freshness(), Freshness::Fresh);
    }
}

/// A step that is longer than the grace period fails calls until the lease is renewed.
#[tokio::test(start_paused = true)]
async fn lease_is_renewed_at_once_after_a_step_of_the_wall_clock() {
    let cluster = Cluster::five(config()).await;
    for node in [1, 2, 3, 4] {
        until_fresh(&cluster, &[1, 2, 3, 4]).await;
        sleep(LEASE * node as u32 / 17).await;
        *cluster.machines[&node].wall_clock.stepped.lock() += Duration::from_secs(60);
        assert_ne!(cluster.node(node).freshness(), Freshness::Fresh);
        let stepped = Instant::now();
        until_fresh(&cluster, &[node]).await;
        assert!(stepped.elapsed() < LEASE / 20, "node {node}: {:?}", stepped.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_barrier_waits_until_a_partitioned_nodes_lease_has_expired() {
    let cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let (lost, others) = follower(&cluster).await;
    let through = others[0];
    cluster.partitions.between(&[lost], &others);
    let index = cluster.tick(through).await;
    let begun = Instant::now();
    let laggards = cluster.node(through).revocation_barrier(index, soon()).await.unwrap();
    let waited = begun.elapsed();
    // From here on, the partitioned node must not serve from its old state as fresh.
    let freshness = cluster.node(lost).freshness();
    assert!(
        matches!(freshness, Freshness::Stale { age: Some(age) } if age >= LEASE),
        "{freshness:?}"
    );
    let [Laggard { node, lease_left_ms, .. }] = laggards[..] else { panic!("{laggards:?}") };
    assert_eq!(node, id(lost));
    assert!(lease_left_ms <= 0, "{lease_left_ms} ms are left");
    assert!(waited <= LEASE + LEASE / 2, "{waited:?}");

    // Its lease has already expired, so a second barrier does not wait.
    let index = cluster.tick(through).await;
    let begun = Instant::now();
    cluster.node(through).revocation_barrier(index, soon()).await.unwrap();
    assert!(begun.elapsed() < LEASE, "{:?}", begun.elapsed());

    cluster.partitions.heal();
    until_fresh(&cluster, &[lost]).await;
    assert_eq!(cluster.node(through).revocation_barrier(index, soon()).await.unwrap(), []);
}

/// A learner is in no quorum, but uses keys like any other data node.
#[tokio::test(start_paused = true)]
async fn the_barrier_also_waits_for_a_partitioned_learner() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "b", NodeRole::Data).await;
    cluster.wait_reconciled().await;
    until_fresh(&cluster, &[1, 2, 3, 4, 6]).await;
    cluster.partitions.between(&[6], &[1, 2, 3, 4, 5]);
    let index = cluster.tick(1).await;
    let laggards = cluster.node(1).revocation_barrier(index, soon()).await.unwrap();
    let freshness = cluster.node(6).freshness();
    assert!(
        matches!(freshness, Freshness::Stale { age: Some(age) } if age >= LEASE),
        "{freshness:?}"
    );
    let [Laggard { node, lease_left_ms, .. }] = laggards[..] else { panic!("{laggards:?}") };
    assert_eq!(node, id(6));
    assert!(lease_left_ms <= 0, "{lease_left_ms} ms are left");
}

#[tokio::test(start_paused = true)]
async fn a_barrier_with_a_short_deadline_reports_the_remaining_lease() {
    let cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let (lost, others) = follower(&cluster).await;
    for through in [others[0], others[1]] {
        cluster.partitions.between(&[lost], &others);
        let index = cluster.tick(through).await;
        let deadline = Instant::now() + Duration::from_millis(250);
        let laggards = cluster.node(through).revocation_barrier(index, deadline).await.unwrap();
        let [Laggard { node, lease_left_ms, .. }] = laggards[..] else { panic!("{laggards:?}") };
        assert_eq!(node, id(lost));
        assert!((1..=1_011).contains(&lease_left_ms), "{lease_left_ms} ms are left");
        cluster.partitions.heal();
        until_fresh(&cluster, &[lost]).await;
    }
}

/// A new leader does not know which leases its predecessor granted, so it waits out the longest.
#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_every_lease_that_may_have_begun_before_it() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let old = cluster.leader_among(&[1, 2, 3, 4]).await;
    cluster.kill(old);
    let others: Vec<u64> = (1..=4).filter(|node| *node != old).collect();
    let new = cluster.leader_among(&others).await;
    let elected = Instant::now();
    let index = cluster.tick(new).await;
    let laggards = cluster.node(new).revocation_barrier(index, soon()).await.unwrap();
    let [Laggard { node, lease_left_ms, .. }] = laggards[..] else { panic!("{laggards:?}") };
    assert_eq!(node, id(old));
    assert!(lease_left_ms <= 0);
    let waited = elected.elapsed();
    assert!(waited + Duration::from_millis(100) >= LEASE, "only {waited:?}");

    // After a restart, the node is fresh again once it has caught up.
    cluster.start(old).await;
    until_fresh(&cluster, &[old]).await;
    assert_eq!(cluster.node(new).revocation_barrier(index, soon()).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn returned_lease_is_not_waited_for_even_after_a_leadership_transfer() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let (stopped, _) = follower(&cluster).await;
    assert!(cluster.node(stopped).return_lease().await);
    assert_ne!(cluster.node(stopped).freshness(), Freshness::Fresh);
    cluster.kill(stopped);
    cluster.wait_stopped(stopped).await;

    let old = cluster.leader_among(&[1, 2, 3, 4]).await;
    // The stopped node now has the shortest log, so it is not chosen as the successor.
    cluster.tick(old).await;
    cluster.node(old).prepare_successor().await;
    cluster.node(old).drain(soon()).await.unwrap();
    let others: Vec<u64> = (1..=4).filter(|node| ![old, stopped].contains(node)).collect();
    let new = cluster.leader_among(&others).await;
    let index = cluster.tick(new).await;
    // Too short for the lease that a new leader assumes of a silent node.
    let laggards = cluster.node(new).revocation_barrier(index, Instant::now() + LEASE / 2).await;
    let laggards = laggards.unwrap();
    let reported = laggards.iter().find(|laggard| laggard.node == id(stopped));
    assert!(reported.is_some_and(|laggard| laggard.has_stopped), "{laggards:?}");
}

#[tokio::test(start_paused = true)]
async fn node_that_restarts_after_returning_its_lease_is_waited_for_again() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let (restarted, others) = follower(&cluster).await;
    assert!(cluster.node(restarted).return_lease().await);
    cluster.kill(restarted);
    cluster.start(restarted).await;
    until_fresh(&cluster, &[restarted]).await;

    cluster.partitions.between(&[restarted], &others);
    let index = cluster.tick(others[0]).await;
    cluster.node(others[0]).revocation_barrier(index, soon()).await.unwrap();
    assert_ne!(cluster.node(restarted).freshness(), Freshness::Fresh);
}

#[tokio::test(start_paused = true)]
async fn node_that_stopped_cleanly_has_no_grace_after_its_restart() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let (stopped, others) = follower(&cluster).await;
    sleep(3 * LEASE).await;
    assert!(cluster.node(stopped).return_lease().await);
    // The task that persists the stamp runs again meanwhile.
    sleep(3 * LEASE).await;
    cluster.kill(stopped);
    cluster.partitions.between(&[stopped], &others);
    cluster.start(stopped).await;
    assert_eq!(cluster.node(stopped).freshness(), Freshness::Stale { age: None });
}

#[tokio::test(start_paused = true)]
async fn override_needs_a_lost_quorum_and_ends_with_a_leader() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let (cut_off, others) = follower(&cluster).await;
    let node = cluster.node(cut_off);
    assert_eq!(node.lost_voters().await, Err(QuorumNotLost::Fresh));

    let data: Vec<_> = others.iter().copied().filter(|other| *other != 5).collect();
    cluster.partitions.between(&[cut_off], &data);
    sleep(2 * LEASE).await;
    let refused = node.lost_voters().await;
    assert!(matches!(refused, Err(QuorumNotLost::Refused(_))), "{refused:?}");

    cluster.kill(cut_off);
    cluster.partitions.silence(cut_off, &data);
    cluster.start(cut_off).await;
    let refused = cluster.node(cut_off).lost_voters().await;
    assert_eq!(refused, Err(QuorumNotLost::Leader { witness: 5, leader }));

    cluster.kill(5);
    cluster.wait_stopped(5).await;
    let node = cluster.node(cut_off);
    assert_eq!(node.lost_voters().await.unwrap().len(), 4);
    node.keep_serving(100 * LEASE);
    sleep(10 * LEASE).await;
    assert!(node.keep_serving_left() > 80 * LEASE);
    cluster.partitions.heal();
    until_fresh(&cluster, &[cut_off]).await;
    assert_eq!(node.keep_serving_left(), Duration::ZERO);
}

/// Such a node once served a key whose disabling had succeeded, and which the other survivor knew.
#[tokio::test(start_paused = true)]
async fn override_is_refused_on_a_survivor_that_was_cut_off_before_another() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let (cut_off, others) = follower(&cluster).await;
    let survivor = (1..=4).find(|node| ![leader, cut_off].contains(node)).unwrap();
    cluster.partitions.between(&[cut_off], &others);
    cluster.tick(survivor).await;
    sleep(2 * LEASE).await;
    for node in others.into_iter().filter(|node| *node != survivor) {
        cluster.kill(node);
        cluster.wait_stopped(node).await;
    }
    cluster.partitions.heal();
    sleep(2 * LEASE).await;
    assert_eq!(cluster.node(cut_off).lost_voters().await, Err(QuorumNotLost::Behind(survivor)));
    assert_eq!(cluster.node(survivor).lost_voters().await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_every_lease_expires_and_none_is_renewed() {
    let mut cluster = Cluster::five(config()).await;
    until_fresh(&cluster, &[1, 2, 3, 4]).await;
    for node in [3, 4, 5] {
        cluster.kill(node);
    }
    for node in [3, 4, 5] {
        cluster.wait_stopped(node).await;
    }
    sleep(LEASE + LEASE / 10).await;
    for node in [1, 2] {
        let freshness = cluster.node(node).freshness();
        assert!(
            matches!(freshness, Freshness::Stale { age: Some(_) }),
            "node {node}: {freshness:?}"
        );
    }
    sleep(LEASE).await;
    for node in [1, 2] {
        assert_ne!(cluster.node(node).freshness(), Freshness::Fresh, "node {node}");
    }
}
