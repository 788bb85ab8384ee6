//! [`KeyBackend`] for an HSM. Requests are validated here as far as possible before they reach the
//! HSM.
//!
//! | file        | holds                                            |
//! |-------------|--------------------------------------------------|
//! | `keys.rs`   | creating and verifying keys                      |
//! | `cipher.rs` | envelopes, CBC and ECB, OAEP                     |
//! | `sign.rs`   | signatures and MACs                              |
//!
//! Operations that need only a public key run on the node, and keep working while the HSM is
//! unavailable. No other operation runs on the node.

mod cipher;
mod keys;
mod sign;

use std::sync::Arc;
use std::time::Instant;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use twinkeep_core::hsm::{Findings, Offer};
use twinkeep_core::id::{InstanceId, KeyVersionId};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_crypto::hsm::{EndpointStatus, Hsm, Object};
use twinkeep_crypto::import::{Wrapped, WrappingKey};
use twinkeep_crypto::{
    Call, Capabilities, Custody, Error, Generated, Health, InvalidInput, KeyBackend, KeyCapability,
    KeyHandle, KeyTemplate, Material, Message, Peer, PublicKey, Reply, SharedSecret,
    SoftwareBackend, Verdict,
};
use twinkeep_envelope::hsm::Suite;
use twinkeep_envelope::{Context, SecretBytes};
use zeroize::Zeroizing;

use crate::config::Target;
use crate::endpoint::{Endpoint, Supervisor};
use crate::login::Credential;
use crate::route::Route;
use crate::wire::{self, Job, Known, Operation};

/// The keys of one instance, in its HSM cluster.
pub struct Pkcs11Backend {
    instance: InstanceId,
    route: Route,
    capabilities: Capabilities,
    /// Of new keys that make envelopes.
    pub(crate) suite: Suite,
    /// Holds public keys, and no others.
    public: Arc<SoftwareBackend>,
    closed: CancellationToken,
}

/// What a handle holds. It names no agent, and so outlives any.
enum Key {
    Envelope(Suite),
    Gcm,
    Blocks,
    Mac,
    /// The public half.
    Pair(KeyHandle),
}

impl Pkcs11Backend {
    /// Starts an agent for each endpoint, supervised in `runtime` until this is closed or dropped.
    /// Waits for nothing.
    #[must_use]
    pub fn connect(
        target: &Target,
        findings: &Findings,
        credential: &Arc<Credential>,
        public: Arc<SoftwareBackend>,
        runtime: &Handle,
    ) -> Self {
        let known =
            Known { probe: findings.probe.clone(), bad_tag_code: findings.bad_tag_code.clone() };
        let (endpoints, supervisors): (_, Vec<_>) = target
            .endpoints
            .iter()
            .map(|name| Supervisor::new(name, target, &known, credential))
            .unzip();
        let backend = Self::new(target.instance, Route::Supervised(endpoints), findings, public);
        for supervisor in supervisors {
            runtime.spawn(backend.closed.clone().run_until_cancelled_owned(supervisor.run()));
        }
        backend
    }

    pub(crate) fn new(
        instance: InstanceId,
        route: Route,
        findings: &Findings,
        public: Arc<SoftwareBackend>,
    ) -> Self {
        let capability =
            |Offer { spec, usage, algorithms }| KeyCapability { spec, usage, algorithms };
        let gcm =
            findings.offers.iter().find(|offer| offer.spec == KeySpec::Aes256).map(|offer| Offer {
                spec: KeySpec::Aes256Gcm,
                usage: offer.usage,
                algorithms: vec![Algorithm::AesGcm],
            });
        let capabilities = Capabilities {
            custody: Custody::Kept,
            imports: false,
            keys: findings.offers.iter().cloned().chain(gcm).map(capability).collect(),
            plaintext_bytes_max: findings.data_bytes_max as usize,
            message_bytes_max: findings.data_bytes_max as usize,
        };
        let suite = if findings.derives { Suite::Derived } else { Suite::Direct };
        Self { instance, route, capabilities, suite, public, closed: CancellationToken::new() }
    }

    /// Tells whether a call might wait for an endpoint's first agent.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        matches!(
            &self.route,
            Route::Supervised(endpoints) if endpoints.iter().any(Endpoint::is_starting)
        )
    }

    /// Ends the agents, whoever still holds the backend.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Returns the algorithms that the HSM has for keys of a kind.
    fn offered(&self, template: &KeyTemplate) -> &[Algorithm] {
        let is_its =
            |kind: &&KeyCapability| (kind.spec, kind.usage) == (template.spec, template.usage);
        self.capabilities.keys.iter().find(is_its).map_or(&[], |kind| &kind.algorithms)
    }

    fn unsupported(&self, template: &KeyTemplate, wanted: &'static str) -> Error {
        let names: Vec<_> =
            self.offered(template).iter().map(|algorithm| algorithm.as_str()).collect();
        let names = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
        let offered =
            format!("{names} in this HSM, whose offers `twinkeep instance hsm status` lists");
        Error::Unsupported { spec: template.spec, usage: template.usage, wanted, offered }
    }

    /// What every operation checks first: time left, a handle of ours, an algorithm of the key and
    /// of the operation.
    fn admit<'a>(
        &self,
        call: Call,
        key: &'a KeyHandle,
        usage: KeyUsage,
        algorithm: Algorithm,
    ) -> Result<&'a Key, Error> {
        call.remaining()?;
        let (inside, template) = (key.key()?, key.template());
        let algorithms = match self.offered(template) {
            // An HSM that makes no more keys of a kind may still use those that it has.
            [] => template.spec.algorithms(template.usage),
            offered => offered,
        };
        if template.usage != usage || !algorithms.contains(&algorithm) {
            return Err(self.unsupported(template, algorithm.as_str()));
        }
        Ok(inside)
    }

    async fn operate(
        &self,
        call: Call,
        key: &KeyHandle,
        operation: Operation,
        data: Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        let job = Job::Use { key: key.template().version_id, operation, data };
        Ok(self.route.submit(call, &job).await?.bytes()?)
    }

    fn public_half<'a>(&self, key: &'a KeyHandle) -> Result<&'a KeyHandle, Error> {
        match key.key()? {
            Key::Pair(public) => Ok(public),
            _ => Err(self.unsupported(key.template(), "what a key pair does")),
        }
    }
}

impl Drop for Pkcs11Backend {
    fn drop(&mut self) {
        self.close();
    }
}

impl KeyBackend for Pkcs11Backend {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn probe(&self, call: Call) -> Reply<'_, Health> {
        Reply::later(async move {
            let began = Instant::now();
            self.route.submit(call, &Job::Probe).await?;
            Ok(Health { latency: began.elapsed() })
        })
    }

    fn generate<'a>(&'a self, call: Call, template: &'a KeyTemplate) -> Reply<'a, Generated> {
        Reply::later(
            async move { self.test_new_key(call, &self.make(call, template).await?).await },
        )
    }

    fn import<'a>(&'a self, _: Call, _: &'a KeyTemplate, _: SecretBytes) -> Reply<'a, Generated> {
        Reply::ready(Err(invalid(
            "key material",
            "must be wrapped for import into an HSM; call BeginImport first",
        )))
    }

    fn open<'a>(
        &'a self,
        call: Call,
        template: &'a KeyTemplate,
        material: Material,
    ) -> Reply<'a, KeyHandle> {
        Reply::later(self.verify_check_value(call, template, material))
    }

    fn encrypt<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        plaintext: &'a [u8],
        context: &'a Context<'a>,
    ) -> Reply<'a, Vec<u8>> {
        Reply::later(self.encipher(call, key, algorithm, plaintext, context))
    }

    fn decrypt<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        ciphertext: &'a [u8],
        context: &'a Context<'a>,
    ) -> Reply<'a, Zeroizing<Vec<u8>>> {
        Reply::later(self.decipher(call, key, algorithm, ciphertext, context))
    }

    fn sign<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        message: Message<'a>,
    ) -> Reply<'a, Vec<u8>> {
        Reply::later(self.signature(call, key, KeyUsage::SignVerify, algorithm, message))
    }

    fn verify<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        message: Message<'a>,
        signature: &'a [u8],
    ) -> Reply<'a, Verdict> {
        Reply::begin(|| {
            self.admit(call, key, KeyUsage::SignVerify, algorithm)?;
            Ok(self.public.verify(call, self.public_half(key)?, algorithm, message, signature))
        })
    }

    fn mac<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        message: &'a [u8],
    ) -> Reply<'a, Vec<u8>> {
        Reply::later(self.signature(
            call,
            key,
            KeyUsage::GenerateVerifyMac,
            algorithm,
            Message::Raw(message),
        ))
    }

    fn verify_mac<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        message: &'a [u8],
        mac: &'a [u8],
    ) -> Reply<'a, Verdict> {
        Reply::later(self.compare_mac(call, key, algorithm, message, mac))
    }

    fn derive_shared_secret<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        peer: &'a Peer,
    ) -> Reply<'a, SharedSecret> {
        Reply::later(async move {
            self.admit(call, key, KeyUsage::KeyAgreement, algorithm)?;
            let point = peer.point_on(key.template().spec)?.to_vec();
            self.operate(call, key, Operation::Ecdh, point).await.map(Zeroizing::new)
        })
    }

    fn public_key<'a>(&'a self, call: Call, key: &'a KeyHandle) -> Reply<'a, PublicKey> {
        Reply::begin(|| Ok(self.public.public_key(call, self.public_half(key)?)))
    }

    fn destroy<'a>(&'a self, call: Call, template: &'a KeyTemplate) -> Reply<'a, ()> {
        self.destroy_object(call, template.into())
    }
}

impl Hsm for Pkcs11Backend {
    fn wrapping_key(&self, call: Call, object: Object) -> Reply<'_, WrappingKey> {
        Reply::later(self.make_wrapping_key(call, object))
    }

    fn unwrap<'a>(
        &'a self,
        call: Call,
        template: &'a KeyTemplate,
        with: KeyVersionId,
        wrapped: &'a Wrapped,
    ) -> Reply<'a, Generated> {
        Reply::later(self.import_material(call, template, with, wrapped))
    }

    fn objects(&self, call: Call) -> Reply<'_, Vec<Object>> {
        Reply::later(async move {
            let listed = self.route.submit(call, &Job::List(self.instance)).await?.objects()?;
            Ok(listed.into_iter().map(|(key, id)| Object { key, id }).collect())
        })
    }

    fn destroy_object(&self, call: Call, Object { key, id }: Object) -> Reply<'_, ()> {
        let job = Job::Destroy { id, label: wire::label(self.instance, key) };
        Reply::later(async move { Ok(self.route.submit(call, &job).await.map(drop)?) })
    }

    fn endpoints(&self) -> Vec<EndpointStatus> {
        match &self.route {
            Route::Supervised(endpoints) => endpoints.iter().map(Endpoint::status).collect(),
            Route::Visit(_) => Vec::new(),
        }
    }
}

fn invalid(field: &'static str, problem: &'static str) -> Error {
    InvalidInput::Unfit { field, problem }.into()
}
