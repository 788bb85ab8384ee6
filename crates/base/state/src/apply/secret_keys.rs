//! Counts the secrets of each key, and ends the hold on a key's destruction when none is left.
//!
//! Only an enabled key gains secrets, so the count of a key that is pending deletion can only fall.

use twinkeep_core::id::KeyId;
use twinkeep_core::record::{InstanceRecord, KeyRecord, Record};
use twinkeep_core::secret::{KeySecretCount, Secret};
use twinkeep_core::state::Fault;

use super::Apply;

/// Secrets that are read at a time.
const PAGE: usize = 256;

impl Apply<'_> {
    /// Counts the secrets from before cluster version 15.
    pub(super) fn count_existing_secrets(&mut self) -> Result<(), Fault> {
        for instance in InstanceRecord::all(self.state)? {
            let mut after = None;
            loop {
                let mut page = Secret::page(self.state, instance.id, "", after.as_ref(), PAGE)?;
                for key in page.iter().flat_map(Secret::keys) {
                    self.add_secret_use(key)?;
                }
                let Some(last) = page.pop() else { break };
                after = Some(last.name);
            }
        }
        Ok(())
    }

    /// Must not be called before cluster version 15.
    pub(super) fn add_secret_use(&mut self, key: KeyId) -> Result<(), Fault> {
        let secrets = KeySecretCount::of(self.state, key)?.saturating_add(1);
        KeySecretCount { key, secrets }.store(self.state);
        Ok(())
    }

    /// Has no effect before cluster version 15, where there are no counts.
    pub(super) fn remove_secret_use(&mut self, id: KeyId) -> Result<(), Fault> {
        match KeySecretCount::of(self.state, id)? {
            0 => {}
            1 => {
                self.state.delete(KeySecretCount::TABLE, &KeySecretCount::row(&id));
                let key = KeyRecord::load(self.state, &id)?;
                if let Some(mut key) = key.filter(|key| key.lifecycle.deletion_held) {
                    key.lifecycle.deletion_held = false;
                    self.touch(&mut key)?;
                    self.save_key(&key)?;
                }
            }
            secrets => KeySecretCount { key: id, secrets: secrets - 1 }.store(self.state),
        }
        Ok(())
    }
}
