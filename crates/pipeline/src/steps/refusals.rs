//! Records floods of cheap refusals as counts, so that a caller without a certificate cannot push
//! other records out of the log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_audit::call::{Decision, Principal, PrincipalKind, Resources};
use twinkeep_audit::{Call, Log, Text};
use twinkeep_core::id::InstanceId;
use twinkeep_proto::v1::ErrorReason as R;

/// How often counts are written.
pub const WINDOW: Duration = Duration::from_secs(10);
/// Refusals in one window that get a record of their own, for unknown and for known callers each.
const RECORDED_MAX: u32 = 100;
/// With this many counts in a window, further ones leave out address and operation.
const DETAILED_MAX: usize = 32;
/// With this many, they leave out instance and caller too.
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

/// Instance, caller, address, operation and outcome.
type Key = (InstanceId, String, Option<IpAddr>, String, String);

#[derive(Default)]
struct Window {
    recorded: u32,
    counts: HashMap<Key, Call>,
}

/// The current window of unknown callers, and that of known ones.
#[derive(Default)]
pub(crate) struct Refusals([Mutex<Window>; 2]);

impl Refusals {
    /// Counts a refusal if the window has had its share of records. `false` if it needs its own
    /// record.
    pub(super) fn count(&self, call: &Call) -> bool {
        let is_known = call.principal.kind != PrincipalKind::Nobody;
        let mut window = self.0[usize::from(is_known)].lock();
        if window.recorded < RECORDED_MAX {
            window.recorded += 1;
            return false;
        }
        let counts = &mut window.counts;
        let mut key: Key = (
            // An unknown caller can name any number of instances.
            if is_known { call.instance } else { InstanceId::CLUSTER },
            call.principal.name.to_string(),
            call.source.map(|source| source.ip()),
            call.operation.to_string(),
            call.outcome.to_string(),
        );
        if counts.len() >= DETAILED_MAX && !counts.contains_key(&key) {
            (key.2, key.3) = (None, String::new());
        }
        if counts.len() >= COUNTS_MAX && !counts.contains_key(&key) {
            (key.0, key.1) = (InstanceId::CLUSTER, String::new());
        }
        let summary =
            counts.entry(key).or_insert_with_key(|(instance, caller, address, operation, _)| {
                Call {
                    instance: *instance,
                    principal: Principal {
                        kind: call.principal.kind,
                        name: Text::new(caller.clone()),
                        credential: None,
                    },
                    source: address.map(|address| (address, 0).into()),
                    operation: Text::new(operation.clone()),
                    client_trace: None,
                    resources: Resources::default(),
                    algorithm: None,
                    context: None,
                    input_bytes: 0,
                    decision: Decision::Deny,
                    backend: None,
                    latency_us: 0,
                    ..call.clone()
                }
            });
        summary.count = Some(summary.count.unwrap_or(0) + 1);
        true
    }

    /// Writes the counts, and starts a new window.
    pub(crate) fn flush(&self, log: &Log, now_ms: u64) {
        for window in &self.0 {
            let counts = std::mem::take(&mut *window.lock()).counts;
            for (key, summary) in counts {
                let summary = Call { time_unix_ns: now_ms.saturating_mul(1_000_000), ..summary };
                if log.append(summary.clone()).is_err() {
                    let kept = &mut window.lock().counts;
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
