//! Remembers which certificates of the non-issuing CA generation were used on this node.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::Serial;
use twinkeep_core::name::CallerName;

use crate::limits::{OLD_CERTIFICATE_USE_WINDOW, OLD_CERTIFICATES_MAX};

/// Calls update a time at most this often, so that threads rarely write to shared memory.
const RESOLUTION_MS: u64 = 100;
/// A full table is searched for outdated entries at most this often.
const PRUNE_INTERVAL_MS: u64 = 60_000;

/// The last use of a certificate.
#[derive(Debug, PartialEq, Eq)]
pub struct Use {
    pub serial: Serial,
    pub caller: CallerName,
    pub at_ms: UnixMs,
}

/// Holds at most [`OLD_CERTIFICATES_MAX`] certificates. While that many are in use, further ones
/// are not noted.
#[derive(Default)]
pub struct OldCallers(RwLock<Table>);

#[derive(Default)]
struct Table {
    /// By generation and serial number.
    used: HashMap<(u32, Serial), (CallerName, AtomicU64)>,
    pruned_ms: UnixMs,
}

impl OldCallers {
    /// Notes a call.
    pub fn note(&self, generation: u32, serial: Serial, caller: &CallerName, now_ms: UnixMs) {
        let table = self.0.read();
        if let Some((_, at_ms)) = table.used.get(&(generation, serial)) {
            if at_ms.load(Ordering::Relaxed).abs_diff(now_ms) >= RESOLUTION_MS {
                at_ms.store(now_ms, Ordering::Relaxed);
            }
            return;
        }
        if table.is_full() && table.pruned_ms.abs_diff(now_ms) < PRUNE_INTERVAL_MS {
            return;
        }
        drop(table);
        let mut table = self.0.write();
        if table.is_full() {
            table.pruned_ms = now_ms;
            table.used.retain(|(of, _), (_, at_ms)| {
                *of == generation && is_recent(*at_ms.get_mut(), now_ms)
            });
        }
        if !table.is_full() {
            table.used.insert((generation, serial), (caller.clone(), AtomicU64::new(now_ms)));
        }
    }

    /// Returns the certificates of a generation that were used within
    /// [`OLD_CERTIFICATE_USE_WINDOW`].
    pub fn recent(&self, generation: u32, now_ms: UnixMs) -> Vec<Use> {
        let mut recent = Vec::new();
        for ((of, serial), (caller, at_ms)) in &self.0.read().used {
            let at_ms = at_ms.load(Ordering::Relaxed);
            if *of == generation && is_recent(at_ms, now_ms) {
                recent.push(Use { serial: *serial, caller: caller.clone(), at_ms });
            }
        }
        recent
    }
}

impl Table {
    fn is_full(&self) -> bool {
        self.used.len() >= OLD_CERTIFICATES_MAX
    }
}

fn is_recent(at_ms: UnixMs, now_ms: UnixMs) -> bool {
    u128::from(now_ms.saturating_sub(at_ms)) < OLD_CERTIFICATE_USE_WINDOW.as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_bounded_and_makes_room_once_uses_are_old() {
        let (old, caller) = (OldCallers::default(), CallerName::parse("app").unwrap());
        let serial = |number: usize| Serial((number as u128).to_be_bytes());
        for number in 0..OLD_CERTIFICATES_MAX + 10 {
            old.note(0, serial(number), &caller, 1);
        }
        assert_eq!(old.recent(0, 1).len(), OLD_CERTIFICATES_MAX);
        assert_eq!(old.recent(1, 1), []);

        let (at_ms, serial) = (3_600_001, serial(usize::MAX));
        old.note(0, serial, &caller, at_ms);
        assert_eq!(old.recent(0, at_ms), [Use { serial, caller, at_ms }]);
    }
}
