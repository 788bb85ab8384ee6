//! Use of keys: `twinkeep.v1.CryptoService`.
//!
//! Every call goes the same way: sizes and checksums, then the key ([`Entered::on_key`]), then
//! [`Crypto::ready`], which refuses a key that may not be used and opens it, then the backend, then
//! [`Ground::check`], and only then the answer.

mod data_key;
mod encrypt;
mod mac;
mod public_key;
mod random;
mod sign;

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeyState, KeyUsage};
use twinkeep_core::record::{BackendKind, KeyRecord, KeyVersionRecord, Origin, Record as _};
use twinkeep_crypto::{Call, KeyHandle};
use twinkeep_proto::v1::CryptoStreamRequest;
use twinkeep_proto::v1::crypto_service_server::CryptoService;

use crate::authorize::{Authorized, Entered, Gate};
use crate::convert::Wire as _;
use crate::error::CallError;
use crate::field;
use crate::ground::Ground;
use crate::grpc::forward;
use crate::handles::{Handles, Opened};
use crate::hardware::{Tally, may_exist_elsewhere};
use crate::limits::{
    CATCH_UPS_MAX, DURABLE_WAIT_MAX, DURABLE_WAITS_MAX, KEY_VERSIONS_MAX, Work, cost,
};
use crate::operation::Operation;
use crate::ports::{Backend, Backends, Freshness, Ports, check_connected};
use crate::records::Kept;
use crate::stream::{self, Driver};

/// `twinkeep.v1.CryptoService`. Cheap to clone: each stream has one.
#[derive(Clone)]
pub(crate) struct Crypto {
    gate: Arc<Gate>,
    handles: Arc<Handles>,
    backends: Backends,
    tally: Arc<Tally>,
    stop: CancellationToken,
    /// Places for calls that wait until their key may be used.
    durable_waits: Arc<Semaphore>,
    /// Bounds the work that ciphertexts with unknown versions cause on the leader.
    catch_ups: Arc<Semaphore>,
}

/// What a call wants of a key.
struct Want<'a> {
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
struct Ready<'a> {
    key: Kept<KeyRecord>,
    version: Kept<KeyVersionRecord>,
    algorithm: Algorithm,
    backend: Backend<'a>,
    call: Call,
    opened: Opened,
    ground: Ground,
    /// Whether its result counts among the encryptions that the version bears.
    wears: bool,
}

impl Ready<'_> {
    fn handle(&self) -> &KeyHandle {
        &self.opened.handle
    }

    fn key_id(&self) -> String {
        self.key.id.to_string()
    }

    fn version_id(&self) -> String {
        self.version.id.to_string()
    }
}

impl Crypto {
    pub(crate) fn new(
        gate: Arc<Gate>,
        handles: Arc<Handles>,
        tally: Arc<Tally>,
        ports: &Ports,
    ) -> Self {
        let (backends, stop) = (ports.backends.clone(), ports.stop.clone());
        let durable_waits = Arc::new(Semaphore::new(DURABLE_WAITS_MAX));
        let catch_ups = Arc::new(Semaphore::new(CATCH_UPS_MAX));
        Self { gate, handles, backends, tally, stop, durable_waits, catch_ups }
    }

    /// Refuses a version that the wrong loss could still take away: what was made with it would stay. Waits first: another
    /// node may let it be used already, and what a caller has from there is to be used here at once.
    async fn durable<O: Operation>(
        &self,
        call: &Entered<O>,
        version: &KeyVersionRecord,
    ) -> Result<(), CallError> {
        let (control, index) = (call.records().control(), version.created_index);
        if index <= control.usable_up_to() {
            return Ok(());
        }
        if let Ok(_place) = self.durable_waits.try_acquire()
            && control.wait_usable(index, call.patience(DURABLE_WAIT_MAX)).await
        {
            return Ok(());
        }
        Err(CallError::NotDurableYet { key: version.key, version: version.number })
    }

    /// Learns of a software key's rotation that other nodes may have applied already. If the leader cannot be asked, the ciphertext
    /// may be valid, and the call fails in a way that clients retry elsewhere.
    async fn catch_up<O: Operation>(
        &self,
        call: &Entered<O>,
        key: &KeyRecord,
        version: KeyVersionNumber,
    ) -> Result<(), CallError> {
        if version.get() > KEY_VERSIONS_MAX || primary(call, key)?.backend != BackendKind::Software
        {
            return Ok(());
        }
        let (control, deadline) = (call.records().control(), call.patience(DURABLE_WAIT_MAX));
        if control.freshness() == Freshness::Fresh
            && let Ok(Ok(_permit)) = timeout_at(deadline.into(), self.catch_ups.acquire()).await
            // The call before this one may have caught up already.
            && (call.records().version(key.id, version)?.is_some() || control.catch_up(deadline).await.is_ok())
        {
            return Ok(());
        }
        Err(CallError::VersionNotSeen { key: key.id, version })
    }

    /// Makes a key ready for use, or says why it may not be used.
    async fn ready<O: Operation>(
        &self,
        authorized: &Authorized<'_, O, Kept<KeyRecord>>,
        want: Want<'_>,
    ) -> Result<Ready<'_>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource().clone());
        usable(&key, want.usage)?;
        let algorithm = Algorithm::optional("algorithm", want.algorithm)?;
        let algorithm = algorithm.unwrap_or(key.spec.algorithms(key.usage)[0]);
        if let Version::OfCiphertext(number) = want.version
            && number > key.primary
        {
            Box::pin(self.catch_up(call, &key, number)).await?;
        }
        let version = version(call, &key, want.version)?;
        self.durable(call, &version).await?;
        call.charge(cost(key.spec, want.work))?;
        call.draft().tell(|about| {
            about.algorithm = Some(algorithm);
            about.backend = Some(version.backend.as_str());
            about.version(key.id, version.number);
        });
        call.draft().works_on(version.backend);
        if key.spec.is_asymmetric() && want.work == Work::Private {
            call.draft().uses_private_key();
        }
        let backend_call = Call::until(call.deadline()).of(call.share());
        let mut ground = ground(call, &key, &version)?;
        let backend = self.backends.of(&ground.instance)?;
        let opened = self.handles.open(backend_call, &**backend, &key, &version).await?;
        ground.opened = Some(opened.clone());
        let wears = version.backend == BackendKind::Pkcs11
            && key.spec.makes_envelopes()
            && want.work == Work::Light;
        Ok(Ready { wears, backend, key, version, algorithm, call: backend_call, opened, ground })
    }

    /// Lets a result go if what it rests on has not moved.
    fn settle<O: Operation>(&self, call: &Entered<O>, ready: &Ready<'_>) -> Result<(), CallError> {
        if ready.wears {
            self.tally.count(&ready.version)?;
        }
        ready.ground.check(call, &self.handles)
    }
}

fn usable(key: &KeyRecord, wanted: KeyUsage) -> Result<(), CallError> {
    if key.state != KeyState::Enabled {
        return Err(CallError::KeyUnusable { key: key.id, state: key.state });
    }
    if key.usage != wanted {
        return Err(CallError::WrongUsage { key: key.id, usage: key.usage, wanted });
    }
    Ok(())
}

fn ground<O: Operation>(
    call: &Entered<O>,
    key: &Kept<KeyRecord>,
    version: &Kept<KeyVersionRecord>,
) -> Result<Ground, CallError> {
    let instance = call.records().instance(key.instance)?;
    let instance = instance.ok_or_else(|| CallError::Missing(key.instance.to_string()))?;
    check_connected(&instance)?;
    Ok(Ground { key: key.clone(), version: version.clone(), instance, opened: None })
}

fn version<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
    wanted: Version<'_>,
) -> Result<Kept<KeyVersionRecord>, CallError> {
    match wanted {
        Version::Primary | Version::Id("") => newest_usable(call, key),
        Version::Id(text) => version_by_id(call, key, field::parse("key_version_id", text)?),
        Version::OfCiphertext(number) => call
            .records()
            .version(key.id, number)?
            .map_or_else(|| Err(unknown_version(call, key, number)), Ok),
    }
}

/// Returns the primary version, or the one before it while a rotation is not durable yet: keys are rotated when they are busiest.
fn newest_usable<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
) -> Result<Kept<KeyVersionRecord>, CallError> {
    let primary = primary(call, key)?;
    match KeyVersionNumber::new(key.primary.get() - 1) {
        Ok(before) if primary.created_index > call.records().control().usable_up_to() => {
            Ok(call.records().version(key.id, before)?.unwrap_or(primary))
        }
        _ => Ok(primary),
    }
}

/// A key that rotates may have a version that other nodes know of already, and a good ciphertext must not be called invalid.
/// Nor may a forged one be called unavailable by a node that can tell: clients would hold that against the node.
fn unknown_version<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
    version: KeyVersionNumber,
) -> CallError {
    let rotates = primary(call, key).is_ok_and(|primary| primary.origin == Some(Origin::Hsm));
    match rotates.then(|| may_exist_elsewhere(call.records().control().as_ref(), key.id, version)) {
        None | Some(Ok(false)) => CallError::InvalidCiphertext,
        Some(Ok(true)) => CallError::NotDurableYet { key: key.id, version },
        Some(Err(error)) => error,
    }
}

fn primary<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
) -> Result<Kept<KeyVersionRecord>, CallError> {
    let record = call.records().version(key.id, key.primary)?;
    record.ok_or_else(|| CallError::Missing(format!("{} version {}", key.id, key.primary)))
}

fn version_by_id<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
    id: KeyVersionId,
) -> Result<Kept<KeyVersionRecord>, CallError> {
    let primary = primary(call, key)?;
    if primary.id == id {
        return Ok(primary);
    }
    let all = versions(call, key.id)?;
    let number = all.into_iter().find(|version| version.id == id).map(|version| version.number);
    let found = number.map(|number| call.records().version(key.id, number)).transpose()?.flatten();
    found.ok_or_else(|| CallError::NotFound { what: "key version", id: id.to_string() })
}

/// Returns all versions of a key, oldest first.
pub(crate) fn versions<O: Operation>(
    call: &Entered<O>,
    key: KeyId,
) -> Result<Vec<KeyVersionRecord>, CallError> {
    let view = call.records().control().view();
    Ok(KeyVersionRecord::list(&*view, key.as_bytes(), &[], usize::MAX)?)
}

twinkeep_proto::crypto_service_rpcs!(forward { CryptoService for Crypto
    type CryptoStreamStream = Driver;

    async fn crypto_stream(
        &self,
        request: Request<Streaming<CryptoStreamRequest>>,
    ) -> Result<Response<Driver>, Status> {
        stream::open(&self.gate, self, &self.stop, request).await
    }
});
