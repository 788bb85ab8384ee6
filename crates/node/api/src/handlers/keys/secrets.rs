//! The secrets that depend on a key.

use twinkeep_core::clock::now_ms;
use twinkeep_core::id::KeyId;
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::{DAY_MS, Task};
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::{KeySecretCount, Secret};
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_proto::v1;

use super::Keys;
use crate::handlers::convert::held_key;
use crate::maintenance::keys::due::{due_within, held_by_secrets};

/// Most secrets that a response names.
const NAMES_MAX: usize = 20;
/// Secrets that are read before other calls get to run. It divides [`PAGE_ROWS_MAX`].
const CHUNK: usize = 125;
/// How long before its expiry Diagnose reports key material that secrets use.
const EXPIRY_NOTICE_MS: u64 = 30 * DAY_MS;
/// How much later than its key a secret may end. Another node's clock may have set that time.
const CLOCK_SKEW_MS: u64 = 60_000;

impl Keys {
    /// Counts the secrets of a key that the call is authorized for, and names the first ones that
    /// the caller may list. Reads the instance's secrets only until it has those names, and no more
    /// than a page of a list does.
    pub(super) async fn secrets_of(
        &self,
        call: &AdmittedCall,
        id: KeyId,
    ) -> Result<v1::KeySecrets, CallError> {
        let key = call.records().key(id)?.ok_or_else(|| CallError::Missing(id.to_string()))?;
        let control = self.changes.control();
        let count =
            if key.spec.makes_envelopes() { KeySecretCount::of(&*control.view(), id)? } else { 0 };
        let names_max = if call.may_list_secrets() { NAMES_MAX } else { 0 };
        let (mut read, mut found, mut names, mut after) = (0, 0, Vec::new(), None);
        while found < count && names.len() < names_max && read < PAGE_ROWS_MAX {
            let mut chunk =
                Secret::page(&*control.view(), key.instance, "", after.as_ref(), CHUNK)?;
            for secret in chunk.iter().filter(|secret| secret.keys().contains(&id)) {
                found += 1;
                if names.len() < names_max && call.may_list(secret) {
                    names.push(secret.name.to_string());
                }
            }
            read += chunk.len();
            let Some(last) = chunk.pop() else { break };
            after = Some(last.name);
            tokio::task::yield_now().await;
        }
        Ok(v1::KeySecrets { count, names })
    }

    /// Fails if a secret would still use the key in `days`. If one starts to use it before the
    /// deletion is applied, the state machine holds the destruction.
    pub(super) async fn check_secrets_end_first(
        &self,
        call: &AdmittedCall,
        id: KeyId,
        days: u32,
    ) -> Result<(), CallError> {
        let control = self.changes.control();
        control.catch_up(call.deadline()).await?;
        // The state machine refuses the other keys, or repeats its response to a retry.
        let key = KeyRecord::load(&*control.view(), &id)?.filter(|key| {
            !key.lifecycle.protected
                && !matches!(key.state, KeyState::PendingDeletion | KeyState::Destroyed)
        });
        let Some(key) = key else { return Ok(()) };
        let now = now_ms(&*control.view())?.max(self.ports.clock.unix_ms());
        let end_ms = now.saturating_add(u64::from(days) * DAY_MS + CLOCK_SKEW_MS);
        let (mut unseen, mut after) = (KeySecretCount::of(&*control.view(), id)?, None);
        while unseen > 0 {
            let mut chunk =
                Secret::page(&*control.view(), key.instance, "", after.as_ref(), CHUNK)?;
            for secret in chunk.iter().filter(|secret| secret.keys().contains(&id)) {
                if secret.deletion_ms.is_none_or(|at_ms| at_ms > end_ms) {
                    return Err(in_use(id, &self.secrets_of(call, id).await?));
                }
                unseen = unseen.saturating_sub(1);
            }
            let Some(last) = chunk.pop() else { break };
            after = Some(last.name);
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn in_use(key: KeyId, v1::KeySecrets { count, names }: &v1::KeySecrets) -> CallError {
    let names = if names.is_empty() { String::new() } else { format!(": {}", names.join(", ")) };
    CallError::InUse(format!(
        "secrets use key {key} ({count} in all{names}); move them with `twinkeep secret \
         re-encrypt`, or delete them with a recovery window that ends before the key's waiting \
         period. To lose their versions under the key, run `twinkeep key schedule-deletion {key} \
         --ignore-secrets`"
    ))
}

/// Returns the held keys, and those whose material expires soon while secrets use them.
pub(crate) fn secret_keys_due(state: &dyn Read) -> Result<Vec<v1::HeldKey>, Fault> {
    let mut all = held_by_secrets(state)?;
    for due in due_within(state, Task::ExpireMaterial, EXPIRY_NOTICE_MS)? {
        if KeySecretCount::of(state, due.key)? > 0 {
            all.push(due);
        }
    }
    Ok(all.iter().map(held_key).collect())
}
