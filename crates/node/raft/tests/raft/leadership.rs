//! Leadership stays out of a drained zone and returns to the preferred one, by transfer.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_core::record::{LeadershipRecord, Record};
use twinkeep_core::replication::Mode;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::timing::{HEARTBEAT, SYNC_LEASE};
use twinkeep_raft::{Config, ProposeError};
use twinkeep_state::command::Command;

use crate::support::{Cluster, config, soon};

const ALL: [u64; 4] = [1, 2, 3, 4];
const FAIL_BACK_AFTER: Duration = Duration::from_secs(1);

/// Nodes 1 and 2 are in zone a, 3 and 4 in zone b.
fn zone(node: u64) -> &'static str {
    if node <= 2 { "zone-a" } else { "zone-b" }
}

fn others(leader: u64) -> ([u64; 2], [u64; 2]) {
    if leader <= 2 { ([1, 2], [3, 4]) } else { ([3, 4], [1, 2]) }
}

async fn in_sync(config: Config) -> Cluster {
    let cluster = Cluster::five(config).await;
    let deadline = soon();
    while cluster.node(1).replication().applied().borrow().mode != Mode::Sync {
        assert!(Instant::now() < deadline, "the cluster does not come into sync");
        sleep(Duration::from_millis(10)).await;
    }
    cluster
}

/// Sets the preferred and the drained zone.
pub(crate) async fn set(
    cluster: &Cluster,
    through: u64,
    preferred: Option<&str>,
    drained: Option<&str>,
) {
    let name = |zone: &str| zone.parse().unwrap();
    let to = Leadership { preferred: preferred.map(name), drained: drained.map(name) };
    let expected = cluster.running[&through]
        .state
        .view(|state| LeadershipRecord::load(state, &()))
        .unwrap()
        .map(|record| record.revision);
    let done =
        cluster.propose(through, vec![Command::SetLeadership { to, expected }]).await.unwrap();
    assert_eq!(done.outcomes, [Outcome::Applied(Applied::Cluster)]);
}

/// Waits until one of these nodes leads and all running nodes agree.
async fn led_by(cluster: &Cluster, nodes: &[u64]) -> u64 {
    let deadline = soon();
    loop {
        let said: Vec<_> = cluster.running.values().map(|running| running.node.leader()).collect();
        if let Some(Some(leader)) = said.first()
            && nodes.contains(leader)
            && said.iter().all(|other| other == &said[0])
        {
            return *leader;
        }
        assert!(Instant::now() < deadline, "{nodes:?} do not lead: {said:?}");
        sleep(Duration::from_millis(5)).await;
    }
}

async fn write(cluster: &Cluster, through: u64) {
    let deadline = soon();
    while let Err(error) = cluster.propose(through, vec![Command::Clock { unix_ms: 1 }]).await {
        let may_repeat = matches!(error, ProposeError::Timeout) && Instant::now() < deadline;
        assert!(may_repeat, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn drained_zone_hands_over_and_leads_again_only_when_nobody_else_can() {
    let mut cluster = in_sync(config()).await;
    let old = cluster.leader_among(&ALL).await;
    let (drained, left) = others(old);
    set(&cluster, old, None, Some(zone(old))).await;
    let new = led_by(&cluster, &left).await;
    write(&cluster, drained[0]).await;
    // The zone's other node succeeds it, not a drained node.
    cluster.kill(new);
    let last = if new == left[0] { left[1] } else { left[0] };
    led_by(&cluster, &[last]).await;
    write(&cluster, drained[1]).await;
    // With no other node left, availability outweighs the drain.
    cluster.kill(last);
    led_by(&cluster, &drained).await;
    write(&cluster, drained[0]).await;
    // Leadership leaves again as soon as another node can take it.
    for node in left {
        cluster.start(node).await;
    }
    led_by(&cluster, &left).await;
    write(&cluster, drained[0]).await;
}

#[tokio::test(start_paused = true)]
async fn unsealed_node_of_a_drained_zone_is_elected_before_a_sealed_one() {
    let mut cluster = in_sync(config()).await;
    set(&cluster, 1, None, Some("zone-a")).await;
    led_by(&cluster, &[3, 4]).await;
    sleep(Duration::from_secs(1)).await;
    // Node 1 would have the first turn.
    cluster.seal(1);
    cluster.kill(3);
    cluster.kill(4);
    assert_eq!(cluster.leader_among(&[1, 2]).await, 2);
}

/// Such a leader would accept no writes and not transfer again.
#[tokio::test(start_paused = true)]
async fn leadership_does_not_go_to_a_node_that_is_also_draining() {
    let cluster = in_sync(config()).await;
    let old = cluster.leader_among(&ALL).await;
    let (own, other_zone) = others(old);
    // A departing leader prefers these.
    for node in other_zone {
        cluster.node(node).drain(soon()).await.unwrap();
    }
    cluster.node(old).prepare_successor().await;
    cluster.node(old).drain(soon()).await.unwrap();
    let left = if own[0] == old { own[1] } else { own[0] };
    led_by(&cluster, &[left]).await;
    write(&cluster, left).await;
}

#[tokio::test(start_paused = true)]
async fn leadership_goes_to_the_preferred_zone_once_it_is_stable() {
    let config = Config { fail_back_after: FAIL_BACK_AFTER, ..config() };
    let mut cluster = in_sync(config).await;
    let old = cluster.leader_among(&ALL).await;
    let (_, preferred) = others(old);
    let began = Instant::now();
    set(&cluster, old, Some(zone(preferred[0])), None).await;
    let new = led_by(&cluster, &preferred).await;
    assert!(began.elapsed() >= FAIL_BACK_AFTER, "after {:?}", began.elapsed());
    // Leadership also returns after the zone was lost.
    for node in preferred {
        cluster.kill(node);
    }
    led_by(&cluster, &others(old).0).await;
    for node in preferred {
        cluster.start(node).await;
    }
    led_by(&cluster, &preferred).await;
    write(&cluster, old).await;
    // A drain overrides the preference, and ending the drain lets leadership return.
    set(&cluster, old, Some(zone(new)), Some(zone(new))).await;
    led_by(&cluster, &others(old).0).await;
    set(&cluster, old, Some(zone(new)), None).await;
    led_by(&cluster, &preferred).await;
}

/// openraft keeps a leader in its transfer until another node is elected.
#[tokio::test(start_paused = true)]
async fn writes_resume_when_the_only_other_data_node_is_lost_during_a_transfer() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.join(2, "b", NodeRole::Data).await;
    cluster.join(3, "w", NodeRole::Witness).await;
    cluster.set_standings(&[2, 3], Standing::Voter).await;
    cluster.wait_reconciled().await;
    sleep(Duration::from_secs(5)).await;
    let term = cluster.node(1).status().term;
    // A draining node refuses the transfer.
    cluster.node(2).drain(soon()).await.unwrap();
    let leader = cluster.node(1).clone();
    tokio::spawn(async move { leader.step_down("test").await });
    sleep(SYNC_LEASE + HEARTBEAT).await;
    cluster.kill(2);
    cluster.tick(1).await;
    assert!(cluster.node(1).status().term > term, "the transfer had not begun");
}
