//! AccessKeys: shared secrets with which callers sign requests.

use crate::clock::{DAY_MS, UnixMs};
use crate::id::InstanceId;
use crate::name::CallerName;
pub use crate::name::access_key::AccessKeyId;
use crate::record::index::{Indexed, name_term};
use crate::record::{Record, RecordKind, SealedRecord, impl_record};
use crate::state::{Fault, Read};

/// An AccessKey without its secret. Row of the cluster table: `access-key/`, id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AccessKey {
    /// Its id.
    #[n(0)]
    pub id: AccessKeyId,
    /// The caller whose roles it has.
    #[n(1)]
    pub caller: CallerName,
    /// Who created it.
    #[n(2)]
    pub created_by: CallerName,
    /// When it was created, by the replicated clock.
    #[n(3)]
    pub created_ms: UnixMs,
    /// When it was revoked. The record stays for a while, so that a replayed command cannot bring
    /// the key back.
    #[n(4)]
    pub revoked_ms: Option<UnixMs>,
}

impl AccessKey {
    /// Most records of a cluster, including revoked ones that are still kept.
    pub const MAX: usize = 4096;
    /// Most active AccessKeys of one caller.
    pub const PER_CALLER_MAX: usize = 8;
    /// How long a revoked one is kept at least.
    pub const REVOKED_KEPT_MS: u64 = 7 * DAY_MS;
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"access-key/";

    /// Reads all AccessKeys, ordered by id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn stored(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, Self::PREFIX, &[], usize::MAX)
    }

    /// Counts a caller's AccessKeys that are not revoked.
    pub fn active_count(state: &dyn Read, caller: &CallerName) -> Result<usize, Fault> {
        Ok(Self::matches(state, &active_term(caller), usize::MAX)?.len())
    }

    /// Reads the `limit` AccessKeys that were revoked first.
    pub fn first_revoked(state: &dyn Read, limit: usize) -> Result<Vec<Self>, Fault> {
        Self::lookup(state, REVOKED, limit)
    }

    /// Returns where an AccessKey's sealed secret is.
    #[must_use]
    pub fn secret_id(id: &AccessKeyId) -> <SealedRecord as Record>::Id {
        (RecordKind::CallerSecret, InstanceId::CLUSTER, Self::row(id))
    }
}

/// Starts the term of a revoked AccessKey; the time of the revocation follows.
const REVOKED: &[u8] = b"r";

fn active_term(caller: &CallerName) -> Vec<u8> {
    [b"c".to_vec(), name_term(caller)].concat()
}

impl Indexed for AccessKey {
    const ROWS: &'static [u8] = Self::PREFIX;

    fn terms(&self) -> Vec<Vec<u8>> {
        vec![match self.revoked_ms {
            Some(at_ms) => [REVOKED, at_ms.to_be_bytes().as_slice()].concat(),
            None => active_term(&self.caller),
        }]
    }

    fn is_counted(&self) -> bool {
        true
    }
}

impl_record!(AccessKey in Cluster, id: AccessKeyId => [Self::PREFIX, id.as_str().as_bytes()]);

/// A change to AccessKeys. Numbers are stored and signed; they are not reused.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum AccessKeyChange {
    /// Gives a caller an AccessKey with this sealed secret.
    #[n(1)]
    Create(#[n(0)] AccessKeyId, #[n(1)] CallerName, #[n(2)] SealedRecord),
    /// Revokes one and deletes its secret.
    #[n(2)]
    Revoke(#[n(0)] AccessKeyId),
}

impl AccessKeyChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match self {
            Self::Create(id, ..) => ("create an AccessKey", Some(id.to_string())),
            Self::Revoke(id) => ("revoke an AccessKey", Some(id.to_string())),
        }
    }
}
