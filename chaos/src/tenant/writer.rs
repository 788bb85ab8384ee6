//! Changes one resource. No request names an expected revision, so only its token keeps a retry
//! from being applied twice.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;
use twinkeep_client::{Client, Error, v1};

use super::events::Change::{self, Advance, Delete, Restore};
use super::events::{Ack, Resource, State, Write};
use super::{RELEASED, SECRET, Shared, TENANT, Target, secret_value, traced};
use crate::history::Event;

const PAUSE_MS: Range<u64> = 200..2_500;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Longer than the freshness lease, which a deletion may have to wait for.
const ATTEMPT_MAX: Duration = Duration::from_secs(4);
/// The share of successful responses that are discarded, as if they were lost.
const DISCARDED: f64 = 0.15;
/// A key cannot have more versions. Its writer stops there, after 90 minutes or more.
const KEY_VERSIONS_MAX: u64 = 4096;
const WAITING_DAYS: u32 = 7;

pub(super) async fn run(
    shared: Arc<Shared>,
    mut random: StdRng,
    client: Client,
    resource: Resource,
) {
    let (target, client) = (shared.target(resource), client.with_deadline(ATTEMPT_MAX));
    let (cycle, last_version): (&[Change], _) = match resource {
        Resource::RotatedKey => (&[Advance], KEY_VERSIONS_MAX),
        Resource::DeletedKey => (&[Delete, Restore, Advance], KEY_VERSIONS_MAX),
        Resource::Secret => (&[Advance, Delete, Restore, Advance], u64::MAX),
        Resource::Instance => (&[Delete, Restore, Advance], u64::MAX),
    };
    let mut version = 1;
    for &change in cycle.iter().cycle() {
        version += u64::from(change == Advance);
        let token = Bytes::from(random.random::<[u8; 16]>().to_vec());
        let (sent, mut attempts) = (shared.history.now(), 0);
        let client = traced(&client, sent);
        let result = loop {
            attempts += 1;
            match send(&client, target, change, version, token.clone()).await {
                Ok(_) if shared.is_running() && random.random_bool(DISCARDED) => {}
                // Even after a refusal, an earlier attempt may have been applied.
                Err(_) if shared.deadline.get().is_none_or(|end| Instant::now() < *end) => {
                    sleep(RETRY_PAUSE).await;
                }
                result => break result.map_err(|error| error.to_string()),
            }
        };
        if let Ok(ack) = &result {
            target.acked_index.fetch_max(ack.state_index, Ordering::Relaxed);
        }
        let returned = shared.history.now();
        shared.history.add(&Event::Write(Write {
            resource,
            change,
            sent,
            returned,
            attempts,
            result,
        }));
        sleep(Duration::from_millis(random.random_range(PAUSE_MS))).await;
        if !shared.is_running() || version == last_version {
            return;
        }
    }
}

async fn send(
    client: &Client,
    target: &Target,
    change: Change,
    version: u64,
    token: Bytes,
) -> Result<Ack, Error> {
    match target.resource {
        Resource::RotatedKey | Resource::DeletedKey => {
            change_key(client, change, target.key_id.clone(), token).await
        }
        Resource::Secret => change_secret(client, change, version, token).await,
        Resource::Instance => change_instance(client, change, version, token).await,
    }
}

fn ack(
    shown: Option<impl Into<State> + Default>,
    state_index: u64,
    effective_everywhere: bool,
) -> Ack {
    Ack { state: shown.unwrap_or_default().into(), state_index, effective_everywhere }
}

async fn change_key(
    client: &Client,
    change: Change,
    key_id: String,
    idempotency_token: Bytes,
) -> Result<Ack, Error> {
    Ok(match change {
        Advance => {
            let request = v1::RotateKeyRequest { key_id, idempotency_token, ..Default::default() };
            let response = client.rotate_key(request).await?;
            ack(response.key, response.state_index, false)
        }
        Delete => {
            let request = v1::ScheduleKeyDeletionRequest {
                key_id,
                pending_window_days: WAITING_DAYS,
                idempotency_token,
                ..Default::default()
            };
            let response = client.schedule_key_deletion(request).await?;
            ack(response.key, response.state_index, response.effective_everywhere)
        }
        Restore => {
            let request =
                v1::CancelKeyDeletionRequest { key_id, idempotency_token, ..Default::default() };
            let response = client.cancel_key_deletion(request).await?;
            ack(response.key, response.state_index, false)
        }
        Change::Create => unreachable!("the setup creates resources"),
    })
}

async fn change_secret(
    client: &Client,
    change: Change,
    version: u64,
    idempotency_token: Bytes,
) -> Result<Ack, Error> {
    let (name, instance_id) = (SECRET.to_owned(), TENANT.to_owned());
    Ok(match change {
        Advance => {
            let request = v1::PutSecretValueRequest {
                name,
                instance_id,
                value: secret_value(version),
                idempotency_token,
                ..Default::default()
            };
            let response = client.put_secret_value(request).await?;
            ack(response.secret, response.state_index, false)
        }
        Delete => {
            let request = v1::DeleteSecretRequest {
                name,
                instance_id,
                idempotency_token,
                ..Default::default()
            };
            let response = client.delete_secret(request).await?;
            ack(response.secret, response.state_index, response.effective_everywhere)
        }
        Restore => {
            let request = v1::RestoreSecretRequest {
                name,
                instance_id,
                idempotency_token,
                ..Default::default()
            };
            let response = client.restore_secret(request).await?;
            ack(response.secret, response.state_index, false)
        }
        Change::Create => unreachable!("the setup creates resources"),
    })
}

async fn change_instance(
    client: &Client,
    change: Change,
    quota: u64,
    idempotency_token: Bytes,
) -> Result<Ack, Error> {
    let instance_id = RELEASED.to_owned();
    Ok(match change {
        Advance => {
            let specification = Some(v1::InstanceSpecification {
                keys: quota.try_into().ok(),
                ..Default::default()
            });
            let request = v1::UpgradeInstanceRequest {
                instance_id,
                specification,
                idempotency_token,
                ..Default::default()
            };
            let response = client.upgrade_instance(request).await?;
            ack(response.instance, response.state_index, false)
        }
        Delete => {
            let request = v1::ReleaseInstanceRequest {
                instance_id,
                pending_window_days: WAITING_DAYS,
                idempotency_token,
                ..Default::default()
            };
            let response = client.release_instance(request).await?;
            ack(response.instance, response.state_index, response.effective_everywhere)
        }
        Restore => {
            let request = v1::CancelInstanceReleaseRequest {
                instance_id,
                idempotency_token,
                ..Default::default()
            };
            let response = client.cancel_instance_release(request).await?;
            ack(response.instance, response.state_index, false)
        }
        Change::Create => unreachable!("the setup creates resources"),
    })
}
