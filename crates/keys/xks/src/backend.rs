//! The key backend of external instances. Every encryption and decryption is one request to the
//! proxy; nothing is cached.
//!
//! A key version's material is its inner key of 32 bytes, followed by the external key's id.

use std::sync::{Arc, LazyLock};

use twinkeep_core::external::ExternalKeyId;
use twinkeep_core::id::RequestId;
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::name::CallerName;
use twinkeep_crypto::{
    Call, Capabilities, Custody, Error, ExternalKind, Failure, Generated, Health, InvalidInput,
    KeyBackend, KeyCapability, KeyHandle, KeyTemplate, Material, Message, PublicKey, Reply,
    Verdict, limits, random,
};
use twinkeep_envelope::ciphertext::Header;
use twinkeep_envelope::external::{self, Parts, Wrapped};
use twinkeep_envelope::{Context, OpenKey, SecretBytes};
use zeroize::Zeroizing;

use crate::failure::{failure, invalid};
use crate::messages::{
    AES_256, AES_GCM, DecryptRequest, DecryptResponse, ENABLED, EncryptRequest, EncryptResponse,
    KeyMetadata, PlainRequest, RequestMetadata, SHA_256, USAGES, bytes_of, printable,
};
use crate::store::{Store, metadata};

static CAPABILITIES: LazyLock<Capabilities> = LazyLock::new(|| Capabilities {
    custody: Custody::Sealed,
    imports: false,
    keys: vec![KeyCapability {
        spec: KeySpec::Aes256,
        usage: KeyUsage::EncryptDecrypt,
        algorithms: vec![Algorithm::SymmetricDefault],
    }],
    plaintext_bytes_max: limits::PLAINTEXT_BYTES_MAX,
    message_bytes_max: 0,
});

/// The call on whose behalf the proxy is asked. Its owner can log and authorize by these.
#[derive(Clone, Debug)]
pub struct Attribution {
    /// Who called.
    pub caller: CallerName,
    /// The RPC's name.
    pub operation: &'static str,
    /// The id of its audit record.
    pub request: RequestId,
}

/// An instance's proxy, for the length of one call.
pub struct XksBackend {
    store: Arc<Store>,
    attribution: Attribution,
}

struct Key {
    inner: OpenKey,
    external: ExternalKeyId,
}

const fn unfit(field: &'static str, problem: &'static str) -> Error {
    Error::InvalidInput(InvalidInput::Unfit { field, problem })
}

fn random_key() -> Result<OpenKey, Error> {
    Ok(OpenKey::from_slice(random::secret(OpenKey::LEN)?.danger_expose())
        .ok_or(Failure::Randomness)?)
}

fn header(key: &KeyHandle) -> Header {
    Header::new(key.template().key_id, key.template().version)
}

fn wrapped(response: &EncryptResponse) -> Wrapped<'_> {
    Wrapped {
        metadata: bytes_of(response.ciphertext_metadata.as_ref()),
        iv: &response.initialization_vector.0,
        ciphertext: &response.ciphertext.0,
        tag: &response.authentication_tag.0,
    }
}

fn unsupported<'a, T>(key: &KeyHandle, wanted: &'static str) -> Reply<'a, T> {
    Reply::ready(Err(Error::unsupported(key.template().spec, key.template().usage, wanted)))
}

impl XksBackend {
    /// Uses a connection on behalf of a call.
    #[must_use]
    pub const fn new(store: Arc<Store>, attribution: Attribution) -> Self {
        Self { store, attribution }
    }

    /// Checks a key at the proxy, and returns the material of a new key that uses it.
    ///
    /// # Errors
    /// [`Error::External`] unless it is an enabled AES-256 key that may encrypt and decrypt.
    pub async fn link(
        &self,
        call: Call,
        template: &KeyTemplate,
        external: &ExternalKeyId,
    ) -> Result<Generated, Error> {
        if !CAPABILITIES.offers(template.spec, template.usage) {
            return Err(unfit(
                "spec",
                "must be AES_256 in an external instance: the XKS Proxy API has only symmetric \
                 encryption",
            ));
        }
        let request = PlainRequest { request_metadata: self.metadata(template) };
        let found: KeyMetadata =
            self.store.call(call, &format!("keys/{external}/metadata"), &request, Ok).await?;
        if found.key_spec != AES_256
            || !USAGES.iter().all(|usage| found.key_usage.iter().any(|own| own == usage))
        {
            let (spec, usages) =
                (printable(&found.key_spec, 40), printable(&found.key_usage.join(", "), 100));
            return Err(failure(
                ExternalKind::KeyUnsuitable,
                format_args!(
                    "external key {external} has the spec {spec} and the usages [{usages}]"
                ),
            ));
        }
        if found.key_status != ENABLED {
            return Err(failure(
                ExternalKind::KeyDisabled,
                format_args!("external key {external} is disabled"),
            ));
        }
        let material = SecretBytes::from_vec(
            [&random_key()?.danger_expose()[..], external.as_str().as_bytes()].concat(),
        );
        Ok(Generated { material: Material::Sealable(material), public_key: None })
    }

    fn metadata(&self, template: &KeyTemplate) -> RequestMetadata {
        let (Attribution { caller, operation, request }, instance) =
            (&self.attribution, self.store.instance);
        RequestMetadata {
            aws_principal_arn: Some(format!("arn:twinkeep:kms::{instance}:caller/{caller}")),
            kms_key_arn: Some(format!("arn:twinkeep:kms::{instance}:key/{}", template.key_id)),
            ..metadata(operation, request.to_string())
        }
    }

    async fn seal(
        &self,
        call: Call,
        handle: &KeyHandle,
        plaintext: &[u8],
        context: &Context<'_>,
    ) -> Result<Vec<u8>, Error> {
        limits::check_plaintext(plaintext.len(), limits::PLAINTEXT_BYTES_MAX)?;
        let (key, share, aad) =
            (handle.key::<Key>()?, random_key()?, external::associated_data(&header(handle)));
        let request = EncryptRequest {
            request_metadata: self.metadata(handle.template()),
            plaintext: share.danger_expose()[..].into(),
            encryption_algorithm: AES_GCM.to_owned(),
            additional_authenticated_data: Some(aad[..].into()),
            ciphertext_data_integrity_value_algorithm: Some(SHA_256.to_owned()),
        };
        // A response that was damaged on its way would make the data undecryptable.
        let accept = |response: EncryptResponse| match &response.ciphertext_data_integrity_value {
            _ if !wrapped(&response).is_well_formed() => {
                Err(invalid("its ciphertext, IV, tag or metadata has a wrong length"))
            }
            _ if response.ciphertext == request.plaintext => {
                Err(invalid("its ciphertext equals the plaintext"))
            }
            Some(value) if *value == response.integrity_value(&aad) => Ok(response),
            _ => Err(invalid("its ciphertextDataIntegrityValue is missing or wrong")),
        };
        let response = self
            .store
            .call(call, &format!("keys/{}/encrypt", key.external), &request, accept)
            .await
            .map_err(|error| match error {
                Error::InvalidCiphertext => {
                    invalid("InvalidCiphertextException is not an error of encrypt")
                }
                other => other,
            })?;
        let sealed = external::seal(
            &key.inner,
            &header(handle),
            (&share, &wrapped(&response)),
            context,
            plaintext,
        );
        Ok(sealed.map_err(|_| Failure::Library { operation: "sealing" })?)
    }

    async fn unseal(
        &self,
        call: Call,
        handle: &KeyHandle,
        blob: &[u8],
        context: &Context<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let (key, parts) = (
            handle.key::<Key>()?,
            Parts::of(&header(handle), blob).map_err(|_| Error::InvalidCiphertext)?,
        );
        let Wrapped { metadata, iv, ciphertext, tag } = parts.wrapped;
        let request = DecryptRequest {
            request_metadata: self.metadata(handle.template()),
            ciphertext: ciphertext.into(),
            encryption_algorithm: AES_GCM.to_owned(),
            initialization_vector: iv.into(),
            authentication_tag: tag.into(),
            additional_authenticated_data: Some(
                external::associated_data(&header(handle))[..].into(),
            ),
            ciphertext_metadata: (!metadata.is_empty()).then(|| metadata.into()),
        };
        let accept = |response: DecryptResponse| {
            OpenKey::from_slice(&response.plaintext.0)
                .ok_or_else(|| invalid("its plaintext has a wrong length"))
        };
        let share = self
            .store
            .call(call, &format!("keys/{}/decrypt", key.external), &request, accept)
            .await?;
        parts.open(&key.inner, &share, context).map_err(|_| Error::InvalidCiphertext)
    }
}

impl KeyBackend for XksBackend {
    fn capabilities(&self) -> &Capabilities {
        &CAPABILITIES
    }

    fn probe(&self, call: Call) -> Reply<'_, Health> {
        Reply::later(async move {
            let reports = self.store.check_all(self.attribution.operation, call).await;
            let best = reports
                .into_iter()
                .min_by_key(|report| (report.result.is_err(), report.latency))
                .ok_or(Failure::WrongAnswer)?;
            Ok(best.result.map(|_| Health { latency: best.latency })?)
        })
    }

    fn generate<'a>(&'a self, _: Call, _: &'a KeyTemplate) -> Reply<'a, Generated> {
        Reply::ready(Err(unfit(
            "key material",
            "of an external instance is created in its key manager",
        )))
    }

    fn import<'a>(
        &'a self,
        call: Call,
        template: &'a KeyTemplate,
        _: SecretBytes,
    ) -> Reply<'a, Generated> {
        self.generate(call, template)
    }

    fn open<'a>(
        &'a self,
        _: Call,
        template: &'a KeyTemplate,
        material: Material,
    ) -> Reply<'a, KeyHandle> {
        let read = || {
            let Material::Sealable(material) = material else { return None };
            let (inner, external) = material.danger_expose().split_at_checked(OpenKey::LEN)?;
            Some(Key {
                inner: OpenKey::from_slice(inner)?,
                external: std::str::from_utf8(external).ok()?.parse().ok()?,
            })
        };
        Reply::ready(
            read()
                .map(|key| KeyHandle::new(*template, key))
                .ok_or(unfit("key material", "is not that of an external key")),
        )
    }

    fn encrypt<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        plaintext: &'a [u8],
        context: &'a Context<'a>,
    ) -> Reply<'a, Vec<u8>> {
        Reply::begin(|| {
            key.template()
                .check(algorithm)
                .map(|()| Reply::later(self.seal(call, key, plaintext, context)))
        })
    }

    fn decrypt<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        ciphertext: &'a [u8],
        context: &'a Context<'a>,
    ) -> Reply<'a, Zeroizing<Vec<u8>>> {
        Reply::begin(|| {
            key.template()
                .check(algorithm)
                .map(|()| Reply::later(self.unseal(call, key, ciphertext, context)))
        })
    }

    fn sign<'a>(
        &'a self,
        _: Call,
        key: &'a KeyHandle,
        _: Algorithm,
        _: Message<'a>,
    ) -> Reply<'a, Vec<u8>> {
        unsupported(key, "signatures")
    }

    fn verify<'a>(
        &'a self,
        _: Call,
        key: &'a KeyHandle,
        _: Algorithm,
        _: Message<'a>,
        _: &'a [u8],
    ) -> Reply<'a, Verdict> {
        unsupported(key, "signatures")
    }

    fn mac<'a>(
        &'a self,
        _: Call,
        key: &'a KeyHandle,
        _: Algorithm,
        _: &'a [u8],
    ) -> Reply<'a, Vec<u8>> {
        unsupported(key, "MACs")
    }

    fn verify_mac<'a>(
        &'a self,
        _: Call,
        key: &'a KeyHandle,
        _: Algorithm,
        _: &'a [u8],
        _: &'a [u8],
    ) -> Reply<'a, Verdict> {
        unsupported(key, "MACs")
    }

    fn public_key<'a>(&'a self, _: Call, key: &'a KeyHandle) -> Reply<'a, PublicKey> {
        unsupported(key, "public keys")
    }

    /// The external key is its owner's to destroy.
    fn destroy<'a>(&'a self, _: Call, _: &'a KeyTemplate) -> Reply<'a, ()> {
        Reply::ready(Ok(()))
    }
}
