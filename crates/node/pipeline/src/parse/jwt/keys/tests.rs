use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proptest::prelude::*;
use serde_json::json;

use super::*;

/// The base point of P-256.
const X: &str = "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY";
const Y: &str = "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU";

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn with(mut jwk: Value, changes: &Value) -> Value {
    jwk.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    jwk
}

fn p256(changes: &Value) -> Value {
    with(json!({"kty": "EC", "crv": "P-256", "kid": "one", "x": X, "y": Y}), changes)
}

fn parse(keys: &[Value]) -> Result<KeySet, String> {
    KeySet::parse(json!({"keys": keys}).to_string().as_bytes())
}

fn token(algorithm: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let header = json!({"alg": algorithm, "kid": "one"}).to_string();
    let message = format!("{}.{}", encoded(header), encoded(r#"{"iss":"corp"}"#));
    format!("{message}.{}", encoded(sign(message.as_bytes())))
}

fn verifies(jwk: &Value, text: &str) -> bool {
    let (set, token) =
        (parse(std::slice::from_ref(jwk)).unwrap(), Unverified::parse(text).unwrap());
    set.candidates(&token).any(|key| token.algorithm.signed_claims(text, &key.key).is_some())
}

#[test]
fn rsa_key_verifies_in_each_form_that_providers_publish() {
    let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let n = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key()).n;
    let token = token("RS256", |message| {
        let mut signature = vec![0; 256];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
        signature
    });
    for changes in [
        json!({"n": encoded([&[0], &n[..]].concat()), "e": "AAEAAQ"}),
        json!({"n": encoded(&n) + "=="}),
        json!({"use": "jwt-svid"}),
        json!({"use": null, "alg": null, "kid": null, "d": null, "x5c": null, "key_ops": null}),
        json!({"use": "", "alg": ""}),
    ] {
        let jwk = with(json!({"kty": "RSA", "n": encoded(&n), "e": "AQAB"}), &changes);
        assert!(verifies(&jwk, &token), "{changes}");
    }
}

/// Go's decoder, and so Vault, skips line breaks and ignores the unused bits of the last character.
#[test]
fn key_may_have_line_breaks_and_unused_bits_in_base64() {
    for x in [format!("{}\r\n{}=\n", &X[..20], &X[20..]), format!("{}Z", &X[..42])] {
        assert_eq!(parse(&[p256(&json!({"x": x}))]).unwrap().keys.len(), 1, "{x}");
    }
}

#[test]
fn token_with_an_empty_key_id_may_be_of_any_key() {
    let set = parse(&[p256(&json!({}))]).unwrap();
    for (id, expected) in [("", true), ("one", true), ("other", false)] {
        let parts = [json!({"alg": "ES256", "kid": id}), json!({"iss": "corp"})];
        let text = parts.map(|part| encoded(part.to_string())).join(".") + ".AA";
        assert_eq!(set.has_key_for(&Unverified::parse(&text).unwrap()), expected, "{id}");
    }
}

#[test]
fn ed25519_key_verifies_under_both_names_of_its_algorithm() {
    let [pair, forger] = [(); 2].map(|()| Ed25519KeyPair::generate().unwrap());
    for (of_key, of_token) in [("Ed25519", "Ed25519"), ("Ed25519", "EdDSA"), ("EdDSA", "Ed25519")] {
        let x = encoded(pair.public_key());
        let jwk = json!({"kty": "OKP", "crv": "Ed25519", "alg": of_key, "x": x});
        let by = |pair: &Ed25519KeyPair| token(of_token, |text| pair.sign(text).as_ref().to_vec());
        assert!(verifies(&jwk, &by(&pair)) && !verifies(&jwk, &by(&forger)));
    }
}

#[test]
fn unusable_key_is_named_with_its_cause_and_refuses_a_set_of_its_own() {
    for (changes, cause) in [
        (json!({"kty": "RSA", "n": encoded([255; 128]), "e": "AQAB"}), "has 1024 bits"),
        (json!({"kty": "RSA", "n": encoded([255; 256]), "e": "Ag"}), "not an RSA public key"),
        (json!({"kty": "RSA", "n": "a+b/"}), "`n` is missing or not in base64url"),
        (json!({"kty": "AKP"}), r#"`kty` is "AKP""#),
        (json!({"crv": "secp256k1"}), r#"`crv` is "secp256k1""#),
        (json!({"y": X}), "not a point of the curve"),
        (json!({"alg": "ES384"}), r#"`alg` is "ES384""#),
        (json!({"alg": "HS256"}), r#"`alg` is "HS256""#),
        (json!({"kty": "OKP", "crv": "Ed25519", "x": "AA"}), "has 1 bytes"),
    ] {
        let set = parse(&[p256(&changes), p256(&json!({}))]).unwrap();
        let [named] = set.unusable() else { panic!("{changes}") };
        assert!(named.starts_with(r#"key "one": "#) && named.contains(cause), "{named}");
        assert!(parse(&[p256(&changes)]).unwrap_err().ends_with(named.as_str()));
    }
}

#[test]
fn key_for_another_purpose_is_named_only_if_no_key_is_left() {
    for (changes, cause) in
        [(json!({"use": "enc"}), r#"`use` is "enc""#), (json!({"alg": "ECDH-ES"}), "encryption")]
    {
        let set = parse(&[p256(&changes), p256(&json!({}))]).unwrap();
        assert_eq!((set.keys.len(), set.unusable().len()), (1, 0));
        assert!(parse(&[p256(&changes)]).unwrap_err().contains(cause));
    }
}

#[test]
fn tolerated_key_neither_displaces_a_standard_one_nor_refuses_the_set() {
    let ed25519 = json!({"kty": "OKP", "crv": "Ed25519", "alg": "Ed25519"});
    let padded = json!({"x": format!("{X}=")});
    for changes in [json!({"use": "jwt-svid"}), json!({"alg": null}), padded, ed25519] {
        let tolerated = with(p256(&changes), &json!({"kid": "extra"}));
        let with_standard =
            |count| parse(&[vec![tolerated.clone()], vec![p256(&json!({})); count]].concat());
        assert_eq!(with_standard(KEYS_MAX - 1).unwrap().keys.len(), KEYS_MAX, "{changes}");
        let full = with_standard(KEYS_MAX).unwrap();
        assert_eq!(full.keys.len(), KEYS_MAX);
        assert_eq!(full.unusable(), [r#"key "extra": 32 other keys come first"#], "{changes}");
        assert!(with_standard(KEYS_MAX + 1).unwrap_err().contains("the limit is 32"));
    }
}

/// Each level is a document in a string, for which `serde_json` would count the depth anew.
#[test]
fn token_and_key_set_cannot_nest_without_limit() {
    let nested = |levels| {
        (0..levels).fold("0".to_owned(), |inner, _| {
            let inner = inner.replace('\\', r"\u005c").replace('"', r"\u0022");
            let (open, close) = ("[".repeat(120), "]".repeat(120));
            format!(r#"{open}{{"{}":"{inner}"}}{close}"#, json::RESERVED_KEY)
        })
    };
    let (header, claims) = (r#""alg":"ES256""#, r#""iss":"corp""#);
    let extra = format!(r#","a":{}"#, nested(20));
    for (in_header, in_claims) in [("", ""), (&*extra, ""), ("", &*extra)] {
        let parts = [format!("{{{header}{in_header}}}"), format!("{{{claims}{in_claims}}}")];
        let text = parts.map(encoded).join(".") + ".AA";
        assert!(text.len() <= twinkeep_core::credential::BEARER_BYTES_MAX);
        assert_eq!(Unverified::parse(&text).is_ok(), in_header == in_claims);
    }
    for in_claims in ["", &extra] {
        let parts = [format!("{{{header}}}"), "{}".to_owned(), format!("{{{claims}{in_claims}}}")];
        assert!(Unverified::parse(&(parts.map(encoded).join(".") + ".AA")).is_err());
    }
    let set = format!(r#"{{"keys":[{}],"a":{}}}"#, p256(&json!({})), nested(60));
    assert!(KeySet::parse(set.as_bytes()).unwrap_err().starts_with("expected a JSON Web Key Set"));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn refusal_is_short_and_safe_to_print(
        name in "kty|crv|kid|alg|use|x|y",
        text in "(?s).{0,200}",
        count in 1..40_usize,
    ) {
        if let Err(problem) = parse(&vec![p256(&json!({name: text})); count]) {
            prop_assert!(problem.len() < 8 << 10 && !problem.contains(char::is_control));
        }
    }
}
