//! Safety checks for removing a node: refuses if the remaining voters would have no quorum.
//!
//! Raft would accept such a removal: the current voters commit it, and the next write finds no
//! majority. The removed node cannot be brought back after that. A removal is also refused during a
//! change of voters: the removed node would stop at once, but Raft counts it until that change
//! completes, which may need its vote.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use twinkeep_core::health::Disk;
use twinkeep_core::id::NodeId;
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::ports::{ClusterError, ControlError};
use twinkeep_raft::{Member, Node};

use super::voters::Voters;

/// How long the other nodes have to respond. Nodes exchange hellos once a second.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the test entry may take to commit, on the slowest supported disks.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often their responses are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Refuses to remove a voter if too few other voters store a new entry, if their links or disks
/// allow no majority, or while Raft does not yet count a promoted node as a voter. Responses from
/// before this call are ignored, because their senders may have failed since.
pub(crate) async fn check(raft: &Node, me: NodeId, node: NodeId) -> Result<(), ClusterError> {
    let is_voter =
        raft.roster().active(node.get()).is_some_and(|it| it.standing == Standing::Voter);
    // The probes of a disk take seconds to notice a fault.
    let deadline = (Instant::now() + PROBE_TIMEOUT).into();
    let written = if is_voter { raft.write_probe(deadline).await } else { None };
    let asked = Instant::now();
    loop {
        // No peer responds to a removed node, which would therefore report them all as lost.
        if raft.roster().is_removed(me.get()) {
            return Err(ControlError::NoLeader.into());
        }
        let waited = asked.elapsed();
        let reports = raft.health().reports;
        // A node responds while its disk hangs, but cannot store the change. A witness is believed
        // here, because it could have the same effect by staying silent.
        let hangs = |node| reports.get(&node).is_some_and(|report| report.disk == Disk::Hung);
        let responds = |member: &Member| {
            let works = match member.node == me.get() {
                true => raft.applied_index() >= written,
                false => {
                    let is_heard = member.peer_status.is_some_and(|read| read.ago < waited);
                    is_heard && member.applied_index >= written
                }
            };
            works && !hangs(member.node)
        };
        let members = raft.status().members;
        let voters = members.iter().filter(|member| member.is_voter);
        let voters: Vec<_> = voters.map(|member| (member.node, responds(member))).collect();
        // Removing a non-voter need not wait for a promotion.
        let votes = voters.iter().any(|(voter, _)| *voter == node.get());
        let blocker = match (check_quorum_without(&voters, node.get()), awaited(raft, &voters)) {
            (Err(NoQuorum { left, silent }), _) => {
                let silent = silent.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
                ClusterError::WouldStop { node, left, silent }
            }
            (Ok(()), Some(awaited)) if votes => ClusterError::Awaited { node, awaited },
            (Ok(()), _) if votes && written.is_none() => ControlError::NoLeader.into(),
            (Ok(()), _) => {
                let faults = Voters::of(raft).faults_after_removing(node);
                let Some(faults) = faults else { return Ok(()) };
                let remedy = "fix that first, or stop the node or block it at the other nodes' \
                              firewalls, and remove it if writes still work";
                ClusterError::NodeNeeded { node, faults, remedy }
            }
        };
        if waited > RESPONSE_TIMEOUT {
            return Err(blocker);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a promoted node that Raft does not count as a voter yet.
fn awaited(raft: &Node, voters: &[(u64, bool)]) -> Option<NodeId> {
    let records = raft.roster().records();
    let mut promoted = records.values().filter(|record| record.standing == Standing::Voter);
    let is_counted = |node: NodeId| voters.iter().any(|(voter, _)| *voter == node.get());
    promoted.find(|record| !is_counted(record.id)).map(|record| record.id)
}

/// The remaining voters, which would have no quorum.
#[derive(Debug, PartialEq, Eq)]
struct NoQuorum {
    left: usize,
    silent: Vec<u64>,
}

/// Checks that a quorum remains without `gone`. Each voter is paired with whether it responds.
fn check_quorum_without(voters: &[(u64, bool)], gone: u64) -> Result<(), NoQuorum> {
    if voters.iter().all(|(voter, _)| *voter != gone) {
        return Ok(());
    }
    let left: Vec<_> = voters.iter().filter(|(voter, _)| *voter != gone).collect();
    let silent: Vec<_> = left.iter().filter(|(_, responds)| !responds).map(|(id, _)| *id).collect();
    // The state machine itself refuses to remove the last voter.
    if left.is_empty() || 2 * silent.len() < left.len() {
        return Ok(());
    }
    Err(NoQuorum { left: left.len(), silent })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use tempfile::TempDir;
    use tokio::runtime::Runtime;
    use tokio::time::timeout;
    use tonic::Extensions;
    use twinkeep_core::id::{ClusterId, Incarnation};
    use twinkeep_core::record::{NodeRecord, Record as _};
    use twinkeep_core::topology::NodeRole;
    use twinkeep_keyring::CommandVerifier;
    use twinkeep_raft::transport::{Channel, InvalidAddress};
    use twinkeep_raft::{Config, Contact, NodeIdentity, Parts, Roster, Stores, Transport};
    use twinkeep_state::apply::Trust;
    use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
    use twinkeep_testkit::memory::Memory;
    use twinkeep_testkit::records::node_record;

    use super::*;
    use crate::clock::SystemClock;
    use crate::ports::custody::NodeCustody;

    /// A transport that reaches no peer.
    struct UnreachableWire;

    impl Transport for UnreachableWire {
        fn channel(&self, _: NodeId, address: &str) -> Result<Channel, InvalidAddress> {
            Err(InvalidAddress(address.to_owned()))
        }

        fn peer(&self, _: &Extensions) -> Option<NodeId> {
            None
        }
    }

    fn stores(folder: &Path) -> Stores {
        let (cluster, node) = (ClusterId::from_bytes([7; 16]), NodeId::FIRST);
        let (identity, incarnation) = (Identity { cluster, node }, Incarnation::FIRST);
        Stores {
            me: NodeIdentity { cluster, incarnation, node },
            log: Arc::new(LogDb::open(&folder.join("log"), identity).unwrap()),
            state: Arc::new(StateDb::open(&folder.join("state"), identity).unwrap()),
            snapshots: Arc::new(SnapshotStore::open(&folder.join("snapshots"), cluster).unwrap()),
            roster: Roster::new(node, Vec::new()),
            trust: Trust { cluster, genesis_key: [0; 32] },
            verifier: Arc::new(CommandVerifier),
            signer: Arc::new(NodeCustody::new(incarnation, node)),
        }
    }

    /// Adds voters to the node's roster, as if it had applied their records.
    fn record(raft: &Node, voters: &[u64]) {
        let mut state = Memory::default();
        voters.iter().for_each(|voter| node_record(*voter).store(&mut state));
        raft.roster().refresh(&state).unwrap();
    }

    /// Initializes a cluster in a folder, with node 1 as the only voter.
    async fn initialize(folder: &Path) -> Node {
        let raft = Node::open(Parts {
            role: NodeRole::Data,
            config: Config::default(),
            stores: stores(folder),
            wire: Arc::new(UnreachableWire),
            clock: Arc::new(SystemClock),
            boot_id: [7; 16],
        });
        let raft = raft.await.unwrap();
        raft.run();
        raft.initialize(Contact::new("127.0.1.1:7401")).await.unwrap();
        record(&raft, &[1]);
        let soon = Instant::now() + Duration::from_secs(20);
        raft.wait_membership_reconciled(soon.into()).await.unwrap();
        raft
    }

    /// If the first node were removed right after the second was promoted, it would stop at once.
    /// The promotion would then never complete, because it needs the first node's vote.
    #[test]
    fn voter_stays_until_the_vote_of_a_promoted_node_counts() {
        let folder = TempDir::new().unwrap();
        // Dropped before the folder, with the tasks that have databases open there.
        let runtime = Runtime::new().unwrap();
        runtime.block_on(async {
            let (first, promoted) = (NodeId::FIRST, NodeId::new(2).unwrap());
            let raft = initialize(folder.path()).await;
            record(&raft, &[1, 2]);
            assert_eq!(awaited(&raft, &[(1, true)]), Some(promoted));
            let removal = timeout(4 * POLL_INTERVAL, check(&raft, first, first)).await;
            assert!(removal.is_err(), "it did not wait: {removal:?}");
            // If the promoted node is lost, it can be removed instead.
            check(&raft, first, promoted).await.unwrap();

            // Once removed, that node leaves further removals to the others.
            let mut state = Memory::default();
            node_record(1).store(&mut state);
            NodeRecord { standing: Standing::Removed, ..node_record(2) }.store(&mut state);
            raft.roster().refresh(&state).unwrap();
            let refused = check(&raft, promoted, first).await;
            assert!(matches!(refused, Err(ClusterError::Control(ControlError::NoLeader))));
        });
    }

    #[test]
    fn voter_needed_for_quorum_stays_and_an_unreachable_one_is_removable() {
        let two_lost = [(1, true), (2, true), (3, true), (4, false), (5, false)];
        assert_eq!(
            check_quorum_without(&two_lost, 3),
            Err(NoQuorum { left: 4, silent: vec![4, 5] })
        );
        assert_eq!(check_quorum_without(&two_lost, 4), Ok(()));
        let one_lost = [(1, true), (2, true), (3, true), (4, true), (5, false)];
        assert_eq!(check_quorum_without(&one_lost, 3), Ok(()));
        let pair = [(1, true), (2, true)];
        assert_eq!(check_quorum_without(&pair, 2), Ok(()));
        assert_eq!(check_quorum_without(&[(1, true)], 1), Ok(()));
        // No majority depends on a non-voter.
        assert_eq!(check_quorum_without(&[(1, true), (2, false)], 7), Ok(()));
    }
}
