//! The nonces that this node has accepted, kept until their requests are too old to be accepted
//! again.
//!
//! When the limit is reached, the AccessKey with the most nonces loses its oldest second, and its
//! requests up to that time are refused. A busy caller thus gets less tolerance for clock skew, and
//! no forgotten nonce can be replayed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use parking_lot::Mutex;

use super::error::{Code, Refusal};

/// How far a request's time may be from the node's.
pub(super) const CLOCK_SKEW_MAX_S: u64 = 15 * 60;

pub(super) struct Nonces {
    max: usize,
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_access_key: HashMap<String, Window>,
    count: usize,
    swept_s: u64,
}

/// The hashed nonces of one AccessKey.
#[derive(Default)]
struct Window {
    seen: HashSet<u64>,
    by_second: BTreeMap<u64, Vec<u64>>,
    /// Nonces of earlier requests may have been forgotten.
    complete_from_s: u64,
}

impl Window {
    /// Returns how many nonces were removed.
    fn forget_oldest_second(&mut self) -> usize {
        let Some((second, nonces)) = self.by_second.pop_first() else { return 0 };
        self.complete_from_s = second + 1;
        for nonce in &nonces {
            self.seen.remove(nonce);
        }
        if self.seen.capacity() > 8 * self.seen.len() {
            self.seen.shrink_to_fit();
        }
        nonces.len()
    }
}

impl Nonces {
    pub(super) fn new(max: usize) -> Self {
        Self { max, hasher: RandomState::new(), state: Mutex::default() }
    }

    /// Records the nonce of a request whose signature and time have been checked.
    pub(super) fn insert(
        &self,
        access_key: &str,
        nonce: &str,
        signed_s: u64,
        now_s: u64,
    ) -> Result<(), Refusal> {
        let nonce = self.hasher.hash_one(nonce);
        let State { by_access_key, count, swept_s } = &mut *self.state.lock();
        if std::mem::replace(swept_s, now_s) != now_s {
            for window in by_access_key.values_mut() {
                while window
                    .by_second
                    .keys()
                    .next()
                    .is_some_and(|second| second + CLOCK_SKEW_MAX_S < now_s)
                {
                    *count -= window.forget_oldest_second();
                }
            }
        }
        let window = by_access_key.entry(access_key.to_owned()).or_default();
        if signed_s < window.complete_from_s {
            return Err((
                Code::TIMESTAMP,
                "the request is older than the nonces that the node keeps of this AccessKey; \
                 check the client's clock",
            ));
        }
        if !window.seen.insert(nonce) {
            return Err((
                Code::NONCE,
                "the nonce was already used; sign each attempt with a new one",
            ));
        }
        window.by_second.entry(signed_s).or_default().push(nonce);
        *count += 1;
        if *count > self.max {
            let largest = by_access_key.values_mut().max_by_key(|window| window.seen.len());
            *count -= largest.map_or(0, Window::forget_oldest_second);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nonce_is_kept_while_its_request_is_valid() {
        let nonces = Nonces::new(10);
        nonces.insert("a", "n", 1900, 1000).unwrap();
        nonces.insert("b", "n", 1000, 1000).unwrap();
        assert_eq!(nonces.insert("a", "n", 1001, 1001).unwrap_err().0, Code::NONCE);
        assert_eq!(nonces.insert("a", "n", 1900, 2800).unwrap_err().0, Code::NONCE);
        nonces.insert("a", "m", 2801, 2801).unwrap();
        assert_eq!(nonces.state.lock().count, 1);
        assert!(nonces.insert("a", "n", 1900, 2000).is_err(), "the node's clock went back");
    }

    #[test]
    fn busy_caller_enables_no_replay_and_affects_nobody_else() {
        let nonces = Nonces::new(10);
        nonces.insert("quiet", "n", 200, 1000).unwrap();
        for second in 900..1000 {
            nonces.insert("busy", &second.to_string(), second, 1000).unwrap();
        }
        assert_eq!(nonces.state.lock().count, 10);
        for second in 900..1000 {
            assert!(nonces.insert("busy", &second.to_string(), second, 1000).is_err());
        }
        assert_eq!(nonces.insert("quiet", "n", 200, 1000).unwrap_err().0, Code::NONCE);
        nonces.insert("quiet", "m", 200, 1000).unwrap();
    }
}
