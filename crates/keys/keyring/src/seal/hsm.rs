//! The HSM seal: a random seal key, stored encrypted by an HSM. The caller communicates with the
//! HSM.

use twinkeep_core::hsm::HsmCiphertext;
use twinkeep_core::record::{SealId, SealKind, SealRecord};
use twinkeep_envelope::OpenKey;

use super::{SealKey, check_value};

/// Creates a seal from a new key and `locked`, the HSM's encryption of that key.
#[must_use]
pub fn create(key: OpenKey, locked: HsmCiphertext) -> (SealRecord, SealKey) {
    let id = SealId(*locked.key.as_bytes().first_chunk().expect("an id has 16 bytes"));
    let record = SealRecord { id, kind: SealKind::Hsm(locked), kcv: check_value(&key, id) };
    (record, SealKey::new(id, key))
}

/// Checks the bytes that the HSM decrypted; `None` if they are not the seal's key.
#[must_use]
pub fn open(seal: &SealRecord, decrypted: &[u8]) -> Option<SealKey> {
    SealKey::check(seal, OpenKey::from_slice(decrypted)?).ok()
}
