//! Reservations: the first of the two steps that create a key version in an HSM.
//!
//! No object is created before its id is reserved, and no version is recorded without its
//! reservation. An object with neither will therefore never belong to a key, and may be destroyed.

use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, KeyVersionId};
use crate::record::impl_record;
use crate::record::index::Indexed;
use crate::state::{Fault, Read};

/// An object that is being created in an HSM. Row: [`Reservation::PREFIX`], version id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Reservation {
    /// The instance whose HSM it is.
    #[n(0)]
    pub instance: InstanceId,
    /// The key that it is for.
    #[n(1)]
    pub key: KeyId,
    /// Its `CKA_ID`.
    #[n(2)]
    pub version: KeyVersionId,
    /// When the reservation expires, by the replicated clock.
    #[n(3)]
    pub expires_ms: UnixMs,
    /// The log index that created the reservation. It distinguishes this one from a reservation
    /// that a replay creates after this one was abandoned.
    #[n(4)]
    pub index: u64,
}

impl Reservation {
    /// The prefix of all rows.
    pub const PREFIX: &[u8] = b"reserved/";
    /// Most that one instance has at a time.
    pub const OPEN_MAX: usize = 1024;
    /// Most of those that are [lasting](Self::is_lasting): imports that nobody finishes must leave
    /// room for keys and rotations.
    pub const LASTING_MAX: usize = 64;

    /// Reads the reservations of an instance, including expired ones.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_instance(
        state: &(impl Read + ?Sized),
        instance: InstanceId,
    ) -> Result<Vec<Self>, Fault> {
        Self::lookup(state, instance.as_bytes(), usize::MAX)
    }

    /// Tells whether it has more than an hour to live, as only that of an import does.
    #[must_use]
    pub const fn is_lasting(&self, now_ms: UnixMs) -> bool {
        const HOUR_MS: u64 = 3_600_000;
        self.expires_ms.saturating_sub(now_ms) > HOUR_MS
    }
}

impl Indexed for Reservation {
    const ROWS: &'static [u8] = Self::PREFIX;

    fn terms(&self) -> Vec<Vec<u8>> {
        vec![self.instance.as_bytes().to_vec()]
    }
}

impl_record!(Reservation in Cluster, version: KeyVersionId => [Self::PREFIX, version.as_bytes()]);
