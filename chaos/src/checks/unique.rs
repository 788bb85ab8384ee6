//! No salt and no IV is drawn twice, by any node in any of its lives (NIST SP 800-38D, 8). By chance that takes 2^48 ciphertexts.

use std::collections::HashSet;

use super::Verdict;
use crate::history::{History, Outcome};

pub(super) fn look(history: &History) -> Verdict {
    let mut verdict = Verdict::new("unique", "no salt and no IV comes twice", "ciphertexts");
    let mut drawn = HashSet::new();
    for call in &history.calls {
        if let Outcome::Ciphertext { salt, iv } = &call.outcome {
            verdict.case(drawn.insert(salt) && drawn.insert(iv), call.returned, || {
                format!("salt {salt} or IV {iv} came before")
            });
        }
    }
    verdict.needs_cases(history)
}
