//! Counts the secrets of each key, and ends the hold on a key's destruction when none is left.
//!
//! Only an enabled key gains secrets, so the count of a key that is pending deletion can only fall.

use twinkeep_core::id::KeyId;
use twinkeep_core::record::{KeyRecord, Record};
use twinkeep_core::secret::KeySecretCount;
use twinkeep_core::state::Fault;

use super::Apply;

impl Apply<'_> {
    pub(super) fn add_secret_use(&mut self, key: KeyId) -> Result<(), Fault> {
        let secrets = KeySecretCount::of(self.state, key)?.saturating_add(1);
        KeySecretCount { key, secrets }.store(self.state);
        Ok(())
    }

    /// Has no effect on a key without a count.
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
