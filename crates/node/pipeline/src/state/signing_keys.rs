//! The HMAC keys of signed requests, derived from AccessKeys and temporary credentials.
//!
//! A key is cached only after it has verified a request with a valid credential, and in that
//! credential's tenant, so a stranger can neither add nor evict one. It is used while the node has
//! not been sealed and the rows that it was derived from are unchanged. aws-lc wipes it on drop.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use tokio::task::coop::consume_budget;
use twinkeep_core::access_key::{AccessKey, AccessKeyId};
use twinkeep_core::clock::Clock;
use twinkeep_core::login::mac_key_id;
use twinkeep_core::record::{ClusterRecord, Record, RestoreRecord, SealedRecord};
use twinkeep_core::state::RowMark;
use zeroize::Zeroizing;

use crate::ports::{KeyCustody, Ports};
use crate::state::cache::Bounded;
use crate::state::logins::ShortLived;
use crate::state::records::{Records, Stamped};
use crate::state::tenant::Tenant;

/// Room for about 10,000 keys.
const CACHE_BYTES: usize = 16 << 20;
/// Removes the keys of past days and expired sessions. A key in use is derived again.
const AGE_MAX: Duration = Duration::from_hours(1);

/// How a signing key is derived from a secret. A scope is the day, region, service and terminator,
/// separated by `/`.
#[derive(Debug, Clone, Copy)]
pub enum Scheme<'a> {
    /// AWS Signature Version 4, with its scope.
    Aws4(&'a str),
    /// Alibaba's HMAC-SHA1.
    Sha1,
    /// Alibaba's ACS3-HMAC-SHA256.
    Acs3,
    /// Alibaba's ACS4-HMAC-SHA256, with its scope.
    Acs4(&'a str),
}

impl Scheme<'_> {
    pub(crate) fn derive(self, secret: &[u8]) -> hmac::Key {
        let sha256 = |key: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, key);
        let scoped = |prefix: &[u8], scope: &str| {
            let first = sha256(&Zeroizing::new([prefix, secret].concat()));
            scope
                .split('/')
                .fold(first, |key, part| sha256(hmac::sign(&key, part.as_bytes()).as_ref()))
        };
        match self {
            Self::Aws4(scope) => scoped(b"AWS4", scope),
            Self::Sha1 => {
                let key = Zeroizing::new([secret, b"&"].concat());
                hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key)
            }
            Self::Acs3 => sha256(secret),
            Self::Acs4(scope) => scoped(b"aliyun_v4", scope),
        }
    }

    fn cache_key(self, id: &AccessKeyId) -> String {
        let (scheme, scope) = match self {
            Self::Aws4(scope) => ("/aws4/", scope),
            Self::Sha1 => ("/sha1/", ""),
            Self::Acs3 => ("/acs3/", ""),
            Self::Acs4(scope) => ("/acs4/", scope),
        };
        [id.as_str(), scheme, scope].concat()
    }
}

/// The signature of a request, not yet verified.
pub struct Signature<'a> {
    /// How its key is derived.
    pub scheme: Scheme<'a>,
    /// What it must cover.
    pub string_to_sign: Vec<u8>,
    /// The MAC that the request carries.
    pub mac: Vec<u8>,
}

impl Signature<'_> {
    /// Verifies it with a secret, without the cache.
    #[must_use]
    pub fn matches_secret(&self, secret: &[u8]) -> bool {
        self.matches(&self.scheme.derive(secret))
    }

    /// Compares in constant time.
    pub(crate) fn matches(&self, key: &hmac::Key) -> bool {
        hmac::verify(key, &self.string_to_sign, &self.mac).is_ok()
    }
}

/// Why a signature is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureError {
    /// The AccessKey does not exist or is revoked, or the session token is not its own.
    Unknown,
    /// The sender lacks the secret, or the request was changed.
    Mismatch,
    /// This node cannot tell, because it is sealed or its state may be old.
    Unavailable,
}

/// The state that a key is derived from. It is noted before that state is read.
pub(crate) struct Origin {
    generation: u64,
    rows: Vec<Stamped>,
    /// By [`Clock::elapsed`].
    noted_at: Duration,
}

/// What an authentic session token stands for.
pub(crate) struct Session {
    pub(crate) token: Zeroizing<String>,
    /// The bearer token with the same claims.
    pub(crate) bearer: Zeroizing<String>,
    pub(crate) state: Arc<ShortLived>,
}

pub(crate) struct SigningKey {
    pub(crate) key: hmac::Key,
    /// Set for temporary credentials.
    pub(crate) session: Option<Session>,
    name: String,
    origin: Origin,
}

/// The signing keys that were used lately.
pub struct SigningKeys {
    custody: Arc<dyn KeyCustody>,
    clock: Arc<dyn Clock>,
    keys: Bounded<String, Arc<SigningKey>>,
}

impl SigningKeys {
    pub(super) fn new(ports: &Ports) -> Self {
        let bytes = |key: &Arc<SigningKey>| {
            let session = |one: &Session| 2 * one.token.len() + one.state.heap_bytes();
            size_of::<SigningKey>() + 2 * key.name.len() + key.session.as_ref().map_or(0, session)
        };
        Self {
            custody: Arc::clone(&ports.custody),
            clock: Arc::clone(&ports.clock),
            keys: Bounded::with_budget("signing_keys", CACHE_BYTES, bytes),
        }
    }

    /// Verifies a signature of an AccessKey that is not revoked.
    pub fn verify(
        &self,
        AccessKey { id, caller, .. }: &AccessKey,
        signature: &Signature<'_>,
        records: &Records,
    ) -> Result<(), SignatureError> {
        if let Some(cached) = self.find(id, signature.scheme, records) {
            return signature.matches(&cached.key).then_some(()).ok_or(SignatureError::Mismatch);
        }
        // A revocation deletes this row.
        let origin = self.origin(vec![secret_row(id, records)])?;
        let secret = self.custody.open_access_key(&*records.control().view(), id);
        let secret =
            secret.map_err(|_| SignatureError::Unavailable)?.ok_or(SignatureError::Unknown)?;
        let key = signature.scheme.derive(secret.danger_expose());
        if !signature.matches(&key) {
            return Err(SignatureError::Mismatch);
        }
        let name = signature.scheme.cache_key(id);
        self.keep(
            SigningKey { key, session: None, name, origin },
            records.tenant_of(caller),
            records,
        );
        Ok(())
    }

    /// Returns the number of cached keys.
    pub fn count(&self) -> usize {
        self.keys.values().count()
    }

    /// Drops the keys of revoked credentials, and old keys.
    pub async fn forget_outdated(&self, records: &Records) {
        let now = self.clock.elapsed();
        for key in self.keys.values() {
            if !self.is_valid(&key, records) || key.origin.noted_at + AGE_MAX < now {
                self.keys.remove(&key.name);
            }
            drop(key);
            consume_budget().await;
        }
    }

    pub(super) fn forget_all(&self) {
        self.keys.clear();
    }

    pub(crate) fn find(
        &self,
        id: &AccessKeyId,
        scheme: Scheme<'_>,
        records: &Records,
    ) -> Option<Arc<SigningKey>> {
        self.keys.get(&scheme.cache_key(id)).filter(|key| self.is_valid(key, records))
    }

    /// Notes the rows that [`super::logins::mac_key`] reads.
    pub(crate) fn session_origin(&self, records: &Records) -> Result<Origin, SignatureError> {
        self.origin(vec![
            secret_row(&mac_key_id(), records),
            row::<ClusterRecord>(&(), records),
            row::<RestoreRecord>(&(), records),
        ])
    }

    /// Caches the key of a session that has just been accepted.
    pub(crate) fn keep_session(
        &self,
        (scheme, key): (Scheme<'_>, hmac::Key),
        session: Session,
        origin: Origin,
        records: &Records,
    ) {
        let claims = &session.state.claims;
        let (name, tenant) =
            (scheme.cache_key(&claims.access_key_id()), Tenant::of(claims.tenant()));
        self.keep(SigningKey { key, session: Some(session), name, origin }, tenant, records);
    }

    fn origin(&self, rows: Vec<Stamped>) -> Result<Origin, SignatureError> {
        let generation = self.custody.generation().ok_or(SignatureError::Unavailable)?;
        Ok(Origin { generation, rows, noted_at: self.clock.elapsed() })
    }

    /// A seal clears the cache after it ends the custody's generation, so either the seal removes
    /// this key or this function does.
    fn keep(&self, key: SigningKey, tenant: Tenant, records: &Records) {
        let key = Arc::new(key);
        self.keys.insert(key.name.clone(), Arc::clone(&key), tenant);
        if !self.is_valid(&key, records) {
            self.keys.remove(&key.name);
        }
    }

    fn is_valid(&self, key: &SigningKey, records: &Records) -> bool {
        self.custody.generation() == Some(key.origin.generation)
            && key.origin.rows.iter().all(|row| row.holds(&**records.control()))
            && key.session.as_ref().is_none_or(|session| session.state.is_current(records))
    }
}

fn secret_row(id: &AccessKeyId, records: &Records) -> Stamped {
    row::<SealedRecord>(&AccessKey::secret_id(id), records)
}

fn row<R: Record>(id: &R::Id, records: &Records) -> Stamped {
    Stamped::now(&**records.control(), RowMark::of(R::TABLE, &R::row(id)))
}
