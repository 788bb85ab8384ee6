//! Peer confirmation: nodes that restart only together with those that they were lost with could be
//! the remains of an ended incarnation, and must not participate.

use std::time::Duration;

use tokio::time::sleep;

use crate::support::{Cluster, config};

/// How long a test watches for forbidden behavior: many election timeouts.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

/// Five nodes, 1 and 2 in zone a, 3 and 4 in zone b, 5 the witness, with something acknowledged;
/// then all are stopped.
async fn all_stopped() -> Cluster {
    let mut cluster = Cluster::five(config()).await;
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    cluster.tick(leader).await;
    for number in 1..=5 {
        cluster.kill(number);
    }
    for number in 1..=5 {
        cluster.wait_stopped(number).await;
    }
    cluster
}

async fn start(cluster: &mut Cluster, numbers: &[u64]) {
    for number in numbers {
        cluster.start(*number).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_zone_that_restarts_with_only_the_witness_acknowledges_nothing() {
    let mut cluster = all_stopped().await;
    start(&mut cluster, &[1, 2, 5]).await;
    sleep(OBSERVATION_TIME).await;
    for number in [1, 2, 5] {
        let node = cluster.node(number);
        assert!(!node.is_participating() && node.leader().is_none(), "node {number} takes part");
    }
    // One node of the other zone confirms all of them.
    start(&mut cluster, &[3]).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    cluster.tick(leader).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_in_one_zone_is_confirmed_by_the_running_peer() {
    let mut cluster = Cluster::five(config()).await;
    for number in [3, 4] {
        cluster.kill(number);
    }
    // One after the other, as in an upgrade while a zone is lost; the witness too.
    for number in [1, 2, 5] {
        cluster.kill(number);
        cluster.wait_stopped(number).await;
        cluster.start(number).await;
        cluster.wait_participating(number).await;
    }
    let leader = cluster.leader_among(&[1, 2]).await;
    cluster.tick(leader).await;
}

#[tokio::test(start_paused = true)]
async fn a_manual_override_replaces_peer_confirmation() {
    let mut cluster = all_stopped().await;
    start(&mut cluster, &[1, 2, 5]).await;
    for number in [1, 2, 5] {
        cluster.node(number).manual_override();
    }
    let leader = cluster.leader_among(&[1, 2]).await;
    cluster.tick(leader).await;
}
