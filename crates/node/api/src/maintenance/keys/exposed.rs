//! Key versions that a compromise of the root key exposed. No secret is written under one: its key
//! is rotated first.

use std::time::Instant;

use twinkeep_core::id::{KeyId, RequestId};
use twinkeep_core::key::KeyState;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{BackendKind, KeyVersionRecord};
use twinkeep_core::root::RootState;
use twinkeep_core::secret::KeySecretCount;
use twinkeep_pipeline::change::unexpected_outcome;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::page::records_after;
use twinkeep_pipeline::state::records::Records;
use twinkeep_pipeline::{Actor, deadline};

use super::rotation::prepare_rotation;
use crate::maintenance::material::random_id;
use crate::maintenance::objects::propose;

/// Keys that are read before other calls get to run.
const CHUNK: usize = 128;

/// Tells whether the root key that was replaced at a log index protected a version's material.
pub fn is_exposed(version: &KeyVersionRecord, exposed_before: u64) -> bool {
    version.backend != BackendKind::Pkcs11 && version.created_index < exposed_before
}

/// Rotates every exposed key that encrypts secrets, if that is possible. A key that is skipped is
/// tried again when a secret is written under it.
pub async fn rotate_exposed_secret_keys(ports: &Ports, records: &Records) -> Result<(), CallError> {
    if RootState::current(&*ports.control.view())?.exposed_before.is_none() {
        return Ok(());
    }
    let mut after = None;
    loop {
        let chunk: Vec<KeySecretCount> =
            records_after(&*ports.control.view(), KeySecretCount::PREFIX, after.as_ref(), CHUNK)?;
        let Some(last) = chunk.last() else { return Ok(()) };
        after = Some(last.key);
        for KeySecretCount { key, .. } in chunk {
            match rotate_if_exposed(ports, records, key, deadline::after(DEADLINE_DEFAULT)).await {
                Ok(()) => {}
                // No other key would fare better.
                Err(error @ CallError::Control(_)) => return Err(error),
                Err(error) => tracing::warn!(%key, %error, "an exposed key was not rotated"),
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Rotates an enabled software key whose primary version is exposed, in the cluster's name. Also
/// succeeds if another change of the key came first.
///
/// # Errors
/// [`CallError::KeyExposed`] if the key cannot be rotated.
pub async fn rotate_if_exposed(
    ports: &Ports,
    records: &Records,
    id: KeyId,
    deadline: Instant,
) -> Result<(), CallError> {
    let exposed_before = RootState::current(&*ports.control.view())?.exposed_before;
    let Some(key) = records.key(id)?.filter(|key| key.state == KeyState::Enabled) else {
        return Ok(());
    };
    let primary = records.primary(&key)?;
    if primary.backend != BackendKind::Software
        || !exposed_before.is_some_and(|index| is_exposed(&primary, index))
    {
        return Ok(());
    }
    let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
    // A software key has no HSM object to keep.
    let command = match prepare_rotation(ports, records, &key, actor.clone(), deadline).await {
        Ok((command, _)) => command,
        Err(CallError::NotRotatable { .. } | CallError::Refused(Refusal::LimitReached { .. })) => {
            return Err(CallError::KeyExposed(id));
        }
        Err(error) => return Err(error),
    };
    match propose(ports, command).await {
        Ok(Applied::Key(rotated)) => actor.record_exposed_rotation(ports, &rotated).await,
        Ok(other) => Err(unexpected_outcome(other)),
        Err(CallError::Refused(Refusal::RevisionMismatch { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}
