//! Freshness leases: bound the age of the local state from which a node serves keys.
//!
//! Every data node serves from its own state, so it must know that this state is recent. Five times
//! per lease, a node requests a read index that covers everything acknowledged before the request.
//! The leader responds after a majority has confirmed its leadership in a heartbeat round that
//! began after the request arrived. Once the node has applied that index, its state is current as
//! of the time at which the request was **sent**, and the lease runs from then.
//!
//! Elapsed time is the larger of two clocks ([`Moment::since`]). The monotonic (*steady*) clock
//! counts suspension but misses a pause by the hypervisor; the wall clock may catch such a pause
//! but can be set. A key operation checks the lease again after it has computed its result, so a
//! process that was paused in between finds the lease expired.
//!
//! The leader records each node's last request ([`Granted`]) before it determines the index. The
//! node may serve from its old state for one lease from then, plus 1% for clock drift. The
//! revocation barrier waits for that time, unless the node has returned its lease
//! ([`crate::returned_leases`]).
//!
//! Grace periods count from the same moment as the lease. A node that has stopped cleanly, or whose
//! machine has rebooted, does not know that moment, and so has no grace (ADR 121).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::control::{Guarantee, is_off};

use crate::lease::millis;

/// Renewals per lease.
pub(crate) const ROUNDS: u32 = 5;
/// How much longer than a lease the leader waits, in percent.
const DRIFT_PERCENT: u32 = 1;

/// A reading of both clocks of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    steady: Duration,
    unix_ms: UnixMs,
}

impl Moment {
    /// Reads both clocks.
    pub fn now(clock: &dyn Clock) -> Self {
        Self { steady: clock.elapsed(), unix_ms: clock.unix_ms() }
    }

    /// Returns the time since an earlier moment: the larger of the two clocks' differences.
    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        let steady = self.steady.saturating_sub(earlier.steady);
        steady.max(Duration::from_millis(self.unix_ms.saturating_sub(earlier.unix_ms)))
    }
}

/// The persisted time at which a node's state was last known to be current. CBOR
/// `[format, boot id, steady ms, unix ms]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Stamp {
    /// 2; other formats are refused. A node that wrote 1 kept its stamp at a clean stop.
    #[n(0)]
    format: u8,
    #[cbor(n(1), with = "minicbor::bytes")]
    boot_id: [u8; 16],
    #[n(2)]
    steady_ms: u64,
    #[n(3)]
    unix_ms: UnixMs,
}

impl Stamp {
    const FORMAT: u8 = 2;
    /// Replaces the stamp at a clean stop: CBOR's null.
    pub(crate) const ERASED: &[u8] = &[0xf6];

    fn of(moment: Moment, boot_id: [u8; 16]) -> Self {
        let (steady_ms, unix_ms) = (millis(moment.steady), moment.unix_ms);
        Self { format: Self::FORMAT, boot_id, steady_ms, unix_ms }
    }

    /// Returns `None` if the machine has rebooted. Only the wall clock would then show the age, and
    /// a machine may boot with the time at which it went down.
    fn moment(self, boot_id: [u8; 16]) -> Option<Moment> {
        let steady = Duration::from_millis(self.steady_ms);
        (self.boot_id == boot_id).then_some(Moment { steady, unix_ms: self.unix_ms })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        minicbor::to_vec(self).expect("a Vec takes every byte that is written to it")
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        minicbor::decode::<Self>(bytes).ok().filter(|stamp| stamp.format == Self::FORMAT)
    }
}

/// Whether a node's freshness lease is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The lease is valid.
    Fresh,
    /// The lease has expired.
    Stale {
        /// Time since the state was last known to be current; `None` if that is unknown.
        age: Option<Duration>,
    },
}

/// The freshness lease of this node.
pub struct Lease {
    boot_id: [u8; 16],
    /// When the state was last known to be current, and whether a lease can run from then. A time
    /// persisted by an earlier start gives no lease, only the age of the state.
    known: RwLock<Option<(Moment, bool)>>,
    /// Whether this process has ended its lease permanently.
    is_given_up: AtomicBool,
    /// Held while a stamp is queued for the disk, so that none follows its erasure.
    pub(crate) persisting: Mutex<()>,
    /// When an operator told this node to keep serving, and for how long.
    kept_serving: Mutex<Option<(Moment, Duration)>>,
    /// Ends the pause between two renewals. A step of the wall clock expires the lease, but does
    /// not advance that timer.
    pub(crate) found_expired: Notify,
}

impl Lease {
    /// Starts without a lease. `stored` is the stamp that an earlier start persisted.
    pub fn new(boot_id: [u8; 16], stored: Option<&[u8]>) -> Self {
        let known = stored.and_then(Stamp::decode).and_then(|stamp| stamp.moment(boot_id));
        Self {
            boot_id,
            known: RwLock::new(known.map(|moment| (moment, false))),
            is_given_up: AtomicBool::new(false),
            persisting: Mutex::default(),
            kept_serving: Mutex::default(),
            found_expired: Notify::new(),
        }
    }

    /// Starts an operator's override, or ends it if `time` is zero.
    pub(crate) fn keep_serving(&self, time: Duration, clock: &dyn Clock) {
        *self.kept_serving.lock() = Some((Moment::now(clock), time));
    }

    /// Returns how long the operator's override still lasts; zero without one.
    pub(crate) fn keep_serving_left(&self, clock: &dyn Clock) -> Duration {
        let kept = self.kept_serving.lock().filter(|_| !self.is_given_up());
        kept.map_or(Duration::ZERO, |(at, time)| time.saturating_sub(Moment::now(clock).since(&at)))
    }

    /// Renews the lease: the state covers everything acknowledged before the request that was sent
    /// at `sent`.
    pub fn extend(&self, sent: Moment) {
        *self.known.write() = Some((sent, true));
    }

    /// Ends the lease and all grace periods until the next start, even if a renewal is in progress.
    pub fn give_up(&self) {
        self.is_given_up.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::SeqCst)
    }

    /// Returns the freshness of the state now, for a lease of the given length.
    pub fn freshness(&self, length: Duration, clock: &dyn Clock) -> Freshness {
        let Some((known, can_hold)) = self.known.read().filter(|_| !self.is_given_up()) else {
            return Freshness::Stale { age: None };
        };
        let age = Moment::now(clock).since(&known);
        if is_off(Guarantee::FreshnessLease) || (can_hold && age < length) {
            return Freshness::Fresh;
        }
        Freshness::Stale { age: Some(age) }
    }

    /// Returns the stamp to persist.
    pub(crate) fn stamp(&self) -> Option<Stamp> {
        let (known, _) = (*self.known.read())?;
        Some(Stamp::of(known, self.boot_id))
    }
}

/// The leader's record of other nodes' freshness leases.
#[derive(Default)]
pub(crate) struct Granted {
    /// When each node last requested a lease.
    last: Mutex<BTreeMap<u64, Instant>>,
}

impl Granted {
    /// Records that a node requests a lease. Must be called before the index is determined.
    pub(crate) fn note(&self, node: u64) {
        self.last.lock().insert(node, Instant::now());
    }

    /// Returns the latest time at which a node's lease can expire, for a leader elected at
    /// `led_since`. A previous leader may have given the node a read index up to that election, but
    /// not later.
    pub(crate) fn expiry(&self, node: u64, length: Duration, led_since: Instant) -> Instant {
        latest_expiry(self.last.lock().get(&node).copied(), length, led_since)
    }
}

/// Computes [`Granted::expiry`] for a node whose last request to this leader arrived at `last`.
pub fn latest_expiry(last: Option<Instant>, length: Duration, led_since: Instant) -> Instant {
    let longest = length + length * DRIFT_PERCENT / 100;
    if is_off(Guarantee::NewLeadersWait) {
        return last.map_or(led_since, |last| last + longest);
    }
    last.unwrap_or(led_since).max(led_since) + longest
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use twinkeep_testkit::clock::ManualClock;

    use super::*;

    const BOOT: [u8; 16] = [7; 16];
    const LENGTH: Duration = Duration::from_secs(5);
    const MS: Duration = Duration::from_millis(1);

    fn stale(age: Duration) -> Freshness {
        Freshness::Stale { age: Some(age) }
    }

    #[test]
    fn lease_runs_from_the_request_and_expires_by_the_faster_clock() {
        let clock = ManualClock::at(1_000, 9_000_000);
        let lease = Lease::new(BOOT, None);
        assert_eq!(lease.freshness(LENGTH, &clock), Freshness::Stale { age: None });
        let sent = Moment::now(&clock);
        clock.advance(3_000 * MS);
        lease.extend(sent);
        clock.advance(1_999 * MS);
        assert_eq!(lease.freshness(LENGTH, &clock), Freshness::Fresh);
        clock.advance(MS);
        assert_eq!(lease.freshness(LENGTH, &clock), stale(LENGTH));

        // A suspension that the monotonic clock missed.
        lease.extend(Moment::now(&clock));
        clock.wall.fetch_add(5_000, Ordering::Relaxed);
        assert_eq!(lease.freshness(LENGTH, &clock), stale(LENGTH));

        // Setting the wall clock back does not extend the lease.
        lease.extend(Moment::now(&clock));
        clock.wall.fetch_sub(3_600_000, Ordering::Relaxed);
        clock.steady.fetch_add(5_000, Ordering::Relaxed);
        assert_eq!(lease.freshness(LENGTH, &clock), stale(LENGTH));
    }

    #[test]
    fn lease_that_was_given_up_is_not_renewed() {
        let clock = ManualClock::at(1_000, 9_000_000);
        let lease = Lease::new(BOOT, None);
        lease.give_up();
        lease.extend(Moment::now(&clock));
        assert_eq!(lease.freshness(LENGTH, &clock), Freshness::Stale { age: None });
    }

    #[test]
    fn override_lasts_for_its_time_by_the_faster_clock() {
        let clock = ManualClock::at(1_000, 9_000_000);
        let lease = Lease::new(BOOT, None);
        assert_eq!(lease.keep_serving_left(&clock), Duration::ZERO);
        lease.keep_serving(LENGTH, &clock);
        clock.advance(1_000 * MS);
        assert_eq!(lease.keep_serving_left(&clock), 4_000 * MS);
        clock.wall.fetch_add(4_000, Ordering::Relaxed);
        assert_eq!(lease.keep_serving_left(&clock), Duration::ZERO);
    }

    #[test]
    fn restarted_node_has_no_lease_but_knows_the_age_of_its_state() {
        let clock = ManualClock::at(1_000, 9_000_000);
        let lease = Lease::new(BOOT, None);
        lease.extend(Moment::now(&clock));
        let stored = lease.stamp().unwrap().encode();
        clock.advance(100 * MS);
        let restarted = Lease::new(BOOT, Some(&stored));
        assert_eq!(restarted.freshness(LENGTH, &clock), stale(100 * MS));
        // After a reboot, the wall clock may have stood still.
        let rebooted = Lease::new([8; 16], Some(&stored));
        assert_eq!(rebooted.freshness(LENGTH, &clock), Freshness::Stale { age: None });
        for unusable in [b"rubbish", Stamp::ERASED] {
            let lease = Lease::new(BOOT, Some(unusable));
            assert_eq!(lease.freshness(LENGTH, &clock), Freshness::Stale { age: None });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_waits_for_leases_that_it_or_its_predecessor_granted() {
        let granted = Granted::default();
        let elected = Instant::now();
        let longest = LENGTH + LENGTH / 100;
        assert_eq!(granted.expiry(2, LENGTH, elected), elected + longest);
        tokio::time::advance(LENGTH).await;
        granted.note(2);
        let asked = Instant::now();
        assert_eq!(granted.expiry(2, LENGTH, elected), asked + longest);
        assert_eq!(granted.expiry(3, LENGTH, elected), elected + longest);
        // Re-elected later: another leader may have granted leases in between.
        let again = asked + LENGTH;
        assert_eq!(granted.expiry(2, LENGTH, again), again + longest);
    }
}
