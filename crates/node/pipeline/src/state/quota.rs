//! QPS quotas. Each node admits a share of an instance's quota that follows its share of the
//! demand.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};
use parking_lot::RwLock;
use twinkeep_core::id::InstanceId;

/// A limiter cannot change its rate. Its cells are therefore nanoseconds, and a call costs one
/// second divided by the node's share.
const SECOND: NonZeroU32 = NonZeroU32::new(1_000_000_000).expect("it is not zero");
/// Shortest retry delay.
const RETRY_MIN: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Quotas {
    /// One for each instance with a quota that has been called.
    meters: RwLock<HashMap<InstanceId, Arc<Meter>, RandomState>>,
}

/// Tokio's clock, which a test can pause.
#[derive(Clone)]
struct TokioClock;

impl Clock for TokioClock {
    type Instant = Instant;

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

struct Meter {
    limiter: RateLimiter<NotKeyed, InMemoryState, TokioClock, NoOpMiddleware<Instant>>,
    /// Calls since the last tick.
    requested: AtomicU32,
    /// Calls per second on this node.
    own: AtomicU32,
    /// The same on all other nodes.
    others: AtomicU32,
}

impl Default for Meter {
    fn default() -> Self {
        let limiter = RateLimiter::direct_with_clock(Quota::per_second(SECOND), TokioClock);
        Self {
            limiter,
            requested: AtomicU32::new(0),
            own: AtomicU32::new(0),
            others: AtomicU32::new(0),
        }
    }
}

/// Returns a node's share: what the others leave, and under overload its proportion. An idle node
/// keeps enough to get started.
fn share(quota: u32, own: u32, others: u32) -> u32 {
    let proportion =
        (u64::from(quota) * u64::from(own)).checked_div(u64::from(own) + u64::from(others));
    quota.saturating_sub(others).max(proportion.unwrap_or(0) as u32).max(quota / 100).max(1)
}

impl Quotas {
    fn meter(&self, instance: InstanceId) -> Arc<Meter> {
        let found = self.meters.read().get(&instance).cloned();
        found.unwrap_or_else(|| Arc::clone(self.meters.write().entry(instance).or_default()))
    }

    /// Counts one operation. Returns the retry delay if it is over the quota.
    pub fn admit(&self, instance: InstanceId, quota: u32) -> Result<(), Duration> {
        let meter = self.meter(instance);
        meter.requested.fetch_add(1, Relaxed);
        let share = share(quota, meter.own.load(Relaxed), meter.others.load(Relaxed));
        let cost = NonZeroU32::new(SECOND.get() / share).unwrap_or(NonZeroU32::MIN);
        match meter.limiter.check_n(cost) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(later)) => Err(later.wait_time_from(meter.limiter.clock().now()).max(RETRY_MIN)),
            Err(_) => Err(RETRY_MIN),
        }
    }

    /// Updates this node's demand from the calls of the time that has `elapsed`. Returns it,
    /// busiest instance first.
    pub fn tick(&self, elapsed: Duration) -> Vec<(InstanceId, u32)> {
        let mut demand = Vec::new();
        for (instance, meter) in self.meters.read().iter() {
            let rate =
                (f64::from(meter.requested.swap(0, Relaxed)) / elapsed.as_secs_f64()).ceil() as u32;
            let smoothed = rate.midpoint(meter.own.load(Relaxed));
            meter.own.store(smoothed, Relaxed);
            demand.extend((smoothed > 0).then_some((*instance, smoothed)));
        }
        demand.sort_unstable_by_key(|(instance, rate)| (std::cmp::Reverse(*rate), *instance));
        demand
    }

    /// Replaces the demand on the other nodes.
    pub fn set_others(&self, demand: &HashMap<InstanceId, u32>) {
        for instance in demand.keys() {
            self.meter(*instance);
        }
        for (instance, meter) in self.meters.read().iter() {
            meter.others.store(demand.get(instance).copied().unwrap_or(0), Relaxed);
        }
    }

    /// Returns the calls per second on all nodes.
    pub fn demand(&self, instance: InstanceId) -> u32 {
        self.meters
            .read()
            .get(&instance)
            .map_or(0, |meter| meter.own.load(Relaxed).saturating_add(meter.others.load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_together_admit_the_demand_up_to_the_quota() {
        for demand in [
            [0, 0, 0, 5000],
            [5000, 5000, 0, 0],
            [100, 200, 300, 9400],
            [10, 20, 30, 900],
            [250; 4],
            [u32::MAX / 4; 4],
        ] {
            let all: u32 = demand.iter().sum();
            let admitted: u32 =
                demand.iter().map(|own| share(1000, *own, all - own).min(*own)).sum();
            assert!(admitted.abs_diff(all.min(1000)) <= 4, "{demand:?}: {admitted}");
        }
    }

    #[test]
    fn share_returns_when_other_nodes_go_quiet() {
        let (quotas, instance) = (Quotas::default(), InstanceId::from_bytes([1; 16]));
        quotas.set_others(&[(instance, 500)].into());
        assert_eq!(quotas.demand(instance), 500);
        quotas.set_others(&HashMap::new());
        assert!((0..50).all(|_| quotas.admit(instance, 50).is_ok()));
        assert_eq!(quotas.tick(Duration::from_millis(250)), [(instance, 100)]);
    }
}
