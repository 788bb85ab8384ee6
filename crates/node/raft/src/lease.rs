//! Sync leases: let a zone determine, from its own disk, until when it holds every acknowledged
//! write.
//!
//! A zone that holds every acknowledged write gets a promise in the leader's
//! messages: *until this time, no write is acknowledged without your zone*. If the leader's
//! zone and the witness are lost together, the other zone has no majority to ask, but its last
//! lease says up to when no write is missing.
//!
//! - The leader measures a lease from the **sending** of a heartbeat that a majority acknowledged.
//!   No other node can be elected for an election lease from then, which is longer. So the next
//!   leader acknowledges nothing before the sync lease expires.
//! - The holder uses its own clock. Each response carries a reading of that clock, and a grant
//!   names the reading that it counts from. The reading is older than the leader's receipt of it,
//!   so the lease expires on the holder first.
//! - A lease ends no later than the leader's wait for the entries that the zone lacks, so it delays
//!   no write further. One step both extends the leases and releases entries
//!   ([`Grants::evaluate`]).
//! - A transfer ends the voters' election leases, so the leader first waits until all its grants
//!   have expired, including those to itself.
//!
//! The newest lease is persisted in the log database once a second.

use std::collections::BTreeMap;
use std::time::Duration;

use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::time::Instant;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::name::ZoneName;

use crate::replication::Applied;
use crate::timing::{SYNC_LEASE, TRANSFER_WINDOW};
use crate::zones::{DurabilityStatus, View, complete_zones, evaluate_durability};

/// Percentage of a grant that the holder may use: its clock may run slower than the leader's.
const HOLDER_PERCENT: u32 = 99;

/// A peer's last response, as the leader received it.
#[derive(Clone, Copy, Debug)]
pub struct LastResponse {
    /// The peer's own clock when it responded.
    pub clock: Duration,
    /// When the response arrived.
    pub at: Instant,
}

/// A lease as the leader sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The reading of the holder's clock from which the lease runs.
    pub from: Duration,
    /// How long the lease lasts from that reading.
    pub remaining: Duration,
}

impl Grant {
    /// Grants a peer the rest of a lease that expires at `end`. Returns `None` if the lease has
    /// expired or the peer's last response is too old.
    pub fn until(end: Instant, response: &LastResponse, now: Instant) -> Option<Self> {
        if is_off(Guarantee::SyncLease) {
            return Some(Self { from: response.clock, remaining: 2 * SYNC_LEASE });
        }
        if end <= now || now.saturating_duration_since(response.at) > SYNC_LEASE {
            return None;
        }
        let remaining = (end - response.at) * HOLDER_PERCENT / 100;
        Some(Self { from: response.clock, remaining })
    }
}

/// A zone's sync lease, as it is persisted. CBOR `[format, boot id, until, until unix ms]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Lease {
    /// 1; other formats are refused.
    #[n(0)]
    format: u8,
    /// The kernel's boot id of the boot that `until_ms` refers to.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub boot_id: [u8; 16],
    /// The expiry by the machine's monotonic clock, in milliseconds since boot.
    #[n(2)]
    pub until_ms: u64,
    /// The expiry by the machine's wall clock, in milliseconds since the Unix epoch. That clock may
    /// have been set since.
    #[n(3)]
    pub until_unix_ms: UnixMs,
}

impl Lease {
    const FORMAT: u8 = 1;

    /// Returns the bytes that are stored.
    pub(crate) fn encode(&self) -> Vec<u8> {
        minicbor::to_vec(self).expect("a Vec takes every byte that is written to it")
    }

    /// Reads stored bytes; `None` for those of another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        minicbor::decode::<Self>(bytes).ok().filter(|lease| lease.format == Self::FORMAT)
    }
}

/// The lease that this node holds for its zone.
pub(crate) struct Holder {
    boot_id: [u8; 16],
    held: Mutex<Option<Lease>>,
}

impl Holder {
    /// Starts with the lease that an earlier start of the node persisted.
    pub(crate) fn new(boot_id: [u8; 16], stored: Option<&[u8]>) -> Self {
        Self { boot_id, held: Mutex::new(stored.and_then(Lease::decode)) }
    }

    /// Accepts a grant, unless it counts from a reading in this clock's future or is too long.
    /// `elapsed` and `unix_ms` are the node's clocks now. A lease is never shortened, because every
    /// promise remains valid.
    pub(crate) fn take(&self, grant: Grant, elapsed: Duration, unix_ms: UnixMs) {
        if grant.from > elapsed || grant.remaining > 2 * SYNC_LEASE {
            return;
        }
        let until_ms = millis(grant.from + grant.remaining);
        let ahead = i128::from(until_ms) - i128::from(millis(elapsed));
        let until_unix_ms = u64::try_from(i128::from(unix_ms) + ahead).unwrap_or(0);
        let lease = Lease { format: Lease::FORMAT, boot_id: self.boot_id, until_ms, until_unix_ms };
        let mut held = self.held.lock();
        let is_longer = |held: &Lease| held.boot_id != self.boot_id || held.until_ms < until_ms;
        if held.as_ref().is_none_or(is_longer) {
            *held = Some(lease);
        }
    }

    pub(crate) fn held(&self) -> Option<Lease> {
        *self.held.lock()
    }
}

/// Detects suspension of the machine. [`Instant`] stops during suspension and the node's own clock
/// does not, so to a leader that resumes, old responses would look recent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awake {
    clock: Duration,
    at: Instant,
    since: Instant,
}

impl Awake {
    /// How far the clocks may diverge between two observations without a suspension.
    const DRIFT_MAX: Duration = Duration::from_millis(5);

    /// Starts from simultaneous readings of both clocks.
    pub(crate) fn new(clock: Duration, at: Instant) -> Self {
        Self { clock, at, since: at }
    }

    /// Compares the clocks with the last observation. Returns since when the machine has certainly
    /// been awake.
    pub(crate) fn observe(&mut self, clock: Duration, at: Instant) -> Instant {
        let passed = clock.saturating_sub(self.clock);
        if passed > at.saturating_duration_since(self.at) + Self::DRIFT_MAX {
            self.since = at;
        }
        (self.clock, self.at) = (clock, at);
        self.since
    }
}

/// What a leader has granted in its term.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// The latest expiry of each zone's lease.
    until: BTreeMap<ZoneName, Instant>,
    /// An index that covers every acknowledged write; `None` while that is unknown.
    acknowledged: Option<u64>,
    /// When the newest heartbeat that a majority acknowledged was sent.
    confirmed_at: Option<Instant>,
    /// Until when nothing is granted, because a transfer waits for earlier grants to expire.
    paused_until: Option<Instant>,
    /// Whether a transfer was allowed.
    is_ended: bool,
}

impl Grants {
    /// Returns what may be acknowledged, and extends the leases of the zones that hold all of that.
    /// `confirmed_at` is `None` if this leader may not promise anything.
    pub fn evaluate(
        &mut self,
        view: View,
        applied: &Applied,
        confirmed_at: Option<Instant>,
        now: Instant,
    ) -> DurabilityStatus {
        let view = View { leased: self.leased(now), ..view };
        let status = evaluate_durability(&view, applied);
        self.acknowledged = self
            .acknowledged
            .or(view.applied_in_term)
            .map(|index| status.released.map_or(index, |released| index.max(released)));
        if let Some((acknowledged, at)) = self.acknowledged.zip(confirmed_at) {
            self.confirmed_at = confirmed_at;
            for (zone, wait_left) in complete_zones(&view, &applied.mode, acknowledged) {
                self.extend(zone, (at + SYNC_LEASE).min(now + wait_left), now);
            }
        }
        status
    }

    /// Extends a zone's lease, unless leadership is being transferred.
    pub fn extend(&mut self, zone: &ZoneName, end: Instant, now: Instant) {
        if !self.is_ended && self.paused_until <= Some(now) && self.expiry(zone) < Some(end) {
            self.until.insert(zone.clone(), end);
        }
    }

    /// Returns when a zone's lease ends.
    #[must_use]
    pub fn expiry(&self, zone: &ZoneName) -> Option<Instant> {
        self.until.get(zone).copied()
    }

    /// Returns whether a majority has confirmed this leader since a moment.
    pub(crate) fn is_confirmed_since(&self, since: Instant) -> bool {
        self.confirmed_at >= Some(since)
    }

    /// Stops granting for long enough to prepare a transfer, which may yet be cancelled. Returns
    /// when the last lease expires.
    pub fn pause(&mut self, now: Instant) -> Option<Instant> {
        self.paused_until = Some(now + TRANSFER_WINDOW);
        self.until.values().copied().max()
    }

    /// Stops granting for the rest of the term. Returns `false`, and changes nothing, if a zone
    /// still holds a lease. Must succeed before leadership is transferred.
    pub fn end(&mut self, now: Instant) -> bool {
        self.is_ended |= self.leased(now).is_empty();
        self.is_ended
    }

    fn leased(&self, now: Instant) -> Vec<ZoneName> {
        self.until.iter().filter(|(_, until)| **until > now).map(|(zone, _)| zone.clone()).collect()
    }
}

/// What a node needs for sync leases in every term.
pub(crate) struct Leases {
    pub(crate) holder: Holder,
    awake: Mutex<Awake>,
    /// When this node last received a leadership transfer request.
    asked_to_lead: Mutex<Option<Instant>>,
}

impl Leases {
    pub(crate) fn new(holder: Holder, awake: Awake) -> Self {
        Self { holder, awake: Mutex::new(awake), asked_to_lead: Mutex::default() }
    }

    /// Returns since when this machine has certainly been awake. Responses to messages sent before
    /// then say nothing about the present.
    pub(crate) fn awake_since(&self, clock: &dyn Clock) -> Instant {
        let mut awake = self.awake.lock();
        awake.observe(clock.elapsed(), Instant::now())
    }

    pub(crate) fn note_asked_to_lead(&self) {
        *self.asked_to_lead.lock() = Some(Instant::now());
    }

    pub(crate) fn was_asked_to_lead(&self) -> bool {
        self.asked_to_lead.lock().is_some_and(|at| at.elapsed() < TRANSFER_WINDOW)
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::zones::testing::view;

    const BOOT: [u8; 16] = [7; 16];
    const MS: Duration = Duration::from_millis(1);

    fn holder() -> Holder {
        Holder::new(BOOT, None)
    }

    #[test]
    fn lease_is_granted_only_to_responding_peers_before_it_expires() {
        let now = Instant::now() + Duration::from_secs(10);
        let response = |ago| LastResponse { clock: Duration::from_secs(5), at: now - ago };
        assert!(Grant::until(now + 100 * MS, &response(SYNC_LEASE), now).is_some());
        assert!(Grant::until(now + 100 * MS, &response(SYNC_LEASE + MS), now).is_none());
        assert!(Grant::until(now, &response(MS), now).is_none());
    }

    /// Evaluates a leader that has applied entry 100, with zone b's last entry and remaining wait.
    /// Returns the last released entry.
    fn evaluate(grants: &mut Grants, held: u64, wait_left: Duration, now: Instant) -> Option<u64> {
        let mut view = View { applied_in_term: Some(10), ..view([100, held, held, 100]) };
        view.others[1..3].iter_mut().for_each(|voter| voter.wait_left = wait_left);
        let initial = crate::Replication::default().applied().borrow().clone();
        grants.evaluate(view, &Applied { has_watermark: true, ..initial }, Some(now), now).released
    }

    #[test]
    fn lease_ends_with_the_wait_and_returns_once_the_zone_has_every_write() {
        let (grants, now, b) = (&mut Grants::default(), Instant::now(), "b".parse().unwrap());
        evaluate(grants, 9, SYNC_LEASE, now);
        assert_eq!(grants.expiry(&b), None, "it may lack an earlier leader's writes");
        assert_eq!(evaluate(grants, 50, 100 * MS, now), Some(50));
        assert_eq!(evaluate(grants, 50, Duration::ZERO, now + 99 * MS), Some(50));
        assert_eq!(evaluate(grants, 50, Duration::ZERO, now + 100 * MS), Some(100));
        evaluate(grants, 99, SYNC_LEASE, now + 200 * MS);
        assert_eq!(grants.expiry(&b), Some(now + 100 * MS));
        evaluate(grants, 100, 2 * SYNC_LEASE, now + 300 * MS);
        assert_eq!(grants.expiry(&b), Some(now + 300 * MS + SYNC_LEASE));
    }

    #[test]
    fn transfer_waits_for_the_leases_and_ends_granting_for_the_term() {
        let (grants, now, b) = (&mut Grants::default(), Instant::now(), "b".parse().unwrap());
        let grant = |grants: &mut Grants, at| {
            grants.extend(&b, at + 10 * MS, at);
            grants.expiry(&b) == Some(at + 10 * MS)
        };
        assert!(grant(grants, now));
        assert!(!grants.end(now + MS));
        assert_eq!(grants.pause(now + MS), Some(now + 10 * MS));
        assert!(!grant(grants, now + 2 * MS));
        // The transfer was cancelled.
        let later = now + MS + TRANSFER_WINDOW;
        assert!(grant(grants, later));
        assert!(grants.end(later + 10 * MS));
        assert!(!grant(grants, later + 10 * TRANSFER_WINDOW));
    }

    #[test]
    fn suspension_is_detected_at_the_next_observation() {
        let (clock, at) = (Duration::from_secs(100), Instant::now());
        let mut awake = Awake::new(clock, at);
        assert_eq!(awake.observe(clock + 25 * MS, at + 25 * MS), at);
        // Paused, not suspended: both clocks advanced.
        assert_eq!(awake.observe(clock + 9_000 * MS, at + 9_000 * MS), at);
        let woken = at + 9_025 * MS;
        assert_eq!(awake.observe(clock + 19_025 * MS, woken), woken);
        assert_eq!(awake.observe(clock + 19_050 * MS, at + 9_050 * MS), woken);
    }

    #[test]
    fn grant_from_a_future_reading_or_of_excessive_length_is_ignored() {
        let holder = holder();
        let elapsed = Duration::from_secs(5);
        holder.take(Grant { from: elapsed + MS, remaining: MS }, elapsed, 1_000);
        holder.take(Grant { from: elapsed, remaining: 3 * SYNC_LEASE }, elapsed, 1_000);
        assert_eq!(holder.held(), None);
        holder.take(Grant { from: elapsed, remaining: SYNC_LEASE }, elapsed, 1_000);
        let held = holder.held().unwrap();
        assert_eq!((held.until_ms, held.until_unix_ms), (5_250, 1_250));
    }

    #[test]
    fn lease_is_never_shortened_but_is_replaced_after_a_reboot() {
        let holder = holder();
        let elapsed = Duration::from_secs(5);
        holder.take(Grant { from: elapsed, remaining: SYNC_LEASE }, elapsed, 1_000);
        holder.take(Grant { from: elapsed, remaining: MS }, elapsed, 1_000);
        let held = holder.held().unwrap();
        assert_eq!(held.until_ms, 5_250);
        let restarted = Holder::new([8; 16], Some(&held.encode()));
        assert_eq!(restarted.held(), Some(held), "what was known stays known");
        restarted.take(Grant { from: MS, remaining: MS }, 2 * MS, 2_000);
        assert_eq!(restarted.held().unwrap().until_ms, 2);
    }

    #[test]
    fn written_lease_reads_back_and_another_format_does_not() {
        let lease = Lease { format: 1, boot_id: BOOT, until_ms: 5_250, until_unix_ms: 1_250 };
        assert_eq!(Lease::decode(&lease.encode()), Some(lease));
        assert_eq!(Lease::decode(&Lease { format: 2, ..lease }.encode()), None);
        assert_eq!(Lease::decode(b"rubbish"), None);
    }

    proptest! {
        /// For any message delays and a clock drift within 1%, the lease expires on the holder
        /// before it does on the leader.
        #[test]
        fn holder_counts_no_longer_than_the_leader(
            sent_ms in 0_u64..1_000,
            there_ms in 0_u64..200,
            back_ms in 0_u64..200,
            grant_ms in 0_u64..200,
            quorum_ms in 0_u64..250,
            drift in -10_i32..=10,
            offset_ms in 0_u64..1_000_000,
        ) {
            // All times are the leader's, from one origin. The holder's clock is a linear function
            // of them.
            let begin = Instant::now();
            let reads = |at_ms: u64| {
                let rate = f64::from(1000 + drift) / 1000.0;
                Duration::from_millis(offset_ms) + Duration::from_millis(at_ms).mul_f64(rate)
            };
            let responded_ms = sent_ms + there_ms;
            let received_ms = responded_ms + back_ms;
            let at = begin + received_ms as u32 * MS;
            let response = LastResponse { clock: reads(responded_ms), at };
            let now_ms = received_ms + grant_ms;
            let end_ms = now_ms + SYNC_LEASE.as_millis() as u64 - quorum_ms;
            let end = begin + end_ms as u32 * MS;
            if let Some(grant) = Grant::until(end, &response, begin + now_ms as u32 * MS) {
                prop_assert!(grant.from + grant.remaining <= reads(end_ms) + MS);
            }
        }
    }
}
