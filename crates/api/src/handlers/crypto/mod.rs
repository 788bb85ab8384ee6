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

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::timeout_at;
use twinkeep_core::id::{KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::record::{
    BackendKind, ClusterRecord, ClusterVersion, KeyRecord, KeyVersionRecord, Origin,
};
use twinkeep_core::recovery::{may_be_lost, reserved_key_versions};
use twinkeep_crypto::{Call, KeyHandle};

use super::objects::{EncryptionCounter, may_exist_elsewhere};
use crate::error::CallError;
use crate::limits::{
    CATCH_UPS_MAX, DURABLE_WAIT_MAX, DURABLE_WAITS_MAX, KEY_VERSIONS_MAX, Work, cost,
};
use crate::parse::field;
use crate::parse::wire::Wire as _;
use crate::pipeline::{AdmittedCall, Authorized};
use crate::ports::{Backend, Backends, Freshness, Ports};
use crate::state::records::Cached;

/// `twinkeep.v1.CryptoService`. Cheap to clone: each stream has one.
#[derive(Clone)]
pub(crate) struct Crypto {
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

/// Which version of a key a call wants.
#[derive(Clone, Copy)]
enum Version<'a> {
    Primary,
    /// As on the wire; empty takes the primary one.
    Id(&'a str),
    /// As a ciphertext names it.
    OfCiphertext(KeyVersionNumber),
}

/// A key that may be used, open.
struct PreparedKey<'a> {
    version: Cached<KeyVersionRecord>,
    algorithm: Algorithm,
    backend: Backend<'a>,
    call: Call,
    handle: KeyHandle,
    /// Whether its result counts among the encryptions that the version bears.
    counts_encryptions: bool,
}

impl PreparedKey<'_> {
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

    /// Refuses a version that is not yet durable in every zone: a zone loss could still destroy it,
    /// while its ciphertexts and signatures would remain. Waits first, because another node may
    /// already allow the version, and results from that node must be usable here immediately.
    async fn durable(
        &self,
        call: &AdmittedCall,
        version: &KeyVersionRecord,
    ) -> Result<(), CallError> {
        let (control, index) = (call.records().control(), version.created_index);
        if index <= control.usable_up_to() {
            return Ok(());
        }
        let deadline = call.wait_deadline(DURABLE_WAIT_MAX);
        if let Ok(_permit) = self.durable_waits.try_acquire()
            && call.wait_for_state(control.wait_usable(index, deadline)).await?
        {
            return Ok(());
        }
        Err(CallError::NotDurableYet { key: version.key, version: version.number })
    }

    /// Catches up with a software key's rotation that other nodes may have applied already. If the
    /// leader is unreachable, the ciphertext may be valid, so the call fails with an error that
    /// clients retry on another node.
    async fn catch_up(
        &self,
        call: &AdmittedCall,
        key: &KeyRecord,
        version: KeyVersionNumber,
    ) -> Result<(), CallError> {
        if !is_reachable_by_rotation(call, version)?
            || call.records().primary(key)?.backend != BackendKind::Software
        {
            return Ok(());
        }
        let (control, deadline) = (call.records().control(), call.wait_deadline(DURABLE_WAIT_MAX));
        if control.freshness() == Freshness::Fresh
            && let Ok(Ok(_permit)) = timeout_at(deadline.into(), self.catch_ups.acquire()).await
            // The call before this one may have caught up already.
            && (call.records().version(key, version)?.is_some() || control.catch_up(deadline).await.is_ok())
        {
            return Ok(());
        }
        Err(CallError::VersionNotSeen { key: key.id, version })
    }

    /// Checks that a key may be used, and opens it.
    async fn ready(
        &self,
        authorized: &Authorized<'_, Cached<KeyRecord>>,
        key_request: KeyRequest<'_>,
    ) -> Result<PreparedKey<'_>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        authorized.check_enabled()?;
        if key.usage != key_request.usage {
            return Err(CallError::WrongUsage {
                key: key.id,
                usage: key.usage,
                wanted: key_request.usage,
            });
        }
        let algorithm = Algorithm::optional("algorithm", key_request.algorithm)?;
        let algorithm = algorithm.unwrap_or(key.spec.algorithms(key.usage)[0]);
        if let Version::OfCiphertext(number) = key_request.version
            && number > key.primary
        {
            call.wait_for_state(Box::pin(self.catch_up(call, key, number))).await??;
        }
        let version = version(call, key, key_request.version)?;
        self.durable(call, &version).await?;
        call.charge(cost(key.spec, key_request.work))?;
        call.audit_record().annotate(|fields| {
            fields.algorithm = Some(algorithm);
            fields.backend = Some(version.backend.as_str());
            fields.version(key.id, version.number);
        });
        call.audit_record().works_on(version.backend);
        if key.spec.is_asymmetric() && key_request.work == Work::Private {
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
            handle,
        })
    }

    /// Counts an encryption against its key version's limit, if that has one.
    fn count(&self, ready: &PreparedKey<'_>) -> Result<(), CallError> {
        if ready.counts_encryptions { self.counter.count(&ready.version) } else { Ok(()) }
    }
}

/// Tells whether a software key can have a version with this number.
fn is_reachable_by_rotation(
    call: &AdmittedCall,
    number: KeyVersionNumber,
) -> Result<bool, CallError> {
    let Some(excess @ 1..) = number.get().checked_sub(KEY_VERSIONS_MAX) else { return Ok(true) };
    // Other nodes may have raised the cluster version already.
    let cluster = ClusterRecord { version: ClusterVersion::NEWEST, ..call.records().cluster()? };
    Ok(u64::from(excess) <= reserved_key_versions(&cluster))
}

fn version(
    call: &AdmittedCall,
    key: &KeyRecord,
    wanted: Version<'_>,
) -> Result<Cached<KeyVersionRecord>, CallError> {
    match wanted {
        Version::Primary | Version::Id("") => newest_usable(call, key),
        Version::Id(text) => version_by_id(call, key, field::parse("key_version_id", text)?),
        Version::OfCiphertext(number) => call
            .records()
            .version(key, number)?
            .map_or_else(|| Err(unknown_version(call, key, number)), Ok),
    }
}

/// Returns the primary version, or the one before it while a rotation is not durable yet: keys are
/// rotated when they are busiest.
fn newest_usable(
    call: &AdmittedCall,
    key: &KeyRecord,
) -> Result<Cached<KeyVersionRecord>, CallError> {
    let primary = call.records().primary(key)?;
    let before = match KeyVersionNumber::new(key.primary.get() - 1) {
        Ok(before) if primary.created_index > call.records().control().usable_up_to() => before,
        _ => return Ok(primary),
    };
    if let Some(version) = call.records().version(key, before)? {
        return Ok(version);
    }
    // The first rotation after a restore skips numbers.
    let numbers = call.records().versions(key.id)?.into_iter().map(|version| version.number);
    let Some(before) = numbers.filter(|number| *number < key.primary).max() else {
        return Ok(primary);
    };
    Ok(call.records().version(key, before)?.unwrap_or(primary))
}

/// A rotating key may have a version that only other nodes know so far, and a valid ciphertext must
/// not be reported as invalid. Nor may a node that can tell report a forged one as unavailable:
/// clients would penalize the node.
fn unknown_version(call: &AdmittedCall, key: &KeyRecord, version: KeyVersionNumber) -> CallError {
    let rotates =
        call.records().primary(key).is_ok_and(|primary| primary.origin == Some(Origin::Hsm));
    match rotates.then(|| may_exist_elsewhere(call.records().control().as_ref(), key.id, version)) {
        None | Some(Ok(false)) => match is_lost(call, key, version) {
            Ok(true) => CallError::KeyVersionLost { key: key.id, version },
            Ok(false) => CallError::InvalidCiphertext,
            Err(error) => error,
        },
        Some(Ok(true)) => CallError::NotDurableYet { key: key.id, version },
        Some(Err(error)) => error,
    }
}

/// Tells whether a version that exists nowhere may have been lost in a restore or a recovery.
fn is_lost(
    call: &AdmittedCall,
    key: &KeyRecord,
    version: KeyVersionNumber,
) -> Result<bool, CallError> {
    let cluster = call.records().cluster()?;
    let first = call.records().version(key, KeyVersionNumber::FIRST)?;
    Ok(first.is_some_and(|first| may_be_lost(&cluster, &first, version)))
}

fn version_by_id(
    call: &AdmittedCall,
    key: &KeyRecord,
    id: KeyVersionId,
) -> Result<Cached<KeyVersionRecord>, CallError> {
    let primary = call.records().primary(key)?;
    if primary.id == id {
        return Ok(primary);
    }
    let all = call.records().versions(key.id)?;
    let number = all.into_iter().find(|version| version.id == id).map(|version| version.number);
    let found = number.map(|number| call.records().version(key, number)).transpose()?.flatten();
    found.ok_or_else(|| CallError::NotFound { what: "key version", id: id.to_string() })
}
