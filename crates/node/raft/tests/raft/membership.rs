//! Who belongs to the group, and who does not.

use std::time::Duration;

use tokio::time::Instant;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::{Contact, InitializeError};
use twinkeep_state::command::{Command, StandingChange};

use crate::support::{Cluster, KEY, config, id, signed, soon};

fn voters(cluster: &Cluster, seen_by: u64) -> Vec<u64> {
    let members = cluster.node(seen_by).status().members;
    members.into_iter().filter(|member| member.is_voter).map(|member| member.node).collect()
}

#[tokio::test(start_paused = true)]
async fn a_serving_learner_gets_every_entry_and_counts_in_no_quorum() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", NodeRole::Data).await;
    let index = cluster.tick(6).await;
    cluster.all_applied(index).await;
    cluster.wait_reconciled().await;
    assert_eq!(voters(&cluster, 6), [1, 2, 3, 4, 5]);
    // Without nodes 1 and 2, three of five voters are still a quorum.
    cluster.kill(1);
    cluster.kill(2);
    let index = cluster.tick(6).await;
    cluster.all_applied(index).await;
}

/// Updates for a learner are held for 200 ms, unless a caller waits for them there.
#[tokio::test(start_paused = true)]
async fn a_learner_gets_an_awaited_entry_at_once() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", NodeRole::Data).await;
    cluster.wait_reconciled().await;
    for _ in 0..21 {
        let index = cluster.tick(1).await;
        let made = Instant::now();
        cluster.node(6).wait_applied(index, soon()).await.unwrap();
        assert!(made.elapsed() < Duration::from_millis(100), "{:?}", made.elapsed());
    }
}

/// A voter accepts a membership once it has applied the records of all its nodes. A new leader must
/// tell it that those records are committed, or a quorum that needs this voter never commits again.
#[tokio::test(start_paused = true)]
async fn a_voter_that_knows_nothing_of_a_new_node_helps_a_new_leader() {
    let mut cluster = Cluster::five(config()).await;
    let index = cluster.tick(1).await;
    cluster.all_applied(index).await;
    cluster.partitions.between(&[2], &[1, 3, 4, 5]);
    cluster.join(6, "b", NodeRole::Data).await;
    cluster.node(1).wait_membership_reconciled(soon()).await.unwrap();
    let index = cluster.tick(1).await;
    cluster.node(5).wait_applied(index, soon()).await.unwrap();
    for number in [1, 3, 4] {
        cluster.kill(number);
        cluster.wait_stopped(number).await;
    }
    cluster.partitions.heal();
    cluster.start(1).await;
    let leader = cluster.leader_among(&[1, 2]).await;
    cluster.tick(leader).await;
}

/// The node must query and follow voters that it has never heard of, so it needs their addresses
/// and keys from a peer.
#[tokio::test(start_paused = true)]
async fn a_node_comes_back_to_voters_that_joined_while_it_was_away() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.join(2, "b", NodeRole::Data).await;
    cluster.join(3, "w", NodeRole::Witness).await;
    cluster.set_standings(&[2, 3], Standing::Voter).await;
    cluster.wait_reconciled().await;
    let index = cluster.tick(1).await;
    cluster.all_applied(index).await;
    cluster.kill(2);
    cluster.join(4, "a", NodeRole::Data).await;
    cluster.join(5, "b", NodeRole::Data).await;
    cluster.set_standings(&[4, 5], Standing::Voter).await;
    cluster.wait_reconciled().await;
    for number in [1, 3] {
        cluster.kill(number);
        cluster.wait_stopped(number).await;
    }
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.wait_participating(2).await;
    let index = cluster.tick(1).await;
    cluster.all_applied(index).await;
}

/// It has not restarted, so no boot handshake tells it the new leader's key.
#[tokio::test(start_paused = true)]
async fn a_node_follows_a_leader_that_joined_during_a_partition() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.join(2, "a", NodeRole::Data).await;
    cluster.wait_reconciled().await;
    cluster.all_applied(cluster.tick(1).await).await;
    cluster.wait_participating(2).await;
    cluster.partitions.between(&[2], &[1, 3]);
    cluster.join(3, "a", NodeRole::Data).await;
    cluster.change_standings(&[(1, Standing::Learner), (3, Standing::Voter)]).await;
    cluster.leader_among(&[3]).await;
    let index = cluster.tick(3).await;
    cluster.node(1).wait_applied(index, soon()).await.unwrap();
    cluster.partitions.heal();
    cluster.all_applied(index).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_replaced_in_one_change() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", NodeRole::Data).await;
    cluster.kill(2);
    cluster.change_standings(&[(2, Standing::Removed), (6, Standing::Voter)]).await;
    cluster.wait_reconciled().await;
    assert_eq!(voters(&cluster, 3), [1, 3, 4, 5, 6]);
    let index = cluster.tick(6).await;
    cluster.all_applied(index).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_refused_and_gets_no_entries() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", NodeRole::Data).await;
    let index = cluster.tick(6).await;
    cluster.all_applied(index).await;
    cluster.set_standings(&[6], Standing::Removed).await;
    for number in 1..=5 {
        cluster.node(number).wait_membership_reconciled(soon()).await.unwrap();
    }
    let before = cluster.tick(1).await;
    // Its messages are refused, and it gets no more entries.
    let batch = signed(&KEY, 6, vec![Command::Clock { unix_ms: 1 }]);
    let deadline = Instant::now() + Duration::from_secs(1);
    cluster.node(6).propose(batch, deadline).await.unwrap_err();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(cluster.node(6).status().applied_index.unwrap() < before);
}

/// A new leader resends old entries, including memberships that name a node which was removed
/// since. If followers treated those as forgeries, nothing would commit again.
#[tokio::test(start_paused = true)]
async fn a_removed_member_in_old_entries_stops_no_new_leader() {
    let mut cluster = Cluster::five(config()).await;
    cluster.join(6, "a", NodeRole::Data).await;
    cluster.set_standings(&[6], Standing::Removed).await;
    for number in 1..=5 {
        cluster.node(number).wait_membership_reconciled(soon()).await.unwrap();
    }
    cluster.kill(6);
    let mut living = vec![1, 2, 3, 4];
    for _ in 0..2 {
        let leader = cluster.leader_among(&living).await;
        cluster.kill(leader);
        living.retain(|number| *number != leader);
        let index = cluster.tick(living[0]).await;
        cluster.all_applied(index).await;
        cluster.start(leader).await;
        living.push(leader);
    }
}

#[tokio::test(start_paused = true)]
async fn a_zone_never_gets_a_majority_without_saying_so() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.join(2, "a", NodeRole::Data).await;
    cluster.join(3, "b", NodeRole::Data).await;
    let expected = cluster.node(1).roster().records()[&2].revision;
    let changes = [2, 3].map(|n| StandingChange { node: id(n), to: Standing::Voter, expected });
    let done = cluster.propose(1, vec![Command::SetStandings { changes: changes.into() }]).await;
    let outcomes = done.unwrap().outcomes;
    assert!(matches!(outcomes[0], Outcome::Refused(Refusal::Misplaced(_))), "{outcomes:?}");
    assert_eq!(voters(&cluster, 1), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_initialized_once() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    let again = cluster.node(1).initialize(Contact::new("127.0.1.1:1")).await;
    assert_eq!(again, Err(InitializeError::AlreadyInitialized));
}
