//! Describes and uses the resources at single nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use tokio::time::sleep;
use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{Client, Error, v1};

use super::events::{Read, Resource, Response, State};
use super::{
    HEALTHY_MAX, RELEASED, SECRET, Shared, TENANT, Target, secret_value, secret_version, traced,
};
use crate::history::Event;
use crate::plan::Node;

const PAUSE: Duration = Duration::from_millis(150);
const CALL_MAX: Duration = Duration::from_millis(500);
/// The share of reads that require the last acknowledged change. The others accept any state.
const LATEST: f64 = 0.25;
/// Offset of the key version in a ciphertext (docs/reference/formats.md).
const VERSION_AT: usize = 20;

enum Request {
    Describe,
    /// Encrypt or GetSecretValue.
    Use,
    Decrypt(Bytes),
}

pub(super) async fn run(shared: Arc<Shared>, mut random: StdRng, client: Client, node: Node) {
    let client = client.with_deadline(CALL_MAX);
    for target in shared.targets.iter().cycle() {
        if !shared.is_running() {
            return;
        }
        let (request, is_latest) = (random_call(target, &mut random), random.random_bool(LATEST));
        let read = read(&shared, (node, &client), target, &request, is_latest).await;
        shared.history.add(&Event::Read(read));
        sleep(PAUSE).await;
    }
}

fn random_call(target: &Target, random: &mut StdRng) -> Request {
    let ciphertexts = target.ciphertexts.lock();
    let ciphertext = match random.random_range(0..8) {
        0 | 1 => return Request::Describe,
        // The node may not know this version yet.
        2 => ciphertexts.values().next_back(),
        3 => ciphertexts.values().choose(random),
        _ => None,
    };
    ciphertext.cloned().map_or(Request::Use, Request::Decrypt)
}

/// Reads the final state of each resource at each node, and decrypts under each key version at one
/// node.
pub(super) async fn read_all(shared: &Shared, nodes: &[(Node, Client)]) {
    let deadline = Instant::now() + HEALTHY_MAX;
    for target in &shared.targets {
        let ciphertexts = std::mem::take(&mut *target.ciphertexts.lock());
        let decrypts = nodes.iter().cycle().zip(ciphertexts.into_values().map(Request::Decrypt));
        let states =
            nodes.iter().flat_map(|node| [(node, Request::Describe), (node, Request::Use)]);
        for ((node, client), request) in states.chain(decrypts) {
            let read = loop {
                let read = read(shared, (*node, client), target, &request, true).await;
                if !matches!(read.response, Response::Failed(_)) || Instant::now() > deadline {
                    break read;
                }
                sleep(PAUSE).await;
            };
            shared.history.add(&Event::Read(Read { is_final: true, ..read }));
        }
    }
}

async fn read(
    shared: &Shared,
    (node, client): (Node, &Client),
    target: &Target,
    request: &Request,
    is_latest: bool,
) -> Read {
    let acked = if is_latest { target.acked_index.load(Ordering::Relaxed) } else { 0 };
    let (index, sent) = (acked.max(shared.created_index), shared.history.now());
    let (client, resource) = (&traced(client, sent), target.resource);
    let result = match request {
        Request::Describe => describe(client, target, index).await.map(Response::Described),
        Request::Use if resource == Resource::Secret => get_secret(client, index).await,
        Request::Use => encrypt(client, target, index).await,
        Request::Decrypt(ciphertext) => decrypt(client, target, ciphertext.clone(), index).await,
    };
    Read {
        resource,
        node,
        sent,
        returned: shared.history.now(),
        min_state_index: index,
        is_final: false,
        response: result.unwrap_or_else(|error| classify(&error)),
    }
}

fn classify(error: &Error) -> Response {
    match error.reason() {
        Some(
            ErrorReason::KeyPendingDeletion
            | ErrorReason::SecretPendingDeletion
            | ErrorReason::InstanceReleased,
        ) => Response::Refused,
        Some(
            ErrorReason::NotFound
            | ErrorReason::InvalidCiphertext
            | ErrorReason::KeyVersionLost
            | ErrorReason::KeyDisabled
            | ErrorReason::KeyDestroyed,
        ) => Response::Wrong(error.to_string()),
        Some(reason) => Response::Failed(format!("{reason:?}")),
        None => Response::Failed(error.to_string()),
    }
}

pub(super) async fn describe(
    client: &Client,
    target: &Target,
    min_state_index: u64,
) -> Result<State, Error> {
    Ok(match target.resource {
        Resource::RotatedKey | Resource::DeletedKey => {
            let request = v1::DescribeKeyRequest {
                key_id: target.key_id.clone(),
                min_state_index,
                ..Default::default()
            };
            client.describe_key(request).await?.key.unwrap_or_default().into()
        }
        Resource::Secret => {
            let (name, instance_id) = (SECRET.to_owned(), TENANT.to_owned());
            let request = v1::DescribeSecretRequest { name, instance_id, min_state_index };
            client.describe_secret(request).await?.secret.unwrap_or_default().into()
        }
        Resource::Instance => {
            let request =
                v1::DescribeInstanceRequest { instance_id: RELEASED.to_owned(), min_state_index };
            client.describe_instance(request).await?.instance.unwrap_or_default().into()
        }
    })
}

async fn get_secret(client: &Client, min_state_index: u64) -> Result<Response, Error> {
    let (name, instance_id) = (SECRET.to_owned(), TENANT.to_owned());
    let request =
        v1::GetSecretValueRequest { name, instance_id, min_state_index, ..Default::default() };
    let response = client.get_secret_value(request).await?;
    let version = response.version.as_ref().map_or(0, |shown| secret_version(&shown.version_id));
    if response.value != secret_value(version) {
        return Ok(Response::Wrong(format!("version {version} has the wrong value")));
    }
    Ok(Response::Used { version: Some(version), is_stale: response.state_age_ms > 0 })
}

/// Encrypts the key's id.
async fn encrypt(
    client: &Client,
    target: &Target,
    min_state_index: u64,
) -> Result<Response, Error> {
    let (key_id, plaintext) = (target.key_id.clone(), target.key_id.clone().into());
    let request = v1::EncryptRequest { key_id, plaintext, min_state_index, ..Default::default() };
    let response = client.encrypt(request).await?;
    let Some(version) = response.ciphertext.get(VERSION_AT..).and_then(<[u8]>::first_chunk) else {
        return Ok(Response::Wrong("the ciphertext has no header".to_owned()));
    };
    let version = u64::from(u32::from_be_bytes(*version));
    target.ciphertexts.lock().entry(version).or_insert_with(|| response.ciphertext.to_vec().into());
    let version = (target.resource != Resource::Instance).then_some(version);
    Ok(Response::Used { version, is_stale: response.state_age_ms > 0 })
}

async fn decrypt(
    client: &Client,
    target: &Target,
    ciphertext: Bytes,
    min_state_index: u64,
) -> Result<Response, Error> {
    let request = v1::DecryptRequest { ciphertext, min_state_index, ..Default::default() };
    let response = client.decrypt(request).await?;
    if response.plaintext != target.key_id {
        return Ok(Response::Wrong("Decrypt returned the wrong plaintext".to_owned()));
    }
    Ok(Response::Used { version: None, is_stale: response.state_age_ms > 0 })
}
