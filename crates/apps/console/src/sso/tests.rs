use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;

const ISSUER: &str = "https://sso.invalid";

fn registration(secret: Option<&str>) -> Registration {
    Registration {
        issuer: ISSUER.to_owned(),
        client_id: "kms".to_owned(),
        client_secret: secret.map(|secret| secret.to_owned().into()),
        scopes: Vec::new(),
    }
}

fn key() -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, b"key")
}

#[test]
fn attempt_expires_and_cannot_be_extended() {
    let (attempt, cookie) = Attempt::start(&key(), 1);
    let resume = |cookie: &str, now_ms| Attempt::resume(&key(), cookie, &attempt.state, now_ms);
    assert_eq!(resume(&cookie, 600_000).unwrap().verifier, attempt.verifier);
    assert!(resume(&cookie, 600_001).is_none());
    assert!(resume(&format!("9{cookie}"), 600_001).is_none());
    assert!(attempt.verifier != attempt.state && attempt.verifier != attempt.nonce);
}

#[test]
fn token_must_be_for_this_client_and_attempt() {
    for (change, wrong) in [
        (json!({}), None),
        (json!({"aud": ["kms"]}), None),
        (json!({"aud": ["api", "kms"], "azp": "kms"}), None),
        (json!({"aud": ["api", "kms"]}), Some("azp")),
        (json!({"azp": "api"}), Some("azp")),
        (json!({"aud": "api", "azp": "kms"}), Some("aud")),
        (json!({"aud": []}), Some("aud")),
        (json!({"iss": "https://sso.invalid/"}), Some("iss")),
        (json!({"nonce": null}), Some("nonce")),
    ] {
        let mut claims = json!({"iss": ISSUER, "aud": "kms", "nonce": "n"});
        claims.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let token = format!("e30.{}.AA", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()));
        let error = registration(None).check(&token, "n").err().map(|problem| problem.message);
        assert_eq!(error, wrong.map(|claim| t!("sign-in-wrong-claim", claim = claim)), "{change}");
    }
}

#[test]
fn client_secret_is_sent_as_the_provider_asks_and_only_over_tls() {
    let request = |secret, method: Option<&str>, endpoint: &str| {
        let discovery = Discovery {
            issuer: ISSUER.to_owned(),
            authorization_endpoint: ISSUER.to_owned(),
            token_endpoint: endpoint.to_owned(),
            token_endpoint_auth_methods_supported: method.map(|method| vec![method.to_owned()]),
        };
        registration(secret).token_request(&discovery, &[])
    };
    let basic = request(Some("a:+"), None, ISSUER).unwrap();
    let expected = format!("Basic {}", BASE64_STANDARD.encode("kms:a%3A%2B"));
    assert!(basic.headers()[header::AUTHORIZATION] == expected && basic.body().is_empty());
    let post = request(Some("a"), Some("client_secret_post"), ISSUER).unwrap();
    assert_eq!(post.body(), "client_id=kms&client_secret=a");
    assert_eq!(request(None, None, ISSUER).unwrap().body(), "client_id=kms");
    assert!(request(Some("a"), None, "http://sso.invalid").is_err());
}

#[test]
fn error_description_is_one_bounded_line_without_secrets() {
    let shown =
        refusal("access_denied", &format!("AADSTS50105:\r\nno role{}", "x".repeat(9000))).message;
    assert!(shown.contains("AADSTS50105: no role") && shown.len() < 700, "{shown}");
    let logged = registration(Some("a+b")).redact("bad a+b, a%2Bb or c0de", &["c0de", ""]);
    assert_eq!(logged, "bad [redacted], [redacted] or [redacted]");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn other_cookies_and_tokens_are_refused(text in "[0-9]{0,22}[.]?.*") {
        let (attempt, _) = Attempt::start(&key(), 1);
        prop_assert!(Attempt::resume(&key(), &text, &attempt.state, 1).is_none());
        prop_assert!(registration(None).check(&text, "").is_err());
    }
}
