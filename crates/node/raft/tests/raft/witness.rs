//! The witness votes, leads when no other node can, and serves no clients.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_raft::RaftRole;

use crate::support::{Cluster, config};

/// Zone b is cut off, and writes continue in zone a. When zone a then fails, only the witness has
/// the newest entries, and zone b could never elect a leader on its own.
#[tokio::test(start_paused = true)]
async fn the_newest_witness_brings_a_data_node_up_to_date_and_hands_over() {
    let mut cluster = Cluster::five(config()).await;
    let (near, far) = ([1, 2], [3, 4]);
    // If zone b reached the witness, any election could give it the entries, or leadership.
    cluster.partitions.between(&[1, 2, 5], &far);
    let last = cluster.tick(near[0]).await;
    cluster.node(5).wait_applied(last, crate::support::soon()).await.unwrap();
    near.into_iter().for_each(|number| cluster.kill(number));
    for number in near {
        cluster.wait_stopped(number).await;
    }
    for number in far {
        assert!(cluster.node(number).status().last_index < Some(last), "zone b must lack entries");
    }
    cluster.partitions.heal();
    let new = cluster.leader_among(&far).await;
    cluster.node(new).wait_applied(last, crate::support::soon()).await.unwrap();
    cluster.tick(far[0]).await;
}

#[tokio::test(start_paused = true)]
async fn the_witness_never_stays_leader_and_never_serves() {
    let cluster = Cluster::five(config()).await;
    let end = Instant::now() + Duration::from_secs(2);
    while Instant::now() < end {
        assert_ne!(cluster.node(5).status().role, RaftRole::Leader);
        sleep(Duration::from_millis(20)).await;
    }
    // The witness forwards a proposal to the leader, which refuses a batch that no data node
    // signed.
    let batch = crate::support::signed(&crate::support::KEY, 5, Vec::new());
    let deadline = Instant::now() + Duration::from_secs(2);
    cluster.node(5).propose(batch, deadline).await.unwrap_err();
}
