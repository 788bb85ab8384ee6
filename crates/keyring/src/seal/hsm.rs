//! The seal whose key is random, and stored as an HSM has encrypted it. Talking to the HSM is the caller's part.

use twinkeep_core::hsm::Locked;
use twinkeep_core::record::{SealId, SealKind, SealRecord};
use twinkeep_envelope::OpenKey;

use super::{SealKey, check_value};

/// Makes the seal of a fresh key, which an HSM has encrypted to `locked`.
#[must_use]
pub fn create(key: OpenKey, locked: Locked) -> (SealRecord, SealKey) {
    let id = SealId(*locked.key.as_bytes().first_chunk().expect("an id has 16 bytes"));
    let record = SealRecord { id, kind: SealKind::Hsm(locked), kcv: check_value(&key, id) };
    (record, SealKey::new(id, key))
}

/// Takes what the HSM has decrypted; `None` if that is not the seal's key.
#[must_use]
pub fn open(seal: &SealRecord, decrypted: &[u8]) -> Option<SealKey> {
    SealKey::check(seal, OpenKey::from_slice(decrypted)?).ok()
}
