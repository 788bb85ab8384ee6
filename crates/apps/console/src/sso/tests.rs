use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn key() -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, b"key")
}

#[test]
fn attempt_expires_and_cannot_be_extended() {
    let (attempt, cookie) = attempt::start(&key(), 1);
    let resume = |cookie: &str, now_ms| attempt::resume(&key(), cookie, &attempt.state, now_ms);
    assert_eq!(resume(&cookie, 600_000).unwrap().verifier, attempt.verifier);
    assert!(resume(&cookie, 600_001).is_none());
    assert!(resume(&format!("9{cookie}"), 600_001).is_none());
    assert!(attempt.verifier != attempt.state && attempt.verifier != attempt.nonce);
}

#[test]
fn error_description_is_one_bounded_line() {
    let shown =
        refusal("access_denied", &format!("AADSTS50105:\r\nno role{}", "x".repeat(9000))).message;
    assert!(shown.contains("AADSTS50105: no role") && shown.len() < 700, "{shown}");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn other_cookies_are_refused(text in "[0-9]{0,22}[.]?.*") {
        let (attempt, _) = attempt::start(&key(), 1);
        prop_assert!(attempt::resume(&key(), &text, &attempt.state, 1).is_none());
    }
}
