//! Sync leases: let a zone determine, from its own disk, until when it holds every acknowledged
//! write.
//!
//! While every zone is required, the leader acknowledges no write that a zone lacks. It promises so
//! in its messages: *until this time, no write is acknowledged without your zone*. If the leader's
//! zone and the witness are lost together, the other zone has no majority to ask, but its last
//! lease says up to when no write is missing.
//!
//! - The leader measures a lease from the **sending** of a heartbeat that a majority acknowledged.
//!   No other node can be elected for an election lease from then, which is longer. So the next
//!   leader acknowledges nothing before the sync lease expires.
//! - The holder uses its own clock. Each response carries a reading of that clock, and a grant
//!   names the reading that it counts from. The reading is older than the leader's receipt of it,
//!   so the lease expires on the holder first.
//! - Only voters in responding zones get leases, and a zone is marked unavailable only after its
//!   last lease has expired. A transfer ends the voters' election leases, so the leader first waits
//!   until all its grants have expired, including those to itself.
//!
//! The newest lease is persisted in the log database once a second.

use std::collections::BTreeMap;
use std::time::Duration;

use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::time::Instant;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::id::Revision;
use twinkeep_core::name::ZoneName;
use twinkeep_state::command::Batch;

use crate::timing::{SYNC_LEASE, TRANSFER_WINDOW};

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

/// How long a proposal with an unknown outcome can still be applied, provided that the replicated
/// clock advances. If it does not, [`Grants::refuse`] is called again for as long as the zone is
/// silent.
const PROPOSAL_LIFETIME: Duration = Duration::from_millis(Batch::TTL_MS);

/// The terms on which a leader can grant leases at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Offer {
    /// The term in which it leads.
    pub term: u64,
    /// When the leases expire.
    pub end: Instant,
    /// The revision of the replication mode under which the zones were found complete.
    pub mode_revision: Option<Revision>,
}

/// What a node has granted as leader.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    zones: BTreeMap<ZoneName, ZoneGrants>,
    /// Until when nothing is granted, because a transfer waits for earlier grants to expire.
    paused_until: Option<Instant>,
    /// The last term in which a transfer was allowed. Nothing more is granted in that term.
    ended_term: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ZoneGrants {
    /// The latest expiry of any grant.
    until: Option<Instant>,
    /// The revision of the replication mode under which the zone is being marked unavailable, and
    /// until when that proposal can be applied. The zone gets no lease until then.
    refused: Option<(Option<Revision>, Instant)>,
}

impl Grants {
    /// Records a grant to a node of a zone, and returns whether it is allowed. It is not while the
    /// zone is being marked unavailable, or leadership is being transferred.
    pub fn grant(&mut self, zone: ZoneName, offer: Offer, now: Instant) -> bool {
        if self.ended_term >= Some(offer.term) || self.paused_until > Some(now) {
            return false;
        }
        let zone = self.zones.entry(zone).or_default();
        if zone.refused.is_some_and(|(under, until)| under == offer.mode_revision && until > now) {
            return false;
        }
        zone.until = zone.until.max(Some(offer.end));
        true
    }

    /// Stops granting to a zone for as long as a mode change at revision `under` can mark it
    /// unavailable. Returns `false`, and changes nothing, if the zone still holds a lease. Must
    /// succeed before the mode change is proposed: a lease promises that no write is acknowledged
    /// without the zone.
    pub fn refuse(&mut self, zone: &ZoneName, under: Option<Revision>, now: Instant) -> bool {
        let zone = self.zones.entry(zone.clone()).or_default();
        if zone.until > Some(now) {
            return false;
        }
        zone.refused = Some((under, now + PROPOSAL_LIFETIME));
        true
    }

    /// Stops granting for long enough to prepare a transfer, which may yet be cancelled. Returns
    /// when the last lease expires.
    pub fn pause(&mut self, now: Instant) -> Option<Instant> {
        self.paused_until = Some(now + TRANSFER_WINDOW);
        self.zones.values().filter_map(|zone| zone.until).max()
    }

    /// Stops granting for the rest of a term. Returns `false`, and changes nothing, if a zone still
    /// holds a lease. Must succeed before leadership is transferred.
    pub fn end(&mut self, term: u64, now: Instant) -> bool {
        let have_expired = self.leased(now).is_empty();
        if have_expired {
            (self.ended_term, self.paused_until) = (self.ended_term.max(Some(term)), None);
        }
        have_expired
    }

    /// Returns the zones whose leases are valid.
    #[must_use]
    pub fn leased(&self, now: Instant) -> Vec<ZoneName> {
        let leased = self.zones.iter().filter(|(_, zone)| zone.until > Some(now));
        leased.map(|(name, _)| name.clone()).collect()
    }
}

/// The sync leases of one node: the lease that it holds, and those that it grants as leader.
pub(crate) struct Leases {
    pub(crate) holder: Holder,
    awake: Mutex<Awake>,
    /// Lock this before reading the membership that a grant relies on. The gate reads them in the
    /// opposite order, so it sees either the grant or the same membership.
    pub(crate) grants: Mutex<Grants>,
    /// When this node last received a leadership transfer request.
    asked_to_lead: Mutex<Option<Instant>>,
}

impl Leases {
    pub(crate) fn new(holder: Holder, awake: Awake) -> Self {
        let (grants, asked_to_lead) = Default::default();
        Self { holder, awake: Mutex::new(awake), grants, asked_to_lead }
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

    /// Grants zone b a lease of 10 ms.
    fn grant(grants: &mut Grants, term: u64, mode_revision: Option<Revision>, at: Instant) -> bool {
        grants.grant("b".parse().unwrap(), Offer { term, end: at + 10 * MS, mode_revision }, at)
    }

    #[test]
    fn zone_is_never_both_leased_and_marked_unavailable() {
        let (grants, now) = (&mut Grants::default(), Instant::now());
        let (first, next) = (Some(Revision::FIRST), Revision::FIRST.next());
        let zone: ZoneName = "b".parse().unwrap();
        assert!(grant(grants, 1, first, now));
        assert!(!grants.refuse(&zone, first, now + 9 * MS), "its lease lasts");
        let over = now + 10 * MS;
        assert!(grants.refuse(&zone, first, over));
        assert!(!grant(grants, 1, first, over + MS));
        assert!(grants.refuse(&zone, first, over + 2 * MS), "what was refused is no lease");
        // The zone was marked unavailable and is required again.
        assert!(grant(grants, 1, next, over + 3 * MS));
        // Or the proposal was lost and has expired.
        assert!(grant(grants, 1, first, over + 2 * MS + PROPOSAL_LIFETIME));
    }

    #[test]
    fn transfer_waits_for_the_leases_and_ends_granting_for_the_term() {
        let (grants, now) = (&mut Grants::default(), Instant::now());
        assert!(grant(grants, 1, None, now));
        assert!(!grants.end(1, now + MS));
        assert_eq!(grants.pause(now + MS), Some(now + 10 * MS));
        assert!(!grant(grants, 1, None, now + 2 * MS));
        assert_eq!(grants.leased(now + 9 * MS).len(), 1);
        // The transfer was cancelled.
        let later = now + MS + TRANSFER_WINDOW;
        assert!(grant(grants, 1, None, later));
        assert_eq!(grants.leased(later + 10 * MS), []);
        assert!(grants.end(1, later + 10 * MS));
        assert!(!grant(grants, 1, None, later + 10 * TRANSFER_WINDOW));
        assert!(grant(grants, 2, None, later + 11 * MS));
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
