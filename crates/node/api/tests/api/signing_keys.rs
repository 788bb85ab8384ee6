//! The cache of signing keys changes no response, and keeps no key past a seal or revocation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Request;
use serde_json::json;
use twinkeep_core::access::Role;
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::login::mac_key_id;
use twinkeep_core::record::{Record as _, SealedRecord};
use twinkeep_core::state::Write as _;
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::{Scheme, Signature, SignatureError};

use crate::aws_sts::{self, Keys, UNKNOWN, WORKS, has, send};
use crate::front_ends::signed_uri;
use crate::node::{Json, MAIN, on_instance};
use crate::root_ceremony::run_scheduler;
use crate::time::until;

const MISMATCH: &str = "InvalidSignatureException";

/// Returns a node that has cached the keys of an AccessKey, for STS, KMS and Alibaba's OpenAPI, and
/// of its session.
async fn start() -> (Json, Keys, Keys) {
    let (node, stored, session) = aws_sts::start().await;
    node.bind("ci", &[on_instance(Role::KeyAdmin, MAIN)]);
    all_respond(&node, &stored, &session, WORKS).await;
    assert_eq!(cached(&node), 4);
    (node, stored, session)
}

async fn alibaba(node: &Json, keys: &Keys) -> String {
    send(node, Request::get(signed_uri((&keys.id, &keys.secret), "1", "ListKeys", &[])), "").await
}

async fn all_respond(node: &Json, stored: &Keys, session: &Keys, words: &str) {
    has(&stored.list(node).await, words);
    has(&session.list(node).await, words);
    has(&alibaba(node, stored).await, words);
}

fn cached(node: &Json) -> usize {
    node.operations.caches().signing_keys.count()
}

fn decryptions(node: &Json) -> u64 {
    node.custody.opened.load(Ordering::Relaxed)
}

#[tokio::test]
async fn only_a_valid_credential_adds_a_key_and_none_removes_one() {
    let (node, stored, session) = start().await;
    let [wrong_stored, wrong_session] =
        [&stored, &session].map(|keys| Keys { secret: "wrong".to_owned(), ..keys.clone() });
    all_respond(&node, &wrong_stored, &wrong_session, "signature does not match").await;
    for wrong in [wrong_stored, wrong_session] {
        has(&wrong.kms(&node, "eu-west-1", "ListKeys", json!({})).await, "does not match");
    }
    let before = decryptions(&node);
    all_respond(&node, &stored, &session, WORKS).await;
    assert_eq!(decryptions(&node), before);

    node.clock.advance(Duration::from_secs(100));
    for region in ["us-east-1", "eu-west-1"] {
        has(&session.kms(&node, region, "ListKeys", json!({})).await, "ExpiredTokenException");
    }
    assert_eq!(cached(&node), 4);
}

/// Signs with the key of one scope, and verifies the signature under a scheme.
fn verify(node: &Json, keys: &Keys, scope: &str, scheme: Scheme<'_>) -> Result<(), SignatureError> {
    use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
    let first = format!("AWS4{}", keys.secret).into_bytes();
    let mac = scope.split('/').chain(["text"]).fold(first, |key, part| {
        sign(&Key::new(HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    });
    let signature = Signature { scheme, string_to_sign: b"text".to_vec(), mac };
    node.operations.directory().authenticate(&keys.id.parse().unwrap(), &signature).map(drop)
}

#[tokio::test]
async fn key_of_one_scope_verifies_nothing_in_another() {
    let (node, stored, _) = start().await;
    let own = "20270115/us-east-1/kms/aws4_request";
    for (part, other) in [("0115", "0116"), ("us-east", "eu-west"), ("kms", "kms-xks-proxy")] {
        let other = own.replace(part, other);
        assert_eq!(verify(&node, &stored, own, Scheme::Aws4(own)), Ok(()));
        assert_eq!(
            verify(&node, &stored, own, Scheme::Aws4(&other)),
            Err(SignatureError::Mismatch)
        );
        assert_eq!(verify(&node, &stored, &other, Scheme::Aws4(&other)), Ok(()));
    }
    for scheme in [Scheme::Acs4(own), Scheme::Acs3, Scheme::Sha1] {
        assert_eq!(verify(&node, &stored, own, scheme), Err(SignatureError::Mismatch));
    }
}

#[tokio::test]
async fn long_scopes_count_against_the_size_of_the_cache() {
    let (node, stored, _) = start().await;
    let region = "r".repeat(16 << 10);
    for day in 0..700 {
        let scope = format!("{day}/{region}");
        assert_eq!(verify(&node, &stored, &scope, Scheme::Aws4(&scope)), Ok(()));
    }
    assert!((100..520).contains(&cached(&node)), "{}", cached(&node));
}

#[tokio::test(start_paused = true)]
async fn revocation_refuses_the_next_request_and_drops_the_keys() {
    let (node, stored, session) = start().await;
    node.ok("admin", "RevokeAccessKey", json!({"accessKeyId": stored.id})).await;
    all_respond(&node, &stored, &session, "revoked").await;
    run_scheduler(&node);
    until(|| cached(&node) == 0).await;
}

#[tokio::test]
async fn valid_key_stays_for_an_hour() {
    let (node, ..) = start().await;
    let caches = node.operations.caches();
    node.clock.stop();
    for (minutes, stays) in [(50, true), (11, false)] {
        node.clock.advance(Duration::from_mins(minutes));
        caches.signing_keys.forget_outdated(&caches.records).await;
        assert_eq!(cached(&node) > 0, stays);
    }
}

#[tokio::test]
async fn seal_drops_all_keys_including_one_that_is_being_derived() {
    let (node, stored, session) = start().await;
    node.ok("operator", "Seal", json!({})).await;
    assert_eq!(cached(&node), 0);
    all_respond(&node, &stored, &session, "sealed").await;
    for keys in [&stored, &session] {
        node.custody.unseal();
        let custody = Arc::clone(&node.custody);
        node.custody.after_opening(move || custody.seal());
        keys.list(&node).await;
        assert!(node.custody.is_sealed() && cached(&node) == 0);
    }
    node.custody.unseal();
    all_respond(&node, &stored, &session, WORKS).await;
}

#[tokio::test]
async fn keys_follow_the_sealed_records_through_a_root_rotation() {
    let (node, stored, session) = start().await;
    let id = AccessKey::secret_id(&stored.id.parse().unwrap());
    let mac_key = SealedRecord::row(&AccessKey::secret_id(&mac_key_id()));
    *node.control.exact_rows.lock() = vec![SealedRecord::row(&id), mac_key.clone()];
    node.cluster.rotate_root();
    all_respond(&node, &stored, &session, WORKS).await;
    for (secret, words) in [(stored.secret.as_str(), WORKS), ("another", MISMATCH)] {
        let sealed =
            node.custody.seal_in(2, id.clone(), &SecretBytes::copy_of(secret.as_bytes())).unwrap();
        node.control.write(|state| sealed.store(state));
        has(&stored.list(&node).await, words);
    }
    // As after a rotation of a compromised root key.
    node.control.write(|state| state.delete(SealedRecord::TABLE, &mac_key));
    has(&session.list(&node).await, UNKNOWN);
}
