//! Times in error messages.

use twinkeep_core::outcome::Refusal;
use twinkeep_pki::authority::AuthorityError;
use twinkeep_pki::credential::CredentialError;

#[test]
fn errors_show_dates_instead_of_unix_times() {
    let (seconds, ms) = (2_114_053_900, 2_114_053_900_000);
    let certificate = CredentialError::Validity {
        not_before_unix: seconds,
        not_after_unix: seconds,
        now_unix: seconds,
    };
    for message in [
        AuthorityError::Expired { authority: "node", root_unix: seconds }.to_string(),
        Refusal::Expired { not_after_ms: ms, now_ms: ms }.to_string(),
        AuthorityError::Validity { asked_unix: seconds, root_unix: seconds }.to_string(),
        certificate.to_string(),
    ] {
        assert!(message.contains("2036-12-28T05:11:40Z"), "{message}");
        assert!(!message.contains("2114053900"), "{message}");
    }
}
