//! Use of keys: `twinkeep.v1.CryptoService`.
//!
//! Every handler checks sizes and checksums, authorizes the key, opens it with [`Crypto::ready`],
//! and calls the backend. The pipeline then rechecks the key.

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
mod sizes;
mod version;

use std::sync::Arc;

use tokio::sync::Semaphore;
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::record::{BackendKind, KeyRecord, KeyVersionRecord};
use twinkeep_crypto::{Call, KeyHandle, transit};
use twinkeep_pipeline::Authorized;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{CATCH_UPS_MAX, DURABLE_WAITS_MAX, Work, cost};
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::{Backend, Backends, Ports};
use twinkeep_pipeline::state::records::Cached;

use self::version::Version;
use super::objects::EncryptionCounter;

/// `twinkeep.v1.CryptoService`. Cheap to clone: each stream has one.
#[derive(Clone)]
pub struct Crypto {
    backends: Backends,
    counter: Arc<EncryptionCounter>,
    /// CallerPermits for calls that wait until their key may be used.
    durable_waits: Arc<Semaphore>,
    /// Bounds the work that ciphertexts with unknown versions cause on the leader.
    catch_ups: Arc<Semaphore>,
}

/// The usage, version and algorithm that a call needs from a key.
struct KeyRequest<'a> {
    usage: KeyUsage,
    version: Version<'a>,
    /// On the wire; 0 takes the key's default.
    algorithm: i32,
    work: Work,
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
}

impl PreparedKey<'_> {
    /// Selects the part of a transit key that encrypts or signs. Its handle is unusable until then.
    fn select(mut self, usage: KeyUsage, derivation_context: &[u8]) -> Result<Self, CallError> {
        if let Some(transit) = &self.transit {
            self.handle = transit.key(usage, derivation_context)?;
        }
        Ok(self)
    }

    fn handle(&self) -> &KeyHandle {
        &self.handle
    }

    fn key_id(&self) -> String {
        self.version.key.to_string()
    }

    fn version_id(&self) -> String {
        self.version.id.to_string()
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
        authorized: &Authorized<'_, Cached<KeyRecord>>,
        key_request: KeyRequest<'_>,
    ) -> Result<PreparedKey<'_>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        authorized.check_enabled()?;
        let wanted = key_request.usage;
        let default = match key.lifecycle.transit {
            Some(_) => transit::default_algorithm(key.spec, wanted),
            None => (key.usage == wanted).then(|| key.spec.algorithms(wanted)[0]),
        };
        let Some(default) = default else {
            return Err(CallError::WrongUsage { key: key.id, usage: key.usage, wanted });
        };
        let algorithm = Algorithm::optional("algorithm", key_request.algorithm)?.unwrap_or(default);
        let is_envelope = default == Algorithm::SymmetricDefault;
        let version = match key_request.version {
            Version::Primary if is_envelope => Version::NewestUsable,
            version => version,
        };
        let version = self.usable_version(call, key, version).await?;
        // The MACs of a transit key do not use its key pair.
        let spec = if wanted == KeyUsage::GenerateVerifyMac { KeySpec::Hmac256 } else { key.spec };
        call.charge(cost(spec, key_request.work))?;
        call.audit_record().annotate(|fields| {
            fields.algorithm = Some(algorithm);
            fields.backend = Some(version.backend.as_str());
            fields.version(key.id, version.number);
        });
        call.audit_record().works_on(version.backend);
        if spec.is_asymmetric() && key_request.work == Work::Private {
            call.audit_record().uses_private_key();
        }
        let backend_call = Call::until(call.deadline()).of(call.share());
        let (backend, handle) = authorized.open(&self.backends, backend_call, &version).await?;
        let generates_ivs = key.spec == KeySpec::Aes256Gcm
            || (version.backend == BackendKind::Pkcs11 && key.spec.makes_envelopes());
        let counts_encryptions = generates_ivs && key_request.work == Work::Light;
        Ok(PreparedKey {
            counts_encryptions,
            backend,
            version,
            algorithm,
            call: backend_call,
            transit: transit::Version::of(&handle).cloned(),
            handle,
        })
    }

    /// Counts an encryption against its key version's limit, if that has one.
    fn count(&self, ready: &PreparedKey<'_>) -> Result<(), CallError> {
        if ready.counts_encryptions { self.counter.count(&ready.version) } else { Ok(()) }
    }
}
