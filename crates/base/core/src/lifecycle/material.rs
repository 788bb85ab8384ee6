//! Records about key material: imports, last use, and erasure from disk.

use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, KeyVersionId, KeyVersionNumber};
use crate::key::KeySpec;
use crate::record::{Record, SealedRecord, Token, impl_record};
use crate::state::{Table, Write};

/// An import into a software instance that has begun. Row: `import/`, instance id, import id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct OpenImport {
    /// The import's id.
    #[n(0)]
    pub id: KeyVersionId,
    /// The private wrapping key, sealed as the material of a random key id.
    #[n(1)]
    pub wrapping_key: SealedRecord,
    /// When the import expires.
    #[n(2)]
    pub expires_ms: UnixMs,
    /// The wrapping key's spec; `None` for RSA-4096.
    #[n(3)]
    pub spec: Option<KeySpec>,
    /// The existing key that it was begun for.
    #[n(4)]
    pub key: Option<KeyId>,
    /// The only request that may still use it.
    #[n(5)]
    pub reserved_for: Option<Box<Token>>,
}

impl OpenImport {
    /// Most open imports of an instance.
    pub const MAX: usize = 64;
    /// The prefix of all rows of this kind.
    pub const PREFIX: &[u8] = b"import/";

    /// Returns the prefix of an instance's rows.
    pub fn prefix(instance: InstanceId) -> Vec<u8> {
        [Self::PREFIX, instance.as_bytes()].concat()
    }
}

impl Record for OpenImport {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, KeyVersionId);

    fn row((instance, id): &Self::Id) -> Vec<u8> {
        [Self::prefix(*instance).as_slice(), id.as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.wrapping_key.instance, self.id))
    }
}

/// Recognizes an imported key's material when it is imported again. Row: `fingerprint/`, key id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Fingerprint {
    /// The key.
    #[n(0)]
    pub key: KeyId,
    /// A hash of each version's material, oldest first. It is sealed so that weak material cannot
    /// be guessed from a disk.
    #[n(1)]
    pub sealed: SealedRecord,
}

impl Fingerprint {
    pub(crate) const PREFIX: &[u8] = b"fingerprint/";

    /// Returns the version number that fingerprints are sealed for. No key reaches it.
    #[must_use]
    pub fn version() -> KeyVersionNumber {
        KeyVersionNumber::new(u32::MAX).expect("it is not zero")
    }
}

impl_record!(Fingerprint in Cluster, key: KeyId => [Self::PREFIX, key.as_bytes()]);

/// When a node last reported the use of a key. Row: `used/`, key id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LastUsed {
    /// The key.
    #[n(0)]
    pub key: KeyId,
    /// When.
    #[n(1)]
    pub at_ms: UnixMs,
}

impl_record!(LastUsed in Cluster, key: KeyId => [b"used/", key.as_bytes()]);

/// The last log entry that deleted key material. Each node removes older data from its files. Row:
/// `erasure`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Erasure {
    /// The entry's index.
    #[n(0)]
    pub index: u64,
}

impl_record!(Erasure in Cluster, b"erasure");

/// The last log entry that asked for an erasure of whole tables. Row: `erasure-full`.
///
/// An [`Erasure`] alone removes only deleted rows from the files. This one also removes the earlier
/// values of overwritten rows, at a cost in proportion to the state. No tenant may cause it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct FullErasure {
    /// The entry's index.
    #[n(0)]
    pub index: u64,
}

impl FullErasure {
    /// The tables that are rewritten.
    pub const TABLES: [Table; 3] = [Table::Sealed, Table::Cluster, Table::Seals];

    /// Has every node remove from its files what entries up to `index` deleted or overwrote.
    pub fn request(state: &mut (impl Write + ?Sized), index: u64) {
        Self { index }.store(state);
        Erasure { index }.store(state);
    }
}

impl_record!(FullErasure in Cluster, b"erasure-full");
