//! Client keys: RSA keys with which access points sign requests.

use std::fmt;
use std::str::FromStr;

use super::{AccessPoint, DefinitionPage};
use crate::clock::{UnixMs, now_ms};
use crate::id::KeyVersionId as Uuid;
use crate::name::CallerName;
use crate::record::index::{Indexed, name_term};
use crate::record::rules;
use crate::record::stamp::Stamp;
use crate::record::{Record, impl_record};
use crate::state::{Fault, Read, Write};

/// Names a client key. Written `KAAP.` and a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct ClientKeyId(#[n(0)] Uuid);

impl ClientKeyId {
    /// Creates an id from random bytes.
    #[must_use]
    pub const fn from_random(bytes: [u8; 16]) -> Self {
        Self(Uuid::from_random(bytes))
    }
}

impl fmt::Display for ClientKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KAAP.{}", self.0)
    }
}

impl FromStr for ClientKeyId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let uuid = text.strip_prefix("KAAP.").and_then(|uuid| uuid.parse().ok());
        uuid.map(Self).ok_or("a client key id is `KAAP.` and a lower-case UUID")
    }
}

/// The public part of a client key. Row of the cluster table: `client-key/`, id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct ClientKey {
    /// Its id.
    #[n(0)]
    pub id: ClientKeyId,
    /// The access point that it authenticates.
    #[n(1)]
    pub access_point: CallerName,
    /// SubjectPublicKeyInfo in DER.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub public_key: Vec<u8>,
    /// Who created it.
    #[n(3)]
    pub created_by: CallerName,
    /// When it was created.
    #[n(4)]
    pub created_ms: UnixMs,
    /// When it becomes valid.
    #[n(5)]
    pub not_before_ms: UnixMs,
    /// When it expires.
    #[n(6)]
    pub not_after_ms: UnixMs,
}

impl ClientKey {
    /// Most client keys of one access point, including expired ones.
    pub const PER_ACCESS_POINT_MAX: usize = 3;
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"client-key/";

    /// Deletes the client key, and adds it to [`DeletedClientKeys`].
    pub fn revoke(&self, state: &mut dyn Write) -> Result<(), Fault> {
        if rules(state)?.has_access_rules() {
            let mut deleted = DeletedClientKeys::load(state, &())?.unwrap_or_default();
            deleted.keys.insert(0, (self.id, self.access_point.clone()));
            deleted.keys.truncate(DeletedClientKeys::MAX);
            deleted.store(state);
        }
        let now_ms = now_ms(state)?;
        Stamp::Revoked.set(state, &self.id, now_ms)?;
        Self::remove(state, &self.id)
    }

    /// Reads the client keys of one access point or of all, ordered by id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn stored(
        state: &(impl Read + ?Sized),
        access_point: Option<&CallerName>,
    ) -> Result<Vec<Self>, Fault> {
        match access_point {
            Some(name) => Self::lookup(state, &name_term(name), usize::MAX),
            None => Self::list(state, Self::PREFIX, &[], usize::MAX),
        }
    }

    /// Reads the client keys of a page's access points, ordered by access point and id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_page(
        state: &(impl Read + ?Sized),
        page: &DefinitionPage<AccessPoint>,
    ) -> Result<Vec<Self>, Fault> {
        let mut keys = Vec::new();
        for name in page.entries.keys() {
            keys.extend(Self::stored(state, Some(name))?);
        }
        Ok(keys)
    }
}

impl Indexed for ClientKey {
    const ROWS: &'static [u8] = Self::PREFIX;

    fn terms(&self) -> Vec<Vec<u8>> {
        vec![name_term(&self.access_point)]
    }
}

impl_record!(ClientKey in Cluster, id: ClientKeyId => [Self::PREFIX, id.0.as_bytes()]);

/// The client keys that were deleted last, so that audit records can name the owner of a key that
/// is still in use. Row of the cluster table: `deleted-client-keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct DeletedClientKeys {
    /// Each id with its access point, newest first.
    #[n(0)]
    pub keys: Vec<(ClientKeyId, CallerName)>,
}

impl DeletedClientKeys {
    /// Most entries that are kept.
    pub const MAX: usize = 256;
}

impl_record!(DeletedClientKeys in Cluster, b"deleted-client-keys");
