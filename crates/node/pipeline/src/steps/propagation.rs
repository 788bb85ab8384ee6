//! What a committed change waits for before it is acknowledged (ADR 121).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::time::sleep_until;
use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::freshness::WhenStale;
pub use twinkeep_core::grace::Extent;
use twinkeep_core::grace::{self, Periods};
use twinkeep_core::id::{InstanceId, NodeId};
use twinkeep_core::name::ZoneName;
use twinkeep_core::policy::labels_decide_access;
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_proto::v1::{ErrorReason, PendingZone};
use twinkeep_state::apply;

use super::change::{Changes, Effect};
use super::{AdmittedCall, deadline};
use crate::error::reason::Coded as _;
use crate::error::{CallError, ControlError};
use crate::ports::{Laggard, Reached};

/// The longest grace period of any key.
const GRACE_MAX: Duration = Duration::from_secs(WhenStale::GRACE_SECONDS_MAX as u64);
/// How far the wall clocks that date a removal may be wrong without shortening the leader's bound.
const CLOCK_ERROR_MAX_MS: i64 = 3_600_000;
/// How often a revocation asks whether the nodes that it waits for have returned.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest that the leader may take to answer that.
const POLL_MAX: Duration = Duration::from_secs(2);
/// A revocation gives up this long before its deadline, so that its caller can still repeat it.
const REPEAT_TIME: Duration = Duration::from_millis(500);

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
    /// The zones where a revocation is not in force. Empty for a change that revokes nothing.
    pub pending_in: Vec<PendingZone>,
    /// The nodes that may not have applied it.
    pub pending_node_ids: Vec<u64>,
}

impl Changes {
    /// Waits for the other nodes. A revocation of access to the keys in `extent` returns once it is
    /// in force, or as pending if a grace period of more than the default is running.
    ///
    /// # Errors
    /// [`CallError::NotInForce`] if the deadline comes first.
    pub async fn propagate(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        wait: Wait,
        extent: Extent,
    ) -> Result<Propagation, CallError> {
        self.propagate_in(call, reached, wait, &[extent]).await
    }

    /// As [`Self::propagate`], for the keys of several extents.
    pub async fn propagate_in(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        wait: Wait,
        extents: &[Extent],
    ) -> Result<Propagation, CallError> {
        // After this, the node knows every member and period under which the earlier state is used.
        self.caught_up(call, reached).await?;
        if wait == Wait::Barrier {
            let may_pend = !call.audit_record().is_https();
            return self.enforce(reached.index, extents, call.deadline(), may_pend).await;
        }
        let pending = self.control().visible(reached.index, call.deadline()).await;
        Ok(Propagation {
            effective_everywhere: pending.is_empty(),
            pending_in: Vec::new(),
            pending_node_ids: pending.into_iter().map(NodeId::get).collect(),
        })
    }

    /// Reports where a change is pending, without waiting out grace periods. This is for the switch
    /// of the root key, after which the caller may have no credential to repeat the call with.
    pub async fn everywhere_or_pending(
        &self,
        call: &AdmittedCall,
        reached: Reached,
    ) -> Result<Effect, CallError> {
        self.caught_up(call, reached).await?;
        let lagging = self.lagging(reached.index, &[Extent::Cluster], call.deadline()).await?;
        let Some(mut lagging) = lagging else {
            return Ok(Effect { effective_everywhere: false, pending_in: Vec::new() });
        };
        let now = deadline::now();
        lagging.retain(|one| one.until > now);
        let Propagation { effective_everywhere, pending_in, .. } =
            pending(&lagging, now, self.clock.unix_ms());
        Ok(Effect { effective_everywhere, pending_in })
    }

    /// Tells whether an entry that this node has applied is in force before the deadline.
    pub async fn is_in_force(
        &self,
        index: u64,
        extent: Extent,
        deadline: Instant,
    ) -> Result<bool, CallError> {
        match self.enforce(index, &[extent], deadline, true).await {
            Err(CallError::NotInForce(_)) => Ok(false),
            other => Ok(other?.effective_everywhere),
        }
    }

    /// Waits until everything that is committed is in force. See [`may_repeat_removal`].
    pub(super) async fn await_earlier_removal(&self, call: &AdmittedCall) -> Result<(), CallError> {
        self.control().catch_up(call.deadline()).await?;
        let index = self.control().applied_index();
        match self.enforce(index, &removal_extents(call), call.deadline(), false).await {
            Err(CallError::NotInForce(why)) => Err(CallError::RemovalNotInForce(why)),
            other => other.map(drop),
        }
    }

    /// Waits until each data node has applied an entry, or can use none of the keys without it.
    async fn enforce(
        &self,
        index: u64,
        extents: &[Extent],
        deadline: Instant,
        may_pend: bool,
    ) -> Result<Propagation, CallError> {
        let Some(mut lagging) = self.lagging(index, extents, deadline).await? else {
            let why = "no leader has reported which nodes have applied it";
            return Err(CallError::NotInForce(why.to_owned()));
        };
        let give_up = deadline.checked_sub(REPEAT_TIME).unwrap_or(deadline);
        loop {
            let now = deadline::now();
            lagging.retain(|one| one.until > now);
            let Some(last) = lagging.iter().max_by_key(|one| one.until) else { break };
            let is_long = |one: &Lagging| one.is_long && one.until > give_up;
            if may_pend && lagging.iter().any(is_long) {
                break;
            }
            if now >= give_up {
                return Err(CallError::NotInForce(format!(
                    "node {} in zone {} is unreachable, and may use its old state for up to {} s",
                    last.node,
                    last.zone,
                    millis(last.until - now).div_ceil(1000)
                )));
            }
            let end = last.until.min(give_up);
            sleep_until(end.min(now + POLL_INTERVAL).into()).await;
            if deadline::now() < end
                && let Some(latest) = self.lagging(index, extents, end.min(now + POLL_MAX)).await?
            {
                // Each report is a valid bound, so the earliest one holds.
                lagging.retain_mut(|one| {
                    let again = latest.iter().find(|again| again.node == one.node);
                    again.inspect(|again| one.until = one.until.min(again.until)).is_some()
                });
            }
        }
        Ok(pending(&lagging, deadline::now(), self.clock.unix_ms()))
    }

    /// Returns the nodes that may still use the state before an entry; `None` without a leader.
    async fn lagging(
        &self,
        index: u64,
        extents: &[Extent],
        deadline: Instant,
    ) -> Result<Option<Vec<Lagging>>, CallError> {
        let laggards = match self.control().everywhere(index, deadline).await {
            Ok(laggards) => laggards,
            Err(ControlError::Unknown) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (now, cluster, view) = (deadline::now(), self.cluster()?, self.control().view());
        let bounds = Bounds {
            lease: cluster.freshness_lease(),
            replicated_ms: apply::now_ms(&*view)?,
            stop_ends_grace: grace::is_tracked(cluster.version),
        };
        let mut nodes = NodeRecord::all(&*view)?;
        let laggard = |node: &NodeRecord| laggards.iter().find(|one| one.node == node.id);
        nodes.retain(|node| !bounds.left(node, laggard(node), GRACE_MAX).is_zero());
        if nodes.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let periods = extents.iter().map(|extent| Periods::of(&*view, *extent));
        let periods = periods.collect::<Result<Vec<_>, _>>()?;
        let lagging = nodes.iter().filter_map(|node| {
            let synced_index = laggard(node).map_or(0, |one| one.synced_index);
            let period = periods.iter().map(|one| one.after(synced_index)).max()?;
            let is_long = period > WhenStale::DEFAULT.grace();
            // The operators of a recovery or a restore have declared these nodes lost. No wait
            // would stop them if they had a quorum of their own.
            let is_lost =
                node.standing == Standing::Removed && node.incarnation != cluster.incarnation;
            (is_long || !is_lost).then(|| Lagging {
                node: node.id,
                zone: node.placement.zone.clone(),
                until: now + bounds.left(node, laggard(node), period),
                is_long,
            })
        });
        Ok(Some(lagging.collect()))
    }

    /// Waits briefly for a change that revokes nothing, and returns the nodes that may lack it.
    pub async fn visible(
        &self,
        call: &AdmittedCall,
        reached: Reached,
    ) -> Result<Vec<u64>, CallError> {
        Ok(self.propagate(call, reached, Wait::Visible, Extent::Cluster).await?.pending_node_ids)
    }

    /// Runs the revocation barrier: [`Self::propagate`] with [`Wait::Barrier`].
    pub async fn everywhere(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        extent: Extent,
    ) -> Result<Effect, CallError> {
        let Propagation { effective_everywhere, pending_in, .. } =
            self.propagate(call, reached, Wait::Barrier, extent).await?;
        Ok(Effect { effective_everywhere, pending_in })
    }

    /// Waits after the period of a key or an instance was set. Only a shorter one is a revocation.
    pub async fn grace_changed(
        &self,
        call: &AdmittedCall,
        reached: Reached,
        extent: Extent,
    ) -> Result<Effect, CallError> {
        self.caught_up(call, reached).await?;
        let is_shorter = grace::is_shortened(&*self.control().view(), extent)?;
        let wait = if is_shorter { Wait::Barrier } else { Wait::Visible };
        let Propagation { effective_everywhere, pending_in, .. } =
            self.propagate(call, reached, wait, extent).await?;
        Ok(Effect { effective_everywhere, pending_in })
    }

    /// As [`Self::everywhere`], for a change that may concern any key of the cluster.
    pub async fn everywhere_for_all_keys(
        &self,
        call: &AdmittedCall,
        reached: Reached,
    ) -> Result<Effect, CallError> {
        self.everywhere(call, reached, Extent::Cluster).await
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

/// Tells whether a removal was refused because its object is gone already. Clients count that as
/// success, and the call may repeat one that failed with [`CallError::NotInForce`].
pub(super) fn may_repeat_removal(call: &AdmittedCall, error: &CallError) -> bool {
    use {ErrorReason as R, Permission as P};
    // An alias that is gone looks like one that the caller must not see.
    if matches!(error, CallError::Denied(P::DeleteAlias)) {
        return true;
    }
    matches!(
        call.permission(),
        P::ScheduleKeyDeletion
            | P::DeleteKeyMaterial
            | P::DeleteAlias
            | P::DeleteSecret
            | P::DeleteSecretVersions
            | P::DestroySecretVersions
            | P::DeletePolicy
            | P::DeleteJwtIssuer
            | P::DeleteLoginRole
            | P::RevokeSecretId
            | P::RevokeToken
            | P::RevokeAccessKey
            | P::DeleteAccessPoint
            | P::DeleteAccessPointPolicy
            | P::DeleteNetworkRule
            | P::DeleteClientKey
            | P::DeleteVswitch
            | P::UpdateVpc
            | P::ReleaseInstance
    ) && matches!(
        error.reason(),
        R::NotFound
            | R::KeyPendingDeletion
            | R::KeyPendingImport
            | R::SecretPendingDeletion
            | R::InstanceReleased
    )
}

/// Returns extents that cover the one of an earlier attempt at the call's removal.
fn removal_extents(call: &AdmittedCall) -> Vec<Extent> {
    use Permission as P;
    let is_in_key = match call.permission() {
        P::ScheduleKeyDeletion | P::DeleteKeyMaterial => true,
        P::DeleteAlias
        | P::DeleteSecret
        | P::DeleteSecretVersions
        | P::DestroySecretVersions
        | P::DeletePolicy
        | P::ReleaseInstance => false,
        // A credential may reach beyond the instance in which its removal is authorized.
        _ => return vec![Extent::Cluster],
    };
    let extents = call.resources().into_iter().map(|resource| match resource {
        Resource::Cluster => Extent::Cluster,
        Resource::Key(instance, key) if is_in_key => Extent::Key(instance, key),
        Resource::Key(instance, _) | Resource::Instance(instance) => Extent::scope(instance),
    });
    let extents = Vec::from_iter(extents);
    if extents.is_empty() { vec![Extent::Cluster] } else { extents }
}

/// A data node that may use the state before a revocation.
struct Lagging {
    node: NodeId,
    zone: ZoneName,
    /// When it certainly stops.
    until: Instant,
    /// Whether its period is longer than the default, which a revocation waits out.
    is_long: bool,
}

/// Reports the nodes, and their zones by name, each with the time at which its last node stops.
fn pending(lagging: &[Lagging], now: Instant, now_ms: UnixMs) -> Propagation {
    let mut until: BTreeMap<String, UnixMs> = BTreeMap::new();
    for one in lagging {
        let until_ms = now_ms.saturating_add(millis(one.until.saturating_duration_since(now)));
        let latest = until.entry(one.zone.to_string()).or_default();
        *latest = until_ms.max(*latest);
    }
    let zone = |(zone, until_unix_ms)| PendingZone { zone, until_unix_ms };
    Propagation {
        effective_everywhere: lagging.is_empty(),
        pending_in: until.into_iter().map(zone).collect(),
        pending_node_ids: lagging.iter().map(|one| one.node.get()).collect(),
    }
}

/// What bounds the time for which a node serves from an old state.
#[derive(Clone, Copy)]
struct Bounds {
    lease: Duration,
    /// The replicated clock, which dates removals. It follows wall clocks, and so can jump.
    replicated_ms: UnixMs,
    /// Whether every node gives up its grace periods at a clean stop.
    stop_ends_grace: bool,
}

impl Bounds {
    /// Returns for how long a node may still use a key with this period on its old state. `laggard`
    /// is the leader's report, which omits nodes that have applied the change.
    fn left(self, node: &NodeRecord, laggard: Option<&Laggard>, period: Duration) -> Duration {
        // A forced recovery does not date the removal of the survivors, which it has stopped.
        if node.role != NodeRole::Data
            || (node.standing == Standing::Removed && node.removed_ms.is_none())
        {
            return Duration::ZERO;
        }
        // Lease and period both count from the node's last lease request, on a clock that may be
        // 1% slow.
        let with_drift = |time: Duration| millis(time + time / 100).cast_signed();
        let beyond_lease = with_drift(period.saturating_sub(self.lease));
        let by_lease = laggard.map(|laggard| match laggard.has_stopped && self.stop_ends_grace {
            true => 0,
            false => laggard.lease_left_ms.saturating_add(beyond_lease),
        });
        // A leader that has just started does not know how long ago a node was removed, and one of
        // the previous release omits removed nodes.
        let by_removal = node.removed_ms.map(|removed_ms| {
            let ago = self.replicated_ms.saturating_sub(removed_ms).cast_signed();
            (with_drift(self.lease) + beyond_lease).saturating_sub(ago)
        });
        let left_ms = match (by_lease, by_removal) {
            (Some(lease), Some(removal)) => lease.min(removal.saturating_add(CLOCK_ERROR_MAX_MS)),
            _ => by_lease.or(by_removal).unwrap_or(0),
        };
        Duration::from_millis(left_ms.try_into().unwrap_or(0))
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
    const BOUNDS: Bounds =
        Bounds { lease: Duration::from_secs(5), replicated_ms: NOW_MS, stop_ends_grace: true };

    fn left_ms(bounds: Bounds, removed_ms: Option<UnixMs>, laggard: Option<Laggard>) -> u64 {
        let node = NodeRecord { removed_ms, ..node_record(1) };
        millis(bounds.left(&node, laggard.as_ref(), WhenStale::DEFAULT.grace()))
    }

    fn silent(lease_left_ms: i64) -> Option<Laggard> {
        Some(Laggard::silent(NodeId::FIRST, lease_left_ms))
    }

    #[test]
    fn period_counts_from_the_last_lease_request() {
        assert_eq!(left_ms(BOUNDS, None, None), 0);
        assert_eq!(left_ms(BOUNDS, None, silent(5_050)), 30_300);
        assert_eq!(left_ms(BOUNDS, None, silent(-25_000)), 250);
        assert_eq!(left_ms(BOUNDS, None, silent(-60_000)), 0);
        let fail_closed = BOUNDS.left(&node_record(1), silent(20).as_ref(), Duration::ZERO);
        assert_eq!(millis(fail_closed), 20);
    }

    #[test]
    fn clean_stop_ends_the_period_once_every_node_gives_it_up() {
        let stopped = silent(0).map(|laggard| Laggard { has_stopped: true, ..laggard });
        assert_eq!(left_ms(BOUNDS, None, stopped), 0);
        assert_eq!(left_ms(Bounds { stop_ends_grace: false, ..BOUNDS }, None, stopped), 25_250);
    }

    #[test]
    fn removal_date_counts_only_without_a_report_or_long_afterwards() {
        let removed = Some(NOW_MS - 10_000);
        assert_eq!(left_ms(BOUNDS, removed, None), 20_300);
        assert_eq!(left_ms(BOUNDS, removed, silent(5_050)), 30_300);
        // The clocks were 40 s slow at the removal, and have been stepped since.
        assert_eq!(left_ms(BOUNDS, Some(NOW_MS - 40_000), silent(5_050)), 30_300);
        assert_eq!(left_ms(BOUNDS, Some(NOW_MS - 3_631_000), silent(5_050)), 0);
        assert_eq!(left_ms(BOUNDS, removed, silent(-60_000)), 0);
    }

    #[test]
    fn zone_is_pending_until_the_last_of_its_nodes_stops() {
        let now = deadline::now();
        let lagging = [3, 7].map(|seconds| Lagging {
            node: NodeId::new(seconds).unwrap(),
            zone: "b".parse().unwrap(),
            until: now + Duration::from_secs(seconds),
            is_long: true,
        });
        let zone = PendingZone { zone: "b".to_owned(), until_unix_ms: NOW_MS + 7_000 };
        assert_eq!(pending(&lagging, now, NOW_MS).pending_in, [zone]);
    }
}
