//! Use of keys: `twinkeep.v1.CryptoService`.
//!
//! Every handler checks sizes and checksums, authorizes the key, opens it with [`Crypto::ready`],
//! and calls the backend. The pipeline then rechecks the key. The frequent operations declare
//! these steps through `single_key`, which also runs them on the short path.

mod data_key;
mod encrypt;
mod export;
mod key_pair;
mod mac;
mod public_key;
mod random;
mod secret;
mod shared_secret;
mod sign;
mod single_key;
mod sizes;
mod version;

use std::borrow::Cow;
use std::sync::Arc;

use tokio::sync::Semaphore;
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::record::{BackendKind, KeyRecord, KeyVersionRecord, Origin};
use twinkeep_crypto::{Call, KeyHandle, SoftwareBackend, transit};
use twinkeep_pipeline::Authorized;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{CATCH_UPS_MAX, DURABLE_WAITS_MAX, Work, cost};
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::{Backend, Backends, Ports};
use twinkeep_pipeline::state::records::Cached;

use self::version::Version;
use crate::maintenance::objects::EncryptionCounter;

/// `twinkeep.v1.CryptoService`. Cheap to clone: each stream has one.
#[derive(Clone)]
pub struct Crypto {
    backends: Backends,
    counter: Arc<EncryptionCounter>,
    /// Permits for calls that wait until their key may be used.
    durable_waits: Arc<Semaphore>,
    /// Bounds the work that ciphertexts with unknown versions cause on the leader.
    catch_ups: Arc<Semaphore>,
}

/// A key that the call is authorized for.
type AuthorizedKey<'a> = Authorized<'a, Cached<KeyRecord>>;

/// The usage, version and algorithm that a call needs from a key.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyRequest<'a> {
    usage: KeyUsage,
    version: Version<'a>,
    /// On the wire; 0 takes the key's default.
    algorithm: i32,
    work: Work,
}

impl<'a> KeyRequest<'a> {
    fn for_encryption(version: u32, algorithm: i32) -> Self {
        let version = Version::for_output(version);
        Self { usage: KeyUsage::EncryptDecrypt, version, algorithm, work: Work::Light }
    }

    /// Checks the key's state and usage, and applies its defaults.
    fn resolve(
        self,
        authorized: &AuthorizedKey<'_>,
    ) -> Result<(Algorithm, Version<'a>), CallError> {
        authorized.check_enabled()?;
        let (key, wanted) = (authorized.resource(), self.usage);
        let default = match key.lifecycle.transit {
            Some(_) => transit::default_algorithm(key.spec, wanted),
            None => (key.usage == wanted).then(|| key.spec.algorithms(wanted)[0]),
        };
        let Some(default) = default else {
            return Err(CallError::WrongUsage { key: key.id, usage: key.usage, wanted });
        };
        let algorithm = Algorithm::optional("algorithm", self.algorithm)?.unwrap_or(default);
        let is_envelope = default == Algorithm::SymmetricDefault;
        let version = match self.version {
            Version::Primary if is_envelope => Version::NewestUsable,
            version => version,
        };
        Ok((algorithm, version))
    }

    /// Returns the spec of the material that is used. The MACs of a transit key do not use its key
    /// pair.
    fn spec(self, key: &KeyRecord) -> KeySpec {
        if self.usage == KeyUsage::GenerateVerifyMac { KeySpec::Hmac256 } else { key.spec }
    }

    fn cost(self, key: &KeyRecord) -> u32 {
        cost(self.spec(key), self.work)
    }

    /// Charges the use of a version to the call's batch, and notes it in the audit record.
    fn account(
        self,
        authorized: &AuthorizedKey<'_>,
        algorithm: Algorithm,
        version: &KeyVersionRecord,
    ) -> Result<(), CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        call.charge(self.cost(key))?;
        call.audit_record().annotate(|fields| {
            fields.algorithm = Some(algorithm);
            fields.backend = Some(version.backend.as_str());
            fields.version(key.id, version.number);
        });
        call.audit_record().works_on(version.backend);
        if self.spec(key).is_asymmetric() && self.work == Work::Private {
            call.audit_record().uses_private_key();
        }
        Ok(())
    }

    fn prepared<'b>(
        self,
        authorized: &AuthorizedKey<'_>,
        algorithm: Algorithm,
        version: Cached<KeyVersionRecord>,
        (backend, handle): (Backend<'b>, KeyHandle),
    ) -> PreparedKey<'b> {
        let spec = authorized.resource().spec;
        let generates_ivs = spec == KeySpec::Aes256Gcm
            || (version.backend == BackendKind::Pkcs11 && spec.makes_envelopes());
        PreparedKey {
            ids: None,
            counts_encryptions: generates_ivs && self.work == Work::Light,
            backend,
            version,
            algorithm,
            call: backend_call(authorized),
            transit: transit::Version::of(&handle).cloned(),
            handle,
        }
    }
}

fn backend_call(key: &AuthorizedKey<'_>) -> Call {
    Call::until(key.call().deadline()).of(key.call().share())
}

/// Refuses a derivation context that would select no subkey, and so separate nothing.
fn check_derivation(
    key: &AuthorizedKey<'_>,
    version: &KeyVersionRecord,
    derivation_context: &[u8],
) -> Result<(), CallError> {
    // Vault ignores such a context, so its callers send one for imported data, as `migrate` does.
    let is_accepted = derivation_context.is_empty()
        || key.call().audit_record().ignores_unused_context
        || key
            .resource()
            .lifecycle
            .transit
            .is_some_and(|transit| transit.derived || version.origin == Some(Origin::External));
    if is_accepted {
        return Ok(());
    }
    let problem = format!(
        "{} is not a derived key; omit this field, and bind data with an encryption context",
        version.key
    );
    Err(Invalid::Text { field: "derivation_context", problem }.into())
}

/// The key under which a call encrypts, as on the wire.
#[derive(Clone, Copy)]
struct Target<'a> {
    key_id: &'a str,
    version: u32,
    derivation_context: &'a [u8],
}

impl<'a> Target<'a> {
    const fn new(key_id: &'a str, version: u32, derivation_context: &'a [u8]) -> Self {
        Self { key_id, version, derivation_context }
    }

    const fn primary(key_id: &'a str) -> Self {
        Self::new(key_id, 0, &[])
    }
}

/// A key that may be used, open.
struct PreparedKey<'a> {
    version: Cached<KeyVersionRecord>,
    algorithm: Algorithm,
    backend: Backend<'a>,
    call: Call,
    handle: KeyHandle,
    /// Present for a transit key.
    transit: Option<Arc<transit::Version>>,
    /// Whether its result counts among the encryptions that the version bears.
    counts_encryptions: bool,
    /// The key id and version id, formatted once for the responses of a group.
    ids: Option<(String, String)>,
}

impl PreparedKey<'_> {
    /// Selects the part of a transit key that encrypts or signs. Its handle is unusable until then.
    fn select(
        mut self,
        key: &AuthorizedKey<'_>,
        usage: KeyUsage,
        derivation_context: &[u8],
    ) -> Result<Self, CallError> {
        check_derivation(key, &self.version, derivation_context)?;
        if let Some(transit) = &self.transit
            && usage != KeyUsage::GenerateVerifyMac
        {
            self.handle = transit.key(usage, derivation_context)?;
        }
        Ok(self)
    }

    fn handle(&self) -> &KeyHandle {
        &self.handle
    }

    fn key_id(&self) -> String {
        self.ids.as_ref().map_or_else(|| self.version.key.to_string(), |(key, _)| key.clone())
    }

    fn version_id(&self) -> String {
        self.ids.as_ref().map_or_else(|| self.version.id.to_string(), |(_, id)| id.clone())
    }
}

impl Crypto {
    pub(crate) fn new(counter: Arc<EncryptionCounter>, ports: &Ports) -> Self {
        let backends = ports.backends.clone();
        let durable_waits = Arc::new(Semaphore::new(DURABLE_WAITS_MAX));
        let catch_ups = Arc::new(Semaphore::new(CATCH_UPS_MAX));
        Self { backends, counter, durable_waits, catch_ups }
    }

    /// Checks that a key may be used, and opens it.
    async fn ready(
        &self,
        authorized: &AuthorizedKey<'_>,
        key_request: KeyRequest<'_>,
    ) -> Result<PreparedKey<'_>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        let (algorithm, version) = key_request.resolve(authorized)?;
        let version = self.usable_version(call, key, version).await?;
        key_request.account(authorized, algorithm, &version)?;
        let opened = authorized.open(&self.backends, backend_call(authorized), &version).await?;
        Ok(key_request.prepared(authorized, algorithm, version, opened))
    }

    /// As [`Self::ready`], or `None` if opening or using the key may wait.
    fn ready_now(
        &self,
        authorized: &AuthorizedKey<'_>,
        key_request: KeyRequest<'_>,
    ) -> Result<Option<PreparedKey<'_>>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        if !SoftwareBackend::never_waits(key_request.spec(key)) {
            return Ok(None);
        }
        let (algorithm, version) = key_request.resolve(authorized)?;
        let version = match version::usable_now(call, key, version)? {
            Some(version) if version.backend == BackendKind::Software => version,
            _ => return Ok(None),
        };
        let account = || key_request.account(authorized, algorithm, &version);
        let Some(handle) = authorized.find_open(&version, account)? else { return Ok(None) };
        let opened = (Cow::Borrowed(&self.backends.software), handle);
        Ok(Some(key_request.prepared(authorized, algorithm, version, opened)))
    }

    /// Counts an encryption against its key version's limit, if that has one.
    fn count(&self, ready: &PreparedKey<'_>) -> Result<(), CallError> {
        if ready.counts_encryptions { self.counter.count(&ready.version) } else { Ok(()) }
    }
}
