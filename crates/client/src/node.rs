//! One node: its channel and its recent health.
//!
//! ```text
//!        3 consecutive failures or probe timeouts, no connection, NOT_SERVING
//! healthy ───────────────────────────────────────────────► ejected ◄─┐
//!   ▲                                                        │       │ a probe or the trial fails:
//!   ├──── a probe succeeds ──────────────────────────────────┤       │ the ejection doubles
//!   │                                          no probe runs │       │
//!   └──── a trial call succeeds ────────────────────────── due ──────┘
//! ```
//!
//! An ejected node is called only if there is no other. When its ejection expires it is probed
//! ([`crate::probe`]), so that no real call is risked. Only if no probe runs does one trial call
//! test the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::channel::Channel;
use crate::jitter::jitter;
use crate::metrics::{NodeActivity, NodeCounters};
use crate::stream::StreamManager;

/// Consecutive failures that eject a node.
const FAILURES_MAX: u32 = 3;
/// The duration of the first ejection, before jitter. It doubles each time, up to the maximum.
const EJECTION_MIN: Duration = Duration::from_millis(250);
const EJECTION_MAX: Duration = Duration::from_secs(5);
/// The ejection after a refused certificate. It is long because waiting does not fix a certificate,
/// and each probe costs a handshake.
const REFUSED_FOR: Duration = Duration::from_secs(30);
/// How long a node must stay healthy for its ejection backoff to reset.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(2);
/// The delay before a healthy node's first probe, and between later probes; jitter shortens each by
/// up to half. The first delay keeps a short-lived client from opening connections that it does not
/// use.
const FIRST_PROBE_AFTER: Duration = Duration::from_secs(1);
const PROBE_EVERY: Duration = Duration::from_secs(10);
/// How long a probe may be overdue before a trial call replaces it.
const PROBE_GRACE: Duration = Duration::from_secs(2);

/// How long writes avoid an unresponsive node: long enough for keep-alive to detect a dead
/// connection.
const SUSPECTED_FOR: Duration = Duration::from_secs(1);
/// How long other nodes are preferred after a node responds from stale state. Calls then test
/// whether it is fresh again.
const STALE_FOR: Duration = Duration::from_secs(1);
/// How long other nodes are preferred after a node reports that its HSM is unavailable.
const DEGRADED_FOR: Duration = Duration::from_secs(1);
/// How long other nodes are preferred after a node sheds a call. The next call then tests the node.
const SLOW_FOR: Duration = Duration::from_secs(1);

/// A counter that changes whenever a node is ejected or added.
pub(crate) type PoolEvents = Arc<watch::Sender<u64>>;

/// A node of the cluster as this client sees it.
pub(crate) struct Node {
    /// `address:port`, which identifies the node.
    pub(crate) address: String,
    pub(crate) counters: NodeCounters,
    /// The sequence number of the last pick that chose this node. Among equal nodes, the least
    /// recently chosen is next.
    pub(crate) last_pick: AtomicUsize,
    zone: Mutex<Option<Arc<str>>>,
    /// Whether it is known to be in the client's own zone.
    local: AtomicBool,
    /// Whether the cluster's topology omits this address.
    unlisted: AtomicBool,
    /// Whether the topology marks this node's zone as drained.
    draining: AtomicBool,
    created_at: Instant,
    /// Until when the node counts as stale, in milliseconds since `created_at`; 0 if it is fresh.
    stale_until_ms: AtomicU64,
    /// Until when the node's HSM counts as unavailable, in the same unit.
    degraded_until_ms: AtomicU64,
    /// Until when the node counts as slow, in the same unit.
    slow_until_ms: AtomicU64,
    channel: RwLock<Channel>,
    /// `None` if crypto streams are disabled.
    stream_manager: Option<StreamManager>,
    in_flight: AtomicU32,
    /// Whether `health` records any problem. Nodes are usually healthy, and then calls skip the
    /// lock.
    has_problem: AtomicBool,
    health: Mutex<Health>,
    events: PoolEvents,
    /// How long an expired ejection waits for a probe before a trial call is allowed.
    probe_grace: Duration,
}

#[derive(Debug)]
struct Health {
    failures: u32,
    /// Ejections since the backoff was last reset.
    ejections: u32,
    ejected_until: Option<Instant>,
    /// Whether a trial call is testing the node in place of a probe.
    on_trial: bool,
    /// Until when writes prefer other nodes, because one write got no timely response here.
    suspected_until: Option<Instant>,
    healthy_since: Instant,
    probe_at: Instant,
    probe_in_flight: bool,
}

/// Whether a node should be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HealthStatus {
    /// The node has responded, or has no known problem.
    Healthy,
    /// Its ejection has expired without a probe, so one trial call may test it.
    Due,
    /// It has failed recently.
    Ejected,
}

/// When to probe a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextProbe {
    /// Now; the probe is marked as in flight.
    Now,
    /// At this time.
    At(Instant),
    /// A probe is already in flight.
    InFlight,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The node is serving.
    Serving,
    /// The node is unreachable, or reports that it is not serving.
    NotServing,
    /// The probe timed out, which may be transient.
    TimedOut,
    /// A certificate is refused.
    Refused,
}

impl Node {
    /// `local` is whether the node is in the client's zone, and `probes` whether probes are
    /// enabled.
    pub(crate) fn new(
        address: String,
        zone: Option<Arc<str>>,
        local: bool,
        channel: Channel,
        stream_manager: Option<StreamManager>,
        events: PoolEvents,
        probes: bool,
    ) -> Self {
        let now = Instant::now();
        let health = Health {
            failures: 0,
            ejections: 0,
            ejected_until: None,
            on_trial: false,
            suspected_until: None,
            healthy_since: now,
            probe_at: now + jitter(FIRST_PROBE_AFTER),
            probe_in_flight: false,
        };
        Self {
            address,
            counters: NodeCounters::default(),
            last_pick: AtomicUsize::new(0),
            zone: Mutex::new(zone),
            local: AtomicBool::new(local),
            unlisted: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            created_at: now,
            stale_until_ms: AtomicU64::new(0),
            degraded_until_ms: AtomicU64::new(0),
            slow_until_ms: AtomicU64::new(0),
            channel: RwLock::new(channel),
            stream_manager,
            in_flight: AtomicU32::new(0),
            has_problem: AtomicBool::new(false),
            health: Mutex::new(health),
            events,
            probe_grace: if probes { PROBE_GRACE } else { Duration::ZERO },
        }
    }

    pub(crate) fn channel(&self) -> Channel {
        self.channel.read().clone()
    }

    /// Returns the manager of the node's crypto stream, if streams are enabled.
    pub(crate) fn stream_manager(&self) -> Option<&StreamManager> {
        self.stream_manager.as_ref()
    }

    /// Switches later calls to a new channel, and readmits the node. Calls in flight finish on the
    /// old channel.
    pub(crate) fn renew(&self, channel: Channel) {
        *self.channel.write() = channel;
        if let Some(stream_manager) = &self.stream_manager {
            stream_manager.renew();
        }
        self.readmit(&mut self.health.lock());
    }

    pub(crate) fn zone(&self) -> Option<Arc<str>> {
        self.zone.lock().clone()
    }

    pub(crate) fn is_in(&self, zone: &str) -> bool {
        self.zone.lock().as_deref() == Some(zone)
    }

    /// Returns whether the node is known to be in the client's zone.
    pub(crate) fn is_local(&self) -> bool {
        self.local.load(Ordering::Relaxed)
    }

    /// Returns whether the cluster's topology omits this address.
    pub(crate) fn is_unlisted(&self) -> bool {
        self.unlisted.load(Ordering::Relaxed)
    }

    pub(crate) fn set_listed(&self, listed: bool) {
        self.unlisted.store(!listed, Ordering::Relaxed);
    }

    /// Returns whether the node's zone is drained. The node still serves, but others are preferred.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }

    /// Records the state age that a response reported, if any. A node that has lost contact with
    /// the leader keeps serving keys for a while, including keys that were disabled since.
    pub(crate) fn record_state_age(&self, state_age_ms: Option<u64>) {
        let until = match state_age_ms {
            None => return,
            Some(0) => Duration::ZERO,
            Some(_) => self.created_at.elapsed() + STALE_FOR,
        };
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        // The value is nearly always 0. Skip the store, which would invalidate readers' caches.
        if self.stale_until_ms.load(Ordering::Relaxed) != until_ms {
            self.stale_until_ms.store(until_ms, Ordering::Relaxed);
        }
    }

    /// Returns whether the node recently responded from stale state.
    pub(crate) fn is_stale(&self, now: Instant) -> bool {
        self.is_before(&self.stale_until_ms, now)
    }

    /// Records that the node's HSM is unavailable.
    pub(crate) fn degraded(&self) {
        self.counters.failures.add();
        let until = self.created_at.elapsed() + DEGRADED_FOR;
        self.degraded_until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns whether the node recently reported an unavailable HSM.
    pub(crate) fn is_degraded(&self, now: Instant) -> bool {
        self.is_before(&self.degraded_until_ms, now)
    }

    /// Records that the node shed a call. A success does not clear the mark, because a slow node
    /// still serves the calls that wait.
    pub(crate) fn shed(&self) {
        self.counters.failures.add();
        let until = self.created_at.elapsed() + SLOW_FOR;
        self.slow_until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns whether the node recently shed a call.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.is_before(&self.slow_until_ms, now)
    }

    fn is_before(&self, until_ms: &AtomicU64, now: Instant) -> bool {
        let until_ms = until_ms.load(Ordering::Relaxed);
        until_ms > 0 && now.duration_since(self.created_at) < Duration::from_millis(until_ms)
    }

    pub(crate) fn learn_zone(&self, zone: &str, local: bool) {
        *self.zone.lock() = Some(zone.into());
        self.local.store(local, Ordering::Relaxed);
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(crate) fn status_at(&self, now: Instant) -> HealthStatus {
        if !self.has_problem.load(Ordering::Relaxed) {
            return HealthStatus::Healthy;
        }
        match self.health.lock().ejected_until {
            None => HealthStatus::Healthy,
            Some(until) if until + self.probe_grace <= now => HealthStatus::Due,
            Some(_) => HealthStatus::Ejected,
        }
    }

    /// Counts a call as in flight until the guard is dropped. If the node was due for a trial, this
    /// call is the trial, and the node stays ejected for other calls meanwhile.
    pub(crate) fn enter(self: &Arc<Self>, now: Instant) -> InFlightGuard {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        if self.has_problem.load(Ordering::Relaxed) {
            let mut health = self.health.lock();
            if health.ejected_until.is_some_and(|until| until + self.probe_grace <= now) {
                health.ejected_until = Some(now + ejection(health.ejections));
                health.on_trial = true;
            }
        }
        InFlightGuard(Arc::clone(self))
    }

    pub(crate) fn succeeded(&self) {
        if self.has_problem.load(Ordering::Relaxed) {
            self.readmit(&mut self.health.lock());
        }
    }

    fn readmit(&self, health: &mut Health) {
        health.failures = 0;
        health.on_trial = false;
        health.suspected_until = None;
        if health.ejected_until.take().is_some() {
            health.healthy_since = Instant::now();
            self.counters.readmissions.add();
        }
        self.has_problem.store(false, Ordering::Relaxed);
    }

    /// Records a failure that may be transient.
    pub(crate) fn failed(&self) {
        self.counters.failures.add();
        let mut health = self.lock_for_problem();
        health.failures = health.failures.saturating_add(1);
        if health.failures >= FAILURES_MAX {
            self.eject(&mut health, None);
        }
    }

    /// Records that an attempt lost to a hedge, which may also be transient.
    pub(crate) fn out_hedged(&self) {
        self.counters.out_hedged.add();
        self.failed();
    }

    /// Makes writes avoid this node for a while, or until its next success, because a write got no
    /// timely response. The node may not be at fault: the whole cluster may be slow or electing a
    /// leader.
    pub(crate) fn suspect(&self, now: Instant) {
        self.lock_for_problem().suspected_until = Some(now + SUSPECTED_FOR);
    }

    /// Returns whether writes should prefer other nodes.
    pub(crate) fn is_suspected(&self, now: Instant) -> bool {
        self.has_problem.load(Ordering::Relaxed)
            && self.health.lock().suspected_until.is_some_and(|until| until > now)
    }

    /// Records a failed connection, which ejects the node at once.
    pub(crate) fn unreachable(&self) {
        self.counters.failures.add();
        self.eject(&mut self.lock_for_problem(), None);
    }

    /// Returns when to probe the node. If that is now, marks the probe as in flight.
    pub(crate) fn next_probe(&self, now: Instant) -> NextProbe {
        let mut health = self.health.lock();
        if health.probe_in_flight {
            return NextProbe::InFlight;
        }
        let at = health.ejected_until.unwrap_or(health.probe_at);
        if at > now {
            return NextProbe::At(at);
        }
        health.probe_in_flight = true;
        NextProbe::Now
    }

    /// Records the result of a probe.
    pub(crate) fn probed(&self, found: ProbeResult) {
        // Hold the lock, so that a concurrent ejection leaves `has_problem` and `health`
        // consistent.
        let mut health = self.health.lock();
        health.probe_in_flight = false;
        health.probe_at = Instant::now() + jitter(PROBE_EVERY);
        match found {
            // A good probe does not reset call failures: the node may be healthy while the path
            // that calls take is not.
            ProbeResult::Serving if health.ejected_until.is_some() => self.readmit(&mut health),
            ProbeResult::Serving => {}
            ProbeResult::TimedOut
                if health.ejected_until.is_none() && health.failures + 1 < FAILURES_MAX =>
            {
                self.counters.failed_probes.add();
                self.has_problem.store(true, Ordering::Relaxed);
                health.failures += 1;
                health.probe_at = Instant::now() + jitter(EJECTION_MIN);
            }
            ProbeResult::NotServing | ProbeResult::TimedOut | ProbeResult::Refused => {
                self.counters.failed_probes.add();
                self.has_problem.store(true, Ordering::Relaxed);
                let at_least = (found == ProbeResult::Refused).then_some(REFUSED_FOR);
                self.eject(&mut health, at_least);
            }
        }
    }

    /// Locks `health` to record a problem.
    fn lock_for_problem(&self) -> MutexGuard<'_, Health> {
        // Hold the lock, so that a concurrent success leaves `has_problem` and `health` consistent.
        let health = self.health.lock();
        self.has_problem.store(true, Ordering::Relaxed);
        health
    }

    fn eject(&self, health: &mut Health, at_least: Option<Duration>) {
        let now = Instant::now();
        // Many calls fail together when a node dies. They count as one ejection.
        let trial_failed = std::mem::take(&mut health.on_trial);
        if !trial_failed && health.ejected_until.is_some_and(|until| until > now) {
            return;
        }
        let is_new_ejection = health.ejected_until.is_none();
        if is_new_ejection && now.duration_since(health.healthy_since) > BACKOFF_RESET_AFTER {
            health.ejections = 0;
        }
        health.ejections = health.ejections.saturating_add(1);
        let time = jitter(ejection(health.ejections)).max(at_least.unwrap_or_default());
        health.ejected_until = Some(now + time);
        if is_new_ejection {
            self.counters.ejections.add();
        }
        self.events.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Returns a snapshot of the node's counters.
    pub(crate) fn activity(&self, now: Instant) -> NodeActivity {
        let counters = &self.counters;
        NodeActivity {
            address: self.address.clone(),
            zone: self.zone().map(|zone| zone.to_string()),
            is_ejected: self.status_at(now) != HealthStatus::Healthy,
            open_attempts: self.in_flight(),
            attempts: counters.attempts.read(),
            retries: counters.retries.read(),
            hedges: counters.hedges.read(),
            hedges_won: counters.hedges_won.read(),
            out_hedged: counters.out_hedged.read(),
            failures: counters.failures.read(),
            ejections: counters.ejections.read(),
            readmissions: counters.readmissions.read(),
            failed_probes: counters.failed_probes.read(),
            spilled_calls: counters.spilled.read(),
            warming_calls: counters.warming.read(),
        }
    }
}

fn ejection(in_a_row: u32) -> Duration {
    EJECTION_MIN.saturating_mul(1 << in_a_row.saturating_sub(1).min(8)).min(EJECTION_MAX)
}

/// Counts one call as in flight on a node until it is dropped.
pub(crate) struct InFlightGuard(Arc<Node>);

impl InFlightGuard {
    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.0
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;

    fn node_with(probes: bool) -> Arc<Node> {
        let channel =
            Channel::new(Endpoint::from_static("http://127.0.0.1:1").connect_lazy(), None);
        let events = Arc::new(watch::Sender::new(0));
        Arc::new(Node::new("127.0.0.1:1".into(), None, true, channel, None, events, probes))
    }

    fn node() -> Arc<Node> {
        node_with(false)
    }

    fn status_at(node: &Node) -> HealthStatus {
        node.status_at(Instant::now())
    }

    async fn advance(time: Duration) {
        tokio::time::advance(time).await;
    }

    #[tokio::test(start_paused = true)]
    async fn third_consecutive_failure_ejects_and_a_success_readmits() {
        let node = node();
        node.failed();
        node.failed();
        node.succeeded();
        node.failed();
        node.out_hedged();
        assert_eq!(status_at(&node), HealthStatus::Healthy);
        node.out_hedged();
        assert_eq!(status_at(&node), HealthStatus::Ejected);
        node.succeeded();
        assert_eq!(status_at(&node), HealthStatus::Healthy);
        let activity = node.activity(Instant::now());
        assert_eq!((activity.failures, activity.out_hedged), (5, 2));
        assert_eq!((activity.ejections, activity.readmissions), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn one_trial_call_follows_an_expired_ejection_without_a_probe() {
        for (probes, more) in [(false, Duration::ZERO), (true, PROBE_GRACE)] {
            let node = node_with(probes);
            node.unreachable();
            assert_eq!(status_at(&node), HealthStatus::Ejected);
            advance(EJECTION_MIN + more).await;
            assert_eq!(status_at(&node), HealthStatus::Due);
            let trying = node.enter(Instant::now());
            assert_eq!(status_at(&node), HealthStatus::Ejected);
            node.unreachable();
            drop(trying);
            assert_eq!(node.in_flight(), 0);
            // A trial that never finishes must not keep the node ejected permanently.
            advance(EJECTION_MAX + more).await;
            assert_eq!(status_at(&node), HealthStatus::Due);
        }
    }

    /// A trial's failure must not be mistaken for one of many calls that fail together.
    #[tokio::test(start_paused = true)]
    async fn failed_trial_doubles_the_ejection() {
        let node = node();
        node.unreachable();
        advance(EJECTION_MIN).await;
        for further in 1..4 {
            let trying = node.enter(Instant::now());
            node.unreachable();
            drop(trying);
            advance(EJECTION_MIN * (1 << further) / 2 - Duration::from_millis(1)).await;
            assert_eq!(status_at(&node), HealthStatus::Ejected);
            advance(EJECTION_MIN * (1 << further)).await;
            assert_eq!(status_at(&node), HealthStatus::Due);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn probe_readmits_a_node_or_extends_its_ejection() {
        let node = node_with(true);
        assert!(matches!(node.next_probe(Instant::now()), NextProbe::At(_)));
        node.unreachable();
        let mut out = Vec::new();
        for _ in 0..4 {
            let NextProbe::At(at) = node.next_probe(Instant::now()) else { panic!("it is due") };
            out.push(at - Instant::now());
            tokio::time::sleep_until(at).await;
            assert_eq!(node.next_probe(at), NextProbe::Now);
            assert_eq!(node.next_probe(at), NextProbe::InFlight);
            node.probed(ProbeResult::NotServing);
            assert_eq!(status_at(&node), HealthStatus::Ejected);
        }
        assert!(out.is_sorted() && out[3] >= EJECTION_MIN * 4, "{out:?}");
        node.probed(ProbeResult::Serving);
        assert_eq!(status_at(&node), HealthStatus::Healthy);
        // The node was just ejected, so the next ejection is at least as long.
        node.unreachable();
        let NextProbe::At(at) = node.next_probe(Instant::now()) else { panic!("it is due") };
        assert!(at - Instant::now() >= out[3], "{:?}", at - Instant::now());
        // The backoff resets after a healthy period.
        node.succeeded();
        advance(BACKOFF_RESET_AFTER * 2).await;
        node.unreachable();
        let NextProbe::At(at) = node.next_probe(Instant::now()) else { panic!("it is due") };
        assert!(at - Instant::now() <= EJECTION_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_probes_eject_a_node_without_a_failed_call() {
        let node = node_with(true);
        node.probed(ProbeResult::Serving);
        assert_eq!(status_at(&node), HealthStatus::Healthy);
        node.probed(ProbeResult::NotServing);
        assert_eq!(status_at(&node), HealthStatus::Ejected);
        node.probed(ProbeResult::Serving);
        assert_eq!(status_at(&node), HealthStatus::Healthy);
        // One or two timeouts may be transient, so the node is probed again soon.
        for _ in 0..2 {
            node.probed(ProbeResult::TimedOut);
            assert_eq!(status_at(&node), HealthStatus::Healthy);
            let NextProbe::At(at) = node.next_probe(Instant::now()) else { panic!("it is due") };
            assert!(at - Instant::now() <= EJECTION_MIN);
        }
        node.probed(ProbeResult::TimedOut);
        assert_eq!(status_at(&node), HealthStatus::Ejected);
        node.probed(ProbeResult::Serving);
        // After a refused certificate, the next probe is much later.
        node.probed(ProbeResult::Refused);
        let NextProbe::At(at) = node.next_probe(Instant::now()) else { panic!("it is due") };
        assert!(at - Instant::now() >= REFUSED_FOR);
    }

    #[tokio::test(start_paused = true)]
    async fn simultaneous_failures_are_one_ejection() {
        let node = node();
        (0..100).for_each(|_| node.unreachable());
        assert_eq!(node.activity(Instant::now()).ejections, 1);
        advance(EJECTION_MIN).await;
        assert_eq!(status_at(&node), HealthStatus::Due);
    }

    #[test]
    fn ejections_in_a_row_grow_to_a_limit() {
        assert_eq!(ejection(1), EJECTION_MIN);
        assert_eq!(ejection(2), EJECTION_MIN * 2);
        assert_eq!(ejection(u32::MAX), EJECTION_MAX);
    }
}
