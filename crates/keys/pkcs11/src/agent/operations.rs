//! Cryptographic operations and the probe. Messages arrive hashed, because every token has the
//! mechanisms that take digests.

use std::num::NonZeroUsize;

use cryptoki::mechanism::eddsa::{EddsaParams, EddsaSignatureScheme};
use cryptoki::mechanism::elliptic_curve::{EcKdf, Ecdh1DeriveParams};
use cryptoki::mechanism::kbkdf::{
    Endianness, KbkdfCounterFormat, KbkdfParams, PrfDataParam, PrfDataParamType,
};
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource, PkcsPssParams};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::SessionState;
use twinkeep_core::id::KeyVersionId;
use twinkeep_core::key::Algorithm;

use super::templates;
use super::token::Session;
use crate::der::{self, Hash};
use crate::fault::{Fault, Kind};
use crate::wire::{Gcm, Operation, PROBE_TEXT, Purpose, unexpected_output};

const COUNTER_BITS: NonZeroUsize = NonZeroUsize::new(32).expect("32 is not zero");

impl Session<'_> {
    pub(super) fn operate(
        &self,
        id: KeyVersionId,
        operation: &Operation,
        data: &[u8],
    ) -> Result<Vec<u8>, Fault> {
        let token = self.token;
        let blocks = |iv: &Option<_>| iv.map_or(Mechanism::AesEcb, Mechanism::AesCbc);
        self.with_key(id, class(operation), |key| match operation {
            Operation::Seal(gcm) => {
                self.with_message_key(key, gcm, |key| self.seal(key, gcm, data))
            }
            Operation::Open(gcm) => {
                self.with_message_key(key, gcm, |key| self.open(key, gcm, data))
            }
            Operation::EncryptBlocks(iv) => token.mapped(self.encrypt(&blocks(iv), key, data)),
            Operation::DecryptBlocks(iv) => token.mapped(self.decrypt(&blocks(iv), key, data)),
            Operation::DecryptOaep(algorithm) => {
                token.mapped(self.decrypt(&oaep(Some(hash(*algorithm)?)), key, data))
            }
            Operation::Sign(algorithm) => self.signature(key, *algorithm, data),
            Operation::Ecdh => self.shared_secret(key, data),
        })
    }

    /// Checks that the session is logged in, and that the token is of the right HSM cluster and
    /// decrypts.
    pub(super) fn check_token(&self) -> Result<(), Fault> {
        self.check_login()?;
        self.token
            .known
            .as_ref()
            .map_or(Ok(()), |known| self.check_opens(known.probe.key, &known.probe.bytes))
    }

    /// Checks besides that its generator answers, and that what it encrypts can be decrypted.
    pub(super) fn deep_probe(&self) -> Result<(), Fault> {
        self.check_token()?;
        self.token.mapped(self.generate_random_slice(&mut [0; 16]))?;
        let key = self.token.known.as_ref().ok_or_else(unexpected_output)?.probe.key;
        self.check_opens(
            key,
            &self.operate(key, &Operation::Seal(Gcm::direct(PROBE_TEXT)), PROBE_TEXT)?,
        )
    }

    fn check_login(&self) -> Result<(), Fault> {
        match self.token.mapped(self.get_session_info())?.session_state() {
            SessionState::RwUser => Ok(()),
            _ => Err(Kind::LoggedOut.fault("the token has dropped the login")),
        }
    }

    fn check_opens(&self, key: KeyVersionId, sealed: &[u8]) -> Result<(), Fault> {
        let problem = match self.operate(key, &Operation::Open(Gcm::direct(PROBE_TEXT)), sealed) {
            Ok(text) if text == PROBE_TEXT => return Ok(()),
            Ok(_) | Err(Fault { kind: Kind::Data, .. }) => "the probe key returned a wrong result",
            Err(Fault { kind: Kind::NotFound | Kind::StaleHandle, .. }) => {
                "the probe key is missing: the token is gone, or of another HSM cluster"
            }
            Err(fault) => return Err(fault),
        };
        self.check_login()?;
        Err(Kind::Device.fault(problem))
    }

    fn with_message_key(
        &self,
        key: ObjectHandle,
        gcm: &Gcm,
        work: impl FnOnce(ObjectHandle) -> Result<Vec<u8>, Fault>,
    ) -> Result<Vec<u8>, Fault> {
        let Some(fixed_input) = &gcm.fixed_input else { return work(key) };
        let counter = KbkdfCounterFormat::new(Endianness::Big, COUNTER_BITS);
        let input = [
            PrfDataParamType::IterationVariable(Some(&counter)),
            PrfDataParamType::ByteArray(fixed_input),
        ]
        .map(PrfDataParam::new);
        let kdf = Mechanism::KbkdfCounter(KbkdfParams::new(MechanismType::AES_CMAC, &input, None));
        let mut template = templates::ephemeral(Purpose::Encrypt);
        template.push(Attribute::ValueLen(32.into()));
        self.once(self.token.mapped(self.derive_key(&kdf, key, &template))?, work)
    }

    /// Works with a session's key and destroys it: HSMs have little room for those.
    pub(super) fn once<T>(
        &self,
        key: ObjectHandle,
        work: impl FnOnce(ObjectHandle) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let result = work(key);
        // Where that fails, it goes with its session.
        self.token
            .mapped(self.destroy_object(key))
            .map_err(|fault| Kind::SessionLost.fault(fault))?;
        result
    }

    fn shared_secret(&self, key: ObjectHandle, point: &[u8]) -> Result<Vec<u8>, Fault> {
        // The point is a format byte and two coordinates, and the secret is one coordinate.
        let len = point.len() / 2;
        let ecdh = Mechanism::Ecdh1Derive(Ecdh1DeriveParams::new(EcKdf::null(), point));
        let secret =
            self.token.alone(|| self.derive_key(&ecdh, key, &templates::shared_secret(len)))?;
        self.once(secret, |secret| {
            match self.token.mapped(self.get_attributes(secret, &[AttributeType::Value]))?.pop() {
                Some(Attribute::Value(value)) if value.len() == len => Ok(value),
                _ => Err(Kind::Unsupported.fault("the token does not return the ECDH secret")),
            }
        })
    }

    fn signature(
        &self,
        key: ObjectHandle,
        algorithm: Algorithm,
        data: &[u8],
    ) -> Result<Vec<u8>, Fault> {
        use Algorithm as A;
        let sign = |mechanism, data: &[u8]| self.token.mapped(self.sign(&mechanism, key, data));
        match algorithm {
            A::HmacSha256 => sign(Mechanism::Sha256Hmac, data),
            A::HmacSha384 => sign(Mechanism::Sha384Hmac, data),
            A::HmacSha512 => sign(Mechanism::Sha512Hmac, data),
            A::Ed25519 => {
                sign(Mechanism::Eddsa(EddsaParams::new(EddsaSignatureScheme::Pure)), data)
            }
            A::EcdsaSha256 | A::EcdsaSha384 | A::EcdsaSha512 => {
                Ok(der::ecdsa_signature(&sign(Mechanism::Ecdsa, data)?))
            }
            A::RsaPkcs1Sha256 | A::RsaPkcs1Sha384 | A::RsaPkcs1Sha512 => {
                sign(Mechanism::RsaPkcs, &hash(algorithm)?.digest_info(data))
            }
            A::RsaPssSha256 | A::RsaPssSha384 | A::RsaPssSha512 => {
                let (hash_alg, mgf) = names(hash(algorithm)?);
                sign(
                    Mechanism::RsaPkcsPss(PkcsPssParams {
                        hash_alg,
                        mgf,
                        s_len: (data.len() as u64).into(),
                    }),
                    data,
                )
            }
            _ => Err(unexpected_output()),
        }
    }
}

/// Returns RSA-OAEP with a hash; with SHA-1 for none.
pub(super) fn oaep(hash: Option<Hash>) -> Mechanism<'static> {
    let (hash, mgf) = hash.map_or((MechanismType::SHA1, PkcsMgfType::MGF1_SHA1), names);
    Mechanism::RsaPkcsOaep(PkcsOaepParams::new(hash, mgf, PkcsOaepSource::empty()))
}

fn class(operation: &Operation) -> ObjectClass {
    if operation.is_symmetric() { ObjectClass::SECRET_KEY } else { ObjectClass::PRIVATE_KEY }
}

fn hash(algorithm: Algorithm) -> Result<Hash, Fault> {
    Hash::of(algorithm).ok_or_else(unexpected_output)
}

const fn names(hash: Hash) -> (MechanismType, PkcsMgfType) {
    match hash {
        Hash::Sha256 => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256),
        Hash::Sha384 => (MechanismType::SHA384, PkcsMgfType::MGF1_SHA384),
        Hash::Sha512 => (MechanismType::SHA512, PkcsMgfType::MGF1_SHA512),
    }
}
