//! Records floods of cheap refusals as counts, so that they cannot push other records out of the
//! log.
//!
//! Unknown senders share one budget. Each known credential has its own in each trail that its owner
//! has access to, so that nobody else's flood hides it.

use std::net::IpAddr;
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use twinkeep_audit::call::{Decision, Resource, Resources};
use twinkeep_audit::{Call, Log, Text};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_proto::v1::ErrorReason as R;

use super::holder::{Evidence, Holder};
use super::trails::Attribution;

/// How often counts are written.
pub const WINDOW: Duration = Duration::from_secs(10);
/// With this many counts in a window, further ones leave out address and operation.
const DETAILED_MAX: usize = 32;
/// With this many, further counts of JWTs leave out caller and credential too. The number of other
/// credentials is limited.
const COUNTS_MAX: usize = 1024;

/// Tells whether refusals for a reason may be counted. A denied permission always has its own
/// record.
pub(super) const fn is_countable(reason: R) -> bool {
    matches!(
        reason,
        R::NoCredential
            | R::InvalidCredential
            | R::CredentialExpired
            | R::Throttled
            | R::RateLimited
            | R::AuditBacklogFull
            | R::Sealed
    )
}

/// A caller, its public key's digest, and the resources that name its credential.
type Sender = (Option<CallerName>, Option<[u8; 32]>, Vec<Resource>);
/// Sender, address, operation and outcome.
type Key = (Sender, Option<IpAddr>, Text<64>, Text<48>);

fn sender(call: &Call, holder: Option<&Holder>) -> Sender {
    holder.map_or_else(Sender::default, |holder| {
        (Some(holder.name.clone()), call.principal.credential, holder.credential.clone())
    })
}

/// The refusals that share a window.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Group {
    /// Unknown senders, and callers in another tenant's trail. They can name any number of
    /// instances, so their counts belong to none.
    Strangers,
    Verified(InstanceId),
    /// Requests that only name a credential, as anybody can who knows its id.
    Unverified(InstanceId),
}

impl Group {
    /// Returns how many refusals of one window get their own record: of one credential, and of all.
    const fn recorded_max(self) -> (u32, u32) {
        match self {
            Self::Strangers => (100, 100),
            Self::Verified(_) => (100, 1000),
            Self::Unverified(_) => (50, 100),
        }
    }
}

#[derive(Default)]
struct Window {
    recorded: u32,
    recorded_by: HashMap<Sender, u32>,
    counts: HashMap<Key, Call>,
}

impl Window {
    /// Takes one record from a sender's budget, if any is left.
    fn take(&mut self, sender: &Sender, group: Group) -> bool {
        let (max, group_max) = group.recorded_max();
        if self.recorded >= group_max || self.recorded_by.get(sender).is_some_and(|own| *own >= max)
        {
            return false;
        }
        *self.recorded_by.entry(sender.clone()).or_default() += 1;
        self.recorded += 1;
        true
    }

    fn count(&mut self, call: &Call, sender: Sender, is_unlimited: bool) {
        let counts = &mut self.counts;
        let address = call.source.map(|source| source.ip());
        let mut key: Key = (sender, address, call.operation.clone(), call.outcome.clone());
        if counts.len() >= DETAILED_MAX && !counts.contains_key(&key) {
            (key.1, key.2) = (None, Text::new(""));
        }
        if counts.len() >= COUNTS_MAX && is_unlimited && !counts.contains_key(&key) {
            key.0 = Sender::default();
        }
        let summary =
            counts.entry(key).or_insert_with_key(|(sender, address, operation, outcome)| {
                let ((name, key_digest, credential), mut call) = (sender, call.clone());
                call.principal.name =
                    name.as_ref().map_or(Text::new(""), |name| Text::shared(name.to_shared()));
                call.principal.credential = *key_digest;
                Call {
                    source: address.map(|address| (address, 0).into()),
                    operation: operation.clone(),
                    client_trace: None,
                    resources: Resources::new(credential.clone()),
                    algorithm: None,
                    context: None,
                    input_bytes: 0,
                    decision: if outcome.as_str() == "OK" {
                        Decision::Allow
                    } else {
                        Decision::Deny
                    },
                    backend: None,
                    latency_us: 0,
                    ..call
                }
            });
        summary.count = Some(summary.count.unwrap_or(0) + 1);
    }
}

/// The current windows.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<HashMap<Group, Window>>);

impl Refusals {
    /// Takes the records of one refusal, one for each trail. Counts and removes those that are over
    /// their budget.
    pub(super) fn count(&self, records: &mut Vec<Call>, attribution: Option<&Attribution>) {
        let is_own =
            |call: &Call| attribution.is_some_and(|known| !known.foreign.contains(&call.instance));
        let has_own = records.iter().any(is_own);
        let holder = attribution.map(|known| &known.holder);
        let mut windows = self.0.lock();
        records.retain_mut(|call| {
            if !is_own(call) {
                if windows
                    .entry(Group::Strangers)
                    .or_default()
                    .take(&Sender::default(), Group::Strangers)
                {
                    return true;
                }
                if has_own {
                    return false;
                }
                call.instance = InstanceId::CLUSTER;
            }
            let group = match holder.map(|holder| holder.evidence) {
                None => Group::Strangers,
                Some(Evidence::Unverified) => Group::Unverified(call.instance),
                Some(_) => Group::Verified(call.instance),
            };
            let window = windows.entry(group).or_default();
            let sender = sender(call, holder);
            let is_recorded = window.take(&sender, group);
            if !is_recorded {
                window.count(call, sender, holder.is_some_and(|holder| holder.is_unlimited));
            }
            is_recorded
        });
    }

    /// Writes the counts, and starts new windows.
    pub(crate) fn flush(&self, log: &Log, now_ms: u64) {
        let windows = std::mem::take(&mut *self.0.lock());
        for (group, window) in windows {
            for (key, summary) in window.counts {
                let summary = Call { time_unix_ns: now_ms.saturating_mul(1_000_000), ..summary };
                if log.append(summary.clone()).is_err() {
                    let mut windows = self.0.lock();
                    let kept = &mut windows.entry(group).or_default().counts;
                    kept.entry(key)
                        .and_modify(|newer| {
                            newer.count = newer.count.zip(summary.count).map(|(a, b)| a + b)
                        })
                        .or_insert(summary);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::RequestId;

    use super::*;
    use crate::steps::Actor;

    #[test]
    fn flood_of_jwts_is_bounded_and_hides_no_stored_credential() {
        let (refusals, instance) = (Refusals::default(), InstanceId::from_bytes([1; 16]));
        let refuse = |name: &str, is_unlimited| {
            let holder = Holder {
                name: name.parse().unwrap(),
                credential: Vec::new(),
                evidence: Evidence::Invalid,
                is_unlimited,
            };
            let actor = Actor::cluster(RequestId::from_bytes([0; 16]));
            let mut records = vec![actor.record_at(0, instance, "Encrypt", "UNAUTHENTICATED")];
            refusals.count(&mut records, Some(&Attribution { holder, foreign: Vec::new() }));
            records.len()
        };
        let recorded: usize = (0..5000).map(|pod| refuse(&format!("pod-{pod}"), true)).sum();
        assert_eq!(recorded + refuse("bob", false), 1000);
        let windows = refusals.0.lock();
        let Window { counts, recorded_by, .. } = &windows[&Group::Verified(instance)];
        assert_eq!((recorded_by.len(), counts.len()), (1000, COUNTS_MAX + 2));
        assert_eq!(counts.values().filter_map(|call| call.count).sum::<u64>(), 4001);
        assert!(counts.values().any(|call| call.principal.name.as_str() == "bob"));
    }
}
