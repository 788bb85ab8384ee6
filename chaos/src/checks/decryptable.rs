//! Every ciphertext that any node returned decrypts to its plaintext at the end of the run, so no
//! key was lost or damaged (docs/internals/protocol.md, "Durability guarantees").

use super::Verdict;
use crate::history::{CallKind, History, Outcome};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("decryptable", "every returned ciphertext decrypts at the end", "ciphertexts");
    for call in &history.calls {
        match &call.outcome {
            Outcome::Ciphertext { .. } => verdict.cases += 1,
            Outcome::Plaintext { is_right: false } => {
                verdict.add_violation(call.returned, "a caller got the wrong plaintext".to_owned())
            }
            Outcome::Wrong(why) if call.ask == CallKind::Decrypt => {
                verdict.add_violation(call.returned, format!("a ciphertext did not decrypt: {why}"))
            }
            _ => {}
        }
    }
    let (right, wrong) =
        history.opened.as_ref().map_or((0, &[][..]), |opened| (opened.right, &opened.wrong));
    if history.is_aborted() {
        verdict.cases = 0;
    } else if right != verdict.cases {
        verdict.add_violation(
            history.length(),
            format!("{right} of {} decrypted: {wrong:?}", verdict.cases),
        );
    }
    verdict
}
