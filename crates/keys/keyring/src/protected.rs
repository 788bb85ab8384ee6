//! Keys in protected memory: never swapped, never dumped, wiped when dropped.

use twinkeep_envelope::ExposeKey;
use twinkeep_envelope::OpenKey;
use twinkeep_sysmem::{Arena, ArenaError, Protected};

/// A key that is used for wrapping and derivation without being copied out of protected memory.
#[derive(Debug)]
pub(crate) struct ProtectedKey(Protected<{ OpenKey::LEN }>);

impl ProtectedKey {
    /// Moves a key into protected memory and wipes the original.
    pub(crate) fn new(key: OpenKey, arena: &Arena) -> Result<Self, ArenaError> {
        arena.protect(|slot| slot.copy_from_slice(key.danger_expose())).map(Self)
    }

    /// Copies the key to ordinary memory, where it is wiped when the copy is dropped.
    pub(crate) fn danger_copy(&self) -> OpenKey {
        OpenKey::build(|key| key.copy_from_slice(self.danger_expose()))
    }
}

impl ExposeKey for ProtectedKey {
    fn danger_expose(&self) -> &[u8; OpenKey::LEN] {
        self.0.danger_expose()
    }
}
