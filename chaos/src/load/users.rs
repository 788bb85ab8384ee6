//! The callers that use keys. The load is open-loop: calls are sent at a fixed rate, whether or not
//! earlier ones have returned.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use twinkeep_client::{Client, Error, v1};

use super::{Ciphertext, Shared};
use crate::history::{CallKind, Caller, Outcome};
use crate::plan::{Node, Zone};

/// Time between two calls of an application, and of a probe.
const APPLICATION_INTERVAL: Duration = Duration::from_millis(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(40);
/// How many of the newest keys a probe chooses from: several seconds' worth, so that some of them
/// stay disabled.
const PROBED_KEYS: usize = 16;
/// The offsets of the random bytes in a ciphertext (docs/reference/formats.md).
const SALT: Range<usize> = 24..40;
const IV: Range<usize> = 72..84;

/// A way to call Encrypt and Decrypt.
pub(super) trait Cipher {
    async fn ciphertext_of(&self, key_id: String, plaintext: &[u8]) -> Result<Vec<u8>, Error>;
    async fn plaintext_of(&self, ciphertext: &[u8]) -> Result<Vec<u8>, Error>;
}

impl Cipher for Client {
    async fn ciphertext_of(&self, key_id: String, plaintext: &[u8]) -> Result<Vec<u8>, Error> {
        let plaintext = plaintext.to_vec().into();
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        // Copied, because a slice would keep the connection's whole buffer alive.
        Ok(self.encrypt(request).await?.ciphertext.to_vec())
    }

    async fn plaintext_of(&self, ciphertext: &[u8]) -> Result<Vec<u8>, Error> {
        let ciphertext = ciphertext.to_vec().into();
        let request = v1::DecryptRequest { ciphertext, ..Default::default() };
        Ok(self.decrypt(request).await?.plaintext.to_vec())
    }
}

/// Encrypts, and decrypts every other ciphertext at once, most often through another node.
pub(super) async fn application(
    shared: Arc<Shared>,
    mut random: StdRng,
    client: Client,
    zone: Zone,
) {
    at_fixed_rate(&shared, APPLICATION_INTERVAL, || {
        let (shared, client, decrypts) = (Arc::clone(&shared), client.clone(), random.random());
        async move {
            let made =
                encrypt(&shared, &client, Caller::Library(zone), shared.steady_key.clone()).await;
            if let Some(ciphertext) = made.filter(|_| decrypts) {
                decrypt(&shared, &client, Caller::Library(zone), ciphertext).await;
            }
        }
    })
    .await;
}

pub(super) async fn probe(shared: Arc<Shared>, mut random: StdRng, client: Client, node: Node) {
    at_fixed_rate(&shared, PROBE_INTERVAL, || {
        let keys = shared.keys.lock();
        let newest = &keys[keys.len().saturating_sub(PROBED_KEYS)..];
        let key = newest.choose(&mut random).map_or(&shared.steady_key, |key| &key.id).clone();
        let (shared, client) = (Arc::clone(&shared), client.clone());
        async move { drop(encrypt(&shared, &client, Caller::Probe(node), key).await) }
    })
    .await;
}

pub(super) async fn at_fixed_rate<F>(shared: &Shared, every: Duration, mut call: impl FnMut() -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mut tick, mut open) = (interval(every), JoinSet::new());
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while shared.is_running() {
        tick.tick().await;
        open.spawn(call());
        while open.try_join_next().is_some() {}
    }
    open.join_all().await;
}

pub(super) async fn encrypt(
    shared: &Shared,
    client: &impl Cipher,
    caller: Caller,
    key: String,
) -> Option<Ciphertext> {
    let serial = shared.serial.fetch_add(1, Ordering::Relaxed);
    let key_id = key.clone();
    let mut made = None;
    let call = async {
        let bytes = client.ciphertext_of(key_id, &serial.to_be_bytes()).await?;
        let part = |range| hex::encode(bytes.get(range).unwrap_or_default());
        let outcome = Outcome::Ciphertext { salt: part(SALT), iv: part(IV) };
        made = Some(Ciphertext { serial, bytes: bytes.into() });
        Ok(outcome)
    };
    shared.record(caller, CallKind::Encrypt { key }, call).await;
    shared.ciphertexts.lock().extend(made.clone());
    made
}

pub(super) async fn decrypt(
    shared: &Shared,
    client: &impl Cipher,
    caller: Caller,
    Ciphertext { serial, bytes }: Ciphertext,
) {
    let call = async {
        let plaintext = client.plaintext_of(&bytes).await?;
        Ok(Outcome::Plaintext { is_right: plaintext == serial.to_be_bytes() })
    };
    shared.record(caller, CallKind::Decrypt, call).await;
}
