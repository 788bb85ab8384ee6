//! Creates keys, and verifies them before use.
//!
//! Only a key's *check value* is stored: the public key of a pair, or a symmetric key's output for
//! a known text. A symmetric key is not used until it has verified that value, so nothing is
//! encrypted under another key with the same id.

use twinkeep_core::id::KeyVersionId;
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_crypto::hsm::Object;
use twinkeep_crypto::import::{Wrapped, WrappingKey};
use twinkeep_crypto::{
    Call, Error, Failure, Generated, InvalidInput, KeyBackend as _, KeyHandle, KeyTemplate,
    Material, Message, Peer, PublicKey, Unavailable,
};
use twinkeep_envelope::Context;
use twinkeep_envelope::hsm::Suite;

use super::{Key, Pkcs11Backend, invalid};
use crate::fault::Kind;
use crate::metrics;
use crate::route::Route;
use crate::wire::{self, Job, NewKey, Purpose, WrappedMaterial};

/// The known text: two blocks of AES. Stored check values rest on it.
const KNOWN: &[u8; 32] = b"twinkeep-hsm-key-check-value-v1.";
/// What RFC 3394 adds to a key.
const KEY_WRAP_OVERHEAD: usize = 8;
const NO_POST_QUANTUM: &str =
    "is not available in a hardware instance; create ML-DSA and ML-KEM keys in a software instance";
const NO_ECDH: &str = "KEY_AGREEMENT is not offered by this HSM for this curve; if the HSM was \
                       connected before cluster version 19, run `twinkeep instance hsm reconnect` \
                       to detect ECDH";

impl Pkcs11Backend {
    /// Has the HSM make a key, which is not tested yet.
    pub(crate) async fn make(
        &self,
        call: Call,
        template: &KeyTemplate,
    ) -> Result<KeyHandle, Error> {
        let public =
            self.route.submit(call, &Job::Generate(self.new_key(template)?)).await?.bytes()?;
        self.handle(call, template, self.suite, &public).await
    }

    /// Tests a new key by use, and returns what is to be stored of it.
    pub(super) async fn test_new_key(
        &self,
        call: Call,
        key: &KeyHandle,
    ) -> Result<Generated, Error> {
        let made =
            self.compute_check_value(call, key, self.first_algorithm(key.template())?).await?;
        if !key.template().spec.is_asymmetric() {
            return Ok(Generated { material: Material::Kept(made), public_key: None });
        }
        let public = self.public_key(call, key).await?;
        Ok(Generated {
            material: Material::Kept(public.as_der().to_vec()),
            public_key: Some(public),
        })
    }

    /// Encrypts, signs or authenticates the known text, sees that this holds, and returns it.
    pub(crate) async fn compute_check_value(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
    ) -> Result<Vec<u8>, Error> {
        let made = match key.template().usage {
            KeyUsage::EncryptDecrypt => {
                self.encrypt(call, key, algorithm, KNOWN, &Context::NONE).await?
            }
            KeyUsage::SignVerify => self.sign(call, key, algorithm, Message::Raw(KNOWN)).await?,
            KeyUsage::GenerateVerifyMac => self.mac(call, key, algorithm, KNOWN).await?,
            // These keys cannot process a text; `holds` tests them with a challenge.
            KeyUsage::KeyAgreement | KeyUsage::EncapsulateDecapsulate => Vec::new(),
        };
        if self.holds(call, key, algorithm, &made).await? {
            Ok(made)
        } else {
            Err(Failure::PairwiseTest.into())
        }
    }

    pub(super) async fn verify_check_value(
        &self,
        call: Call,
        template: &KeyTemplate,
        material: Material,
    ) -> Result<KeyHandle, Error> {
        let Material::Kept(check_value) = material else {
            return Err(invalid("key material", "is not that of a key in an HSM"));
        };
        let suite = Suite::of(&check_value).unwrap_or(self.suite);
        let key = self.handle(call, template, suite, &check_value).await?;
        if template.spec.is_asymmetric()
            || self
                .holds(call, &key, template.spec.algorithms(template.usage)[0], &check_value)
                .await?
        {
            return Ok(key);
        }
        tracing::debug!(
            version = %template.version_id,
            "the HSM's key with this id does not match its check value"
        );
        metrics::fault(Kind::NotFound);
        Err(Error::Unavailable(Unavailable::KeyNotFound))
    }

    pub(super) async fn make_wrapping_key(
        &self,
        call: Call,
        Object { key, id }: Object,
    ) -> Result<WrappingKey, Error> {
        let label = wire::label(self.instance, key);
        let new =
            NewKey { id, label, spec: KeySpec::Rsa4096, purpose: Purpose::Unwrap, lasting: true };
        let public = self.route.submit(call, &Job::Generate(new)).await?.bytes()?;
        Ok(WrappingKey { public_key: PublicKey::from_der(public), sha1: self.has_sha1_only() })
    }

    pub(super) async fn import_material(
        &self,
        call: Call,
        template: &KeyTemplate,
        with: KeyVersionId,
        wrapped: &Wrapped,
    ) -> Result<Generated, Error> {
        check_lengths(template.spec, wrapped)?;
        let public = wrapped.public_key.as_ref().map_or(&[][..], PublicKey::as_der);
        let key = self.handle(call, template, self.suite, public).await?;
        let Wrapped { transport_key, material, .. } = wrapped.clone();
        let wrapped_material = WrappedMaterial {
            wrapping_key: with,
            sha1: self.has_sha1_only(),
            transport_key,
            material,
        };
        self.route
            .submit(call, &Job::Unwrap(self.new_key(template)?, wrapped_material))
            .await
            .map_err(|fault| match fault.kind {
                Kind::Data => invalid(
                    "wrapped_material",
                    "does not unwrap to a key of this spec; start a new import, and wrap the key \
                     with the parameters from BeginImport",
                ),
                Kind::Unsupported => invalid(
                    "spec",
                    "cannot be imported into this HSM, which lacks the mechanism; generate the \
                     key in the HSM instead",
                ),
                _ => fault.into(),
            })?;
        self.test_new_key(call, &key).await.map_err(|error| match error {
            Error::Internal(Failure::PairwiseTest) => {
                invalid("public_key_der", "is not the public half of the wrapped key")
            }
            error => error,
        })
    }

    async fn holds(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
        made: &[u8],
    ) -> Result<bool, Error> {
        Ok(match key.template().usage {
            KeyUsage::EncryptDecrypt => {
                match self.decrypt(call, key, algorithm, made, &Context::NONE).await {
                    Err(Error::InvalidCiphertext) => false,
                    opened => *opened? == KNOWN,
                }
            }
            KeyUsage::SignVerify => {
                self.verify(call, key, algorithm, Message::Raw(KNOWN), made).await?.is_valid()
            }
            KeyUsage::KeyAgreement => {
                let own = Peer::parse(self.public_key(call, key).await?.as_der())?;
                let (peer, expected) = own.challenge()?;
                self.derive_shared_secret(call, key, algorithm, &peer).await? == expected
            }
            KeyUsage::EncapsulateDecapsulate => {
                return Err(self.unsupported(key.template(), algorithm.as_str()));
            }
            KeyUsage::GenerateVerifyMac => {
                self.verify_mac(call, key, algorithm, KNOWN, made).await?.is_valid()
            }
        })
    }

    async fn handle(
        &self,
        call: Call,
        template: &KeyTemplate,
        suite: Suite,
        public: &[u8],
    ) -> Result<KeyHandle, Error> {
        let key = match template.spec {
            spec if spec.is_asymmetric() => Key::Pair(
                self.public
                    .open(call, template, Material::Public(PublicKey::from_der(public)))
                    .await?,
            ),
            spec if spec.makes_envelopes() => Key::Envelope(suite),
            twinkeep_core::key::KeySpec::Aes256Gcm => Key::Gcm,
            _ if template.usage == KeyUsage::EncryptDecrypt => Key::Blocks,
            _ => Key::Mac,
        };
        Ok(KeyHandle::new(*template, key))
    }

    fn new_key(&self, template: &KeyTemplate) -> Result<NewKey, Error> {
        self.first_algorithm(template)?;
        let derives = template.spec.makes_envelopes() && self.suite == Suite::Derived;
        Ok(NewKey {
            id: template.version_id,
            label: wire::label(self.instance, template.key_id),
            spec: template.spec,
            purpose: if derives { Purpose::Derive } else { template.usage.into() },
            lasting: matches!(self.route, Route::Supervised(_)),
        })
    }

    fn first_algorithm(&self, template: &KeyTemplate) -> Result<Algorithm, Error> {
        let default = template.spec.algorithms(template.usage).first();
        let wanted = default.map_or("anything", |algorithm| algorithm.as_str());
        self.offered(template).first().copied().ok_or_else(|| match default {
            Some(Algorithm::MlDsaShake256 | Algorithm::MlKem) => invalid("spec", NO_POST_QUANTUM),
            Some(Algorithm::Ecdh) => invalid("usage", NO_ECDH),
            _ => self.unsupported(template, wanted),
        })
    }

    fn has_sha1_only(&self) -> bool {
        !self
            .capabilities
            .keys
            .iter()
            .any(|kind| kind.algorithms.contains(&Algorithm::RsaOaepSha256))
    }
}

/// Tokens take a key of any length that unwraps, so 16 bytes would pass for AES-256.
fn check_lengths(spec: KeySpec, wrapped: &Wrapped) -> Result<(), InvalidInput> {
    let check = |field, bytes: &[u8], of: KeySpec, expected| match expected {
        Some(expected) if expected != bytes.len() => Err(InvalidInput::WrongLength {
            field,
            len: bytes.len(),
            algorithm: of.as_str(),
            expected,
        }),
        _ => Ok(()),
    };
    check(
        "wrapped_transport_key",
        &wrapped.transport_key,
        KeySpec::Rsa4096,
        KeySpec::Rsa4096.modulus_bytes(),
    )?;
    check(
        "wrapped_material",
        &wrapped.material,
        spec,
        spec.secret_bytes().map(|len| len + KEY_WRAP_OVERHEAD),
    )
}
