//! What a committed change waits for before it is acknowledged (ADR 56).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use twinkeep_core::clock::UnixMs;
use twinkeep_core::freshness::{LEASE_MAX, WhenStale};
use twinkeep_core::id::{InstanceId, NodeId};
use twinkeep_core::policy::labels_decide_access;
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record as _};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_proto::v1::PendingZone;
use twinkeep_state::apply;

use super::AdmittedCall;
use super::change::{Changes, Effect};
use crate::error::{CallError, ControlError};
use crate::ports::{Laggard, Reached};

/// The longest grace period of any key.
pub const GRACE_MAX: Duration = Duration::from_secs(WhenStale::GRACE_SECONDS_MAX as u64);

/// What a change waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The change revokes nothing: the data nodes get 500 ms to apply it.
    Visible,
    /// The change may take access away: the revocation barrier.
    Barrier,
}

/// Whether a change only adds something, as found on the state that its command was last built
/// from. A repeated request builds no command, and so waits for the barrier.
#[derive(Default)]
pub struct Addition(AtomicBool);

impl Addition {
    /// Records whether the change only adds access.
    pub fn set(&self, is_addition: bool) {
        self.0.store(is_addition, Ordering::Relaxed);
    }

    /// Returns how long the change waits for other nodes.
    pub fn wait(&self) -> Wait {
        if self.0.load(Ordering::Relaxed) { Wait::Visible } else { Wait::Barrier }
    }
}

/// Which nodes may still use the state before a change.
#[derive(Debug)]
pub struct Propagation {
    /// Whether every node has applied the change or stopped serving.
    pub effective_everywhere: bool,
    /// The zones that may not have applied it.
    pub pending_in: Vec<PendingZone>,
    /// The nodes that may not have applied it.
    pub pending_node_ids: Vec<u64>,
}

impl Changes {
    /// Waits for the other nodes, and reports where and until when one may use the earlier state.
    /// `grace` is how long a node may keep serving after its freshness lease.
    pub async fn propagate(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        wait: Wait,
        grace: Duration,
    ) -> Result<Propagation, CallError> {
        // After this, the node knows every member that could use the earlier state.
        self.caught_up(call, reached).await?;
        self.propagate_applied(reached.index, call.deadline(), wait, grace).await
    }

    /// As [`Self::propagate`], for an entry that this node has applied.
    pub async fn propagate_applied(
        &self,
        index: u64,
        deadline: Instant,
        wait: Wait,
        grace: Duration,
    ) -> Result<Propagation, CallError> {
        let lease = ClusterRecord::load(&*self.control().view(), &())?
            .map_or(LEASE_MAX, |cluster| cluster.freshness_lease());
        let lease_ms = millis(lease + lease / 100);
        let laggards = match wait {
            Wait::Visible => {
                let pending = self.control().visible(index, deadline).await;
                // Their leases may have begun just now.
                let lease_left_ms = lease_ms.cast_signed();
                let laggard = |node: NodeId| Laggard { node, lease_left_ms };
                Some(pending.into_iter().map(laggard).collect::<Vec<_>>())
            }
            Wait::Barrier => {
                match self.control().everywhere(index, deadline).await {
                    Ok(laggards) => Some(laggards),
                    // The change is committed, but it is unknown which nodes have applied it.
                    Err(ControlError::Unknown) => None,
                    Err(error) => return Err(error.into()),
                }
            }
        };
        let view = self.control().view();
        let now_ms = self.clock.unix_ms();
        let pending_nodes = PendingNodes {
            nodes: NodeRecord::all(&*view)?,
            now_ms,
            behind_ms: now_ms.saturating_sub(apply::now_ms(&*view)?),
            lease_ms,
            grace_ms: millis(grace),
        };
        let pending_node_ids = pending_nodes.ids(laggards.as_deref());
        let pending_in = pending_nodes.zones(laggards);
        Ok(Propagation {
            effective_everywhere: pending_in.is_empty(),
            pending_in,
            pending_node_ids,
        })
    }

    /// Waits briefly for a change that concerns no key, and returns the nodes that may lack it.
    pub async fn visible(
        &self,
        call: &AdmittedCall,
        reached: Reached,
    ) -> Result<Vec<u64>, CallError> {
        Ok(self.propagate(call, reached, Wait::Visible, Duration::ZERO).await?.pending_node_ids)
    }

    /// Runs the revocation barrier: [`Self::propagate`] with [`Wait::Barrier`].
    pub async fn everywhere(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        grace: Duration,
    ) -> Result<Effect, CallError> {
        let Propagation { effective_everywhere, pending_in, .. } =
            self.propagate(call, reached, Wait::Barrier, grace).await?;
        Ok(Effect { effective_everywhere, pending_in })
    }

    /// As [`Self::everywhere`], for a change that concerns keys with any grace period.
    pub async fn everywhere_for_all_keys(
        &self,
        call: &AdmittedCall,
        reached: Reached,
    ) -> Result<Effect, CallError> {
        self.everywhere(call, reached, GRACE_MAX).await
    }

    /// Returns what a change of tags or aliases in an instance waits for.
    pub async fn wait_for_labels(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        instance: InstanceId,
    ) -> Result<Wait, CallError> {
        // This node then knows every policy that was committed before the change. A node that has
        // applied a later policy has applied the change too.
        self.caught_up(call, reached).await?;
        let may_revoke = labels_decide_access(&*self.control().view(), instance)?;
        Ok(if may_revoke { Wait::Barrier } else { Wait::Visible })
    }
}

/// The inputs that determine where the earlier state may still be used.
struct PendingNodes {
    nodes: Vec<NodeRecord>,
    now_ms: UnixMs,
    /// How far the replicated clock is behind; it stops while zones disagree about the time. A
    /// removal is dated by this clock or by the removing node's, which may be behind too.
    behind_ms: u64,
    /// The longest that a lease may last which began now.
    lease_ms: u64,
    /// How long a node may go on after its lease.
    grace_ms: u64,
}

impl PendingNodes {
    /// Returns, ordered by name, the zones with nodes that may not have applied the change, each
    /// with the latest time at which such a node stops serving. Without a report from the leader,
    /// all nodes count as lagging.
    fn zones(&self, laggards: Option<Vec<Laggard>>) -> Vec<PendingZone> {
        let mut until: BTreeMap<String, UnixMs> = BTreeMap::new();
        for node in self.nodes.iter().filter(|node| node.role == NodeRole::Data) {
            let Some(until_ms) = self.until(node, laggards.as_deref()) else { continue };
            if until_ms > self.now_ms {
                let latest = until.entry(node.placement.zone.to_string()).or_default();
                *latest = until_ms.max(*latest);
            }
        }
        let zone = |(zone, until_unix_ms)| PendingZone { zone, until_unix_ms };
        until.into_iter().map(zone).collect()
    }

    /// Returns the ids of the nodes that [`Self::zones`] counts.
    fn ids(&self, laggards: Option<&[Laggard]>) -> Vec<u64> {
        let is_pending = |node: &&NodeRecord| {
            node.role == NodeRole::Data
                && self.until(node, laggards).is_some_and(|until_ms| until_ms > self.now_ms)
        };
        self.nodes.iter().filter(is_pending).map(|node| node.id.get()).collect()
    }

    /// Returns until when a node may serve from its old state; `None` if it has applied the change.
    fn until(&self, node: &NodeRecord, laggards: Option<&[Laggard]>) -> Option<UnixMs> {
        let lease_over = match laggards {
            None => Some(self.now_ms.saturating_add(self.lease_ms)),
            Some(laggards) => laggards
                .iter()
                .find(|laggard| laggard.node == node.id)
                .map(|laggard| self.now_ms.saturating_add_signed(laggard.lease_left_ms)),
        };
        if node.standing != Standing::Removed {
            return Some(lease_over?.saturating_add(self.grace_ms));
        }
        // A removed node no longer reports whether it knows of its removal. Its last lease began
        // before the removal.
        let waits = [self.behind_ms, self.lease_ms, self.grace_ms];
        let grace_over = waits.into_iter().fold(node.removed_ms?, u64::saturating_add);
        Some(lease_over.unwrap_or(0).max(grace_over))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use twinkeep_testkit::records::node_record;

    use super::*;

    const NOW_MS: UnixMs = 1_800_000_000_000;

    fn node(id: u64, zone: &str, removed_ms: Option<UnixMs>) -> NodeRecord {
        let mut node = NodeRecord { removed_ms, ..node_record(id) };
        node.placement.zone = zone.parse().unwrap();
        if removed_ms.is_some() {
            node.standing = Standing::Removed;
        }
        node
    }

    fn pending_nodes(nodes: Vec<NodeRecord>, grace_ms: u64) -> PendingNodes {
        PendingNodes { nodes, now_ms: NOW_MS, behind_ms: 0, lease_ms: 5_050, grace_ms }
    }

    fn laggard(id: u64, lease_left_ms: i64) -> Laggard {
        Laggard { node: NodeId::new(id).unwrap(), lease_left_ms }
    }

    fn pending(zone: &str, after_ms: u64) -> PendingZone {
        PendingZone { zone: zone.to_owned(), until_unix_ms: NOW_MS + after_ms }
    }

    #[test]
    fn zone_is_pending_until_the_last_of_its_nodes_stops() {
        let nodes = vec![node(1, "a", None), node(2, "b", None), node(3, "b", None)];
        let pending_nodes = pending_nodes(nodes, 60_000);
        assert_eq!(pending_nodes.zones(Some(Vec::new())), []);
        let late = Some(vec![laggard(2, 3_000), laggard(3, -10)]);
        assert_eq!(pending_nodes.zones(late), [pending("b", 63_000)]);
        let gone = Some(vec![laggard(2, -60_000)]);
        assert_eq!(pending_nodes.zones(gone), []);
    }

    #[test]
    fn all_zones_are_pending_without_a_leader() {
        let nodes = vec![node(1, "a", None), node(2, "b", None)];
        let zones = pending_nodes(nodes, 1_000).zones(None);
        assert_eq!(zones, [pending("a", 6_050), pending("b", 6_050)]);
    }

    #[test]
    fn removed_node_is_pending_until_its_lease_and_grace_expire() {
        let nodes = vec![node(1, "a", None), node(2, "b", Some(NOW_MS - 10_000))];
        let known = Some(Vec::new());
        assert_eq!(
            pending_nodes(nodes.clone(), 60_000).zones(known.clone()),
            [pending("b", 55_050)]
        );
        assert_eq!(pending_nodes(nodes.clone(), 4_950).zones(known), []);
        // If the replicated clock stopped for an hour, the node may have been removed just now.
        let behind = PendingNodes { behind_ms: 3_600_000, ..pending_nodes(nodes.clone(), 4_950) };
        assert_eq!(behind.zones(Some(Vec::new())), [pending("b", 3_600_000)]);
        // Without a grace its lease alone counts.
        let late = Some(vec![laggard(2, 20)]);
        assert_eq!(pending_nodes(nodes, 0).zones(late), [pending("b", 20)]);
    }
}
