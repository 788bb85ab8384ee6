//! No salt or IV is generated twice, by any node across all its restarts (NIST SP 800-38D, 8). A
//! chance collision takes 2^48 ciphertexts.

use std::collections::HashSet;

use super::Verdict;
use crate::history::{History, Outcome};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("unique", "no salt or IV is repeated", "ciphertexts");
    let mut drawn = HashSet::new();
    for call in &history.calls {
        if let Outcome::Ciphertext { salt, iv } = &call.outcome {
            verdict.case(drawn.insert(salt) && drawn.insert(iv), call.returned, || {
                format!("salt {salt} or IV {iv} was used before")
            });
        }
    }
    verdict.needs_cases(history)
}
