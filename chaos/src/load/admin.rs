//! The callers that change keys. Each change has an expected revision and an idempotency token. It
//! is usually retried after an unknown outcome, and sometimes after a known one.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;
use twinkeep_client::{Client, Error, v1};

use super::{Shared, seen};
use crate::history::{CallKind, Caller, ObservedKey, Outcome, is_enabled_at};

/// Longest pause between two calls, in milliseconds.
const PAUSE_MAX_MS: u64 = 100;
/// How many of the newest keys are changed: few, so that the admins conflict.
const CHANGED_KEYS: usize = 4;
/// The shares of calls that are retried: after an unknown outcome, and after a known one.
const UNKNOWN_REPEATED: f64 = 0.7;
const KNOWN_REPEATED: f64 = 0.1;

pub(super) async fn work(shared: Arc<Shared>, mut random: StdRng, client: Client, number: u8) {
    let mut again: Option<CallKind> = None;
    while shared.is_running() {
        let ask = again.take().unwrap_or_else(|| random_call(&shared, &mut random));
        shared.share_state(&client);
        let outcome = shared.record(Caller::Admin(number), ask.clone(), call(&client, &ask)).await;
        shared.share_state(&client);
        if let Some(key) = outcome.key() {
            learn(&mut shared.keys.lock(), key);
        }
        let repeated =
            if matches!(outcome, Outcome::Unknown(_)) { UNKNOWN_REPEATED } else { KNOWN_REPEATED };
        again = random.random_bool(repeated).then_some(ask);
        sleep(Duration::from_millis(random.random_range(0..PAUSE_MAX_MS))).await;
    }
}

/// Generates a call: one in ten creates a key, three describe one, and the rest disable or enable
/// one.
fn random_call(shared: &Shared, random: &mut StdRng) -> CallKind {
    let token = hex::encode(random.random::<[u8; 16]>());
    let keys = shared.keys.lock();
    let key = keys[keys.len().saturating_sub(CHANGED_KEYS)..].choose(random);
    match (key, random.random_range(0..10)) {
        (None, _) | (_, 0) => CallKind::Create { token },
        (Some(key), 1..4) => CallKind::Describe { key: key.id.clone() },
        (Some(key), _) => CallKind::Flip { key: key.id.clone(), expected: key.revision, token },
    }
}

fn learn(keys: &mut Vec<ObservedKey>, key: &ObservedKey) {
    match keys.iter_mut().rfind(|known| known.id == key.id) {
        Some(known) if known.revision < key.revision => *known = key.clone(),
        Some(_) => {}
        None => keys.push(key.clone()),
    }
}

async fn call(client: &Client, ask: &CallKind) -> Result<Outcome, Error> {
    let idempotency_token = hex::decode(ask.token().unwrap_or_default()).unwrap_or_default().into();
    let key = match ask.clone() {
        CallKind::Create { token } => {
            let choice = Some(v1::when_stale::Choice::FailClosed(v1::FailClosed {}));
            let request = v1::CreateKeyRequest {
                instance_id: crate::testbed::main_instance(),
                spec: v1::KeySpec::Aes256.into(),
                description: token,
                when_stale: Some(v1::WhenStale { choice }),
                idempotency_token,
                ..Default::default()
            };
            client.create_key(request).await?.key
        }
        CallKind::Flip { key: key_id, expected: expected_revision, .. }
            if is_enabled_at(expected_revision) =>
        {
            let request = v1::DisableKeyRequest {
                key_id,
                expected_revision,
                idempotency_token,
                ..Default::default()
            };
            let response = client.disable_key(request).await?;
            return Ok(Outcome::Revoked(seen(response.key.unwrap_or_default())));
        }
        CallKind::Flip { key: key_id, expected: expected_revision, .. } => {
            let request = v1::EnableKeyRequest {
                key_id,
                expected_revision,
                idempotency_token,
                ..Default::default()
            };
            client.enable_key(request).await?.key
        }
        CallKind::Describe { key: key_id } => {
            client.describe_key(v1::DescribeKeyRequest { key_id, ..Default::default() }).await?.key
        }
        CallKind::Encrypt { .. } | CallKind::Decrypt => unreachable!("admins use no keys"),
    };
    Ok(Outcome::Key(seen(key.unwrap_or_default())))
}
