//! The list of what expires soon, and the reports that agents add to it. Each instance has its own
//! share of both, so that no tenant can displace another's entries.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_core::clock::{DAY_MS, UnixMs};
use twinkeep_core::id::InstanceId;
use twinkeep_proto::v1;

/// Most entries of the list.
const LISTED_MAX: usize = 200;
/// Most entries of one kind in one instance.
const SHARE_MAX: usize = 50;
/// Most entries of one kind that have the same owner.
const PER_OWNER_MAX: usize = 5;
/// Agents report every minute.
const REPORT_KEPT: Duration = Duration::from_mins(3);
/// Most reported credentials that are kept for an instance. Those that expire last give way.
const REPORTED_MAX: usize = 256;
/// The same for one caller in an instance.
const REPORTED_PER_CALLER_MAX: usize = 16;

/// Returns from when a credential is listed; `None` if it is short-lived by design. Except for
/// short lifetimes, that is well after half its lifetime, when clients renew.
#[must_use]
pub fn listed_from_ms(created_ms: UnixMs, expires_ms: UnixMs) -> Option<UnixMs> {
    let lifetime_ms = expires_ms.saturating_sub(created_ms);
    let notice_ms = (lifetime_ms / 3).clamp(8 * DAY_MS, 14 * DAY_MS);
    (lifetime_ms > 7 * DAY_MS).then(|| expires_ms.saturating_sub(notice_ms))
}

/// What needs attention before callers are locked out.
#[derive(Clone, Debug, Default)]
pub struct Expiring {
    /// By instance and kind, earliest first.
    shares: BTreeMap<(String, String), Vec<v1::ExpiringCredential>>,
    /// The number of entries of each kind, including those that were left out.
    pub counts: BTreeMap<String, u64>,
    /// The limits on token records that are nearly reached, fullest first.
    pub token_records: Vec<v1::TokenRecordUsage>,
}

impl Expiring {
    /// Counts an entry, and keeps it if it is among the earliest of its share.
    pub fn add(&mut self, new: v1::ExpiringCredential) {
        *self.counts.entry(new.kind.clone()).or_default() += 1;
        let share = self.shares.entry((new.instance_id.clone(), new.kind.clone())).or_default();
        let at = share.partition_point(|one| one.expires_unix_ms <= new.expires_unix_ms);
        let (owner, mut owned) = (new.owner.clone(), 0);
        share.insert(at, new);
        share.retain(|one| {
            owned += usize::from(one.owner == owner);
            one.owner != owner || owned <= PER_OWNER_MAX
        });
        share.truncate(SHARE_MAX);
    }

    /// Returns the entries, earliest first, and the number of those that are left out.
    #[must_use]
    pub fn listed(&self) -> (Vec<v1::ExpiringCredential>, u64) {
        let mut ranked: Vec<_> =
            self.shares.values().flat_map(|share| share.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, one)| (*rank, one.expires_unix_ms));
        let mut listed: Vec<_> =
            ranked.into_iter().take(LISTED_MAX).map(|(_, one)| one.clone()).collect();
        listed.sort_by_key(|one| one.expires_unix_ms);
        let omitted = self.counts.values().sum::<u64>() - listed.len() as u64;
        (listed, omitted)
    }
}

struct Reported {
    entry: v1::ExpiringCredential,
    from_ms: UnixMs,
    /// By the monotonic clock.
    received: Duration,
}

/// The credentials that agents have reported, including those that are not due yet.
#[derive(Default)]
pub struct AgentReports(Mutex<BTreeMap<InstanceId, Vec<Reported>>>);

impl AgentReports {
    /// Replaces what a caller's agent has reported. Each entry comes with its [`listed_from_ms`].
    pub fn replace(
        &self,
        (instance, caller, agent): (InstanceId, &str, &str),
        entries: Vec<(v1::ExpiringCredential, UnixMs)>,
        received: Duration,
    ) {
        let mut all = self.0.lock();
        let kept = all.entry(instance).or_default();
        kept.retain(|one| {
            is_recent(one, received) && (one.entry.owner != caller || one.entry.agent != agent)
        });
        kept.extend(entries.into_iter().map(|(entry, from_ms)| Reported {
            entry,
            from_ms,
            received,
        }));
        kept.sort_by_key(|one| one.entry.expires_unix_ms);
        let mut owned = 0;
        kept.retain(|one| {
            owned += usize::from(one.entry.owner == caller);
            one.entry.owner != caller || owned <= REPORTED_PER_CALLER_MAX
        });
        kept.truncate(REPORTED_MAX);
    }

    /// Adds the entries that are due to a list, and drops old reports.
    pub fn add_due(&self, list: &mut Expiring, now_ms: UnixMs, elapsed: Duration) {
        self.0.lock().retain(|_, kept| {
            kept.retain(|one| is_recent(one, elapsed));
            let due = kept.iter().filter(|one| one.from_ms <= now_ms);
            due.for_each(|one| list.add(one.entry.clone()));
            !kept.is_empty()
        });
    }
}

fn is_recent(report: &Reported, elapsed: Duration) -> bool {
    elapsed.saturating_sub(report.received) < REPORT_KEPT
}
