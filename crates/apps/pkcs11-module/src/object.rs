//! The objects of one key version: private key, public key and certificates.

use std::collections::BTreeMap;

use cryptoki_sys::*;
use ring::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde::Deserialize;

use crate::{Result, der, mechanism};

pub(crate) type Template<'a> = [(CK_ATTRIBUTE_TYPE, &'a [u8])];

pub(crate) const ID_BYTES: usize = 20;

/// Returns a `CKA_ID`. Programs store it, so this function must never change. The label is part of
/// it because Java refuses two keys with one id.
pub(crate) fn id(key_id: &str, version: u32, label: &str) -> Vec<u8> {
    digest(&SHA256, format!("{key_id} {version} {label}").as_bytes()).as_ref()[..ID_BYTES].to_vec()
}

/// The response of GetPublicKey.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PublicKey {
    #[serde(deserialize_with = "crate::agent::base64")]
    public_key_der: Vec<u8>,
    pub(crate) key_id: String,
    pub(crate) key_version: u32,
    spec: String,
    usage: String,
    certificate_pem: String,
}

/// What a private key object refers to. Neither a rotation nor a moved alias changes it.
#[derive(Clone, PartialEq)]
pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) version: u32,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Kind {
    pub(crate) key_type: CK_KEY_TYPE,
    /// The length of a signature or ciphertext.
    pub(crate) output_bytes: usize,
    /// `CKF_SIGN` or `CKF_DECRYPT`.
    pub(crate) usage: CK_FLAGS,
}

impl Kind {
    /// Returns `None` for a key that the module cannot use.
    pub(crate) fn of(spec: &str, usage: &str) -> Option<Self> {
        let (key_type, output_bytes) = match spec.strip_prefix("KEY_SPEC_")? {
            "RSA_2048" => (CKK_RSA, 256),
            "RSA_3072" => (CKK_RSA, 384),
            "RSA_4096" => (CKK_RSA, 512),
            "EC_P256" | "EC_P256K1" => (CKK_EC, 64),
            "EC_P384" => (CKK_EC, 96),
            "EC_P521" => (CKK_EC, 132),
            "ED25519" => (CKK_EC_EDWARDS, 64),
            _ => return None,
        };
        let usage = match usage {
            "KEY_USAGE_SIGN_VERIFY" => CKF_SIGN,
            "KEY_USAGE_ENCRYPT_DECRYPT" => CKF_DECRYPT,
            _ => return None,
        };
        Some(Self { key_type, output_bytes, usage })
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Object {
    /// `None` marks a sensitive attribute.
    attributes: BTreeMap<CK_ATTRIBUTE_TYPE, Option<Vec<u8>>>,
    pub(crate) private_key: Option<Key>,
}

impl Object {
    pub(crate) fn attribute(&self, name: CK_ATTRIBUTE_TYPE) -> Result<&[u8]> {
        let value = self.attributes.get(&name).ok_or(CKR_ATTRIBUTE_TYPE_INVALID)?;
        value.as_deref().ok_or(CKR_ATTRIBUTE_SENSITIVE)
    }

    pub(crate) fn matches(&self, template: &Template<'_>) -> bool {
        template.iter().all(|(name, value)| self.attribute(*name) == Ok(value))
    }

    fn new(label: &str, source: &PublicKey) -> Self {
        Self::default()
            .with(CKA_LABEL, label)
            .with(CKA_ID, id(&source.key_id, source.key_version, label))
            .with(CKA_START_DATE, [])
            .with(CKA_END_DATE, [])
            .flags(true, &[CKA_TOKEN])
            .flags(false, &[CKA_PRIVATE, CKA_MODIFIABLE, CKA_COPYABLE, CKA_DESTROYABLE])
    }

    fn with(mut self, name: CK_ATTRIBUTE_TYPE, value: impl Into<Vec<u8>>) -> Self {
        self.attributes.insert(name, Some(value.into()));
        self
    }

    fn number(self, name: CK_ATTRIBUTE_TYPE, value: CK_ULONG) -> Self {
        self.with(name, value.to_ne_bytes())
    }

    fn flags(self, value: bool, names: &[CK_ATTRIBUTE_TYPE]) -> Self {
        names.iter().fold(self, |object, name| object.with(*name, [u8::from(value)]))
    }
}

impl PublicKey {
    /// Returns the objects, with the private key first; `None` if the module cannot use the key.
    pub(crate) fn objects(&self, label: &str) -> Option<Vec<Object>> {
        let kind = Kind::of(&self.spec, &self.usage)?;
        let common = self.common(label, kind)?;
        let private = self.private(common.clone(), kind);
        let public = common
            .number(CKA_CLASS, CKO_PUBLIC_KEY)
            .flags(kind.usage == CKF_SIGN, &[CKA_VERIFY])
            .flags(kind.usage == CKF_DECRYPT, &[CKA_ENCRYPT])
            .flags(false, &[CKA_VERIFY_RECOVER, CKA_WRAP, CKA_TRUSTED]);
        let chain = CertificateDer::pem_slice_iter(self.certificate_pem.as_bytes());
        let chain = chain.enumerate().filter_map(|(depth, der)| match depth {
            0 => self.certificate(label, &der.ok()?),
            _ => self.certificate(&format!("{label} issuer {depth}"), &der.ok()?),
        });
        Some([private, public].into_iter().chain(chain).collect())
    }

    fn common(&self, label: &str, kind: Kind) -> Option<Object> {
        let allowed = mechanism::allowed_for(kind).flat_map(CK_ULONG::to_ne_bytes);
        let object = Object::new(label, self)
            .number(CKA_KEY_TYPE, kind.key_type)
            .number(CKA_KEY_GEN_MECHANISM, CK_UNAVAILABLE_INFORMATION)
            .with(CKA_ALLOWED_MECHANISMS, allowed.collect::<Vec<_>>())
            .with(CKA_PUBLIC_KEY_INFO, self.public_key_der.clone())
            .with(CKA_SUBJECT, [])
            .flags(false, &[CKA_DERIVE, CKA_LOCAL]);
        Some(if kind.key_type == CKK_RSA {
            let [modulus, exponent] = der::rsa_key(&self.public_key_der)?;
            let object = object.number(CKA_MODULUS_BITS, 8 * modulus.len() as CK_ULONG);
            object.with(CKA_MODULUS, modulus).with(CKA_PUBLIC_EXPONENT, exponent)
        } else {
            let [curve, point] = der::ec_key(&self.public_key_der)?;
            object.with(CKA_EC_PARAMS, curve).with(CKA_EC_POINT, point)
        })
    }

    fn private(&self, common: Object, kind: Kind) -> Object {
        let mut object = common
            .number(CKA_CLASS, CKO_PRIVATE_KEY)
            .flags(kind.usage == CKF_SIGN, &[CKA_SIGN])
            .flags(kind.usage == CKF_DECRYPT, &[CKA_DECRYPT])
            .flags(true, &[CKA_PRIVATE, CKA_SENSITIVE])
            .flags(false, &[CKA_EXTRACTABLE, CKA_ALWAYS_AUTHENTICATE, CKA_SIGN_RECOVER])
            .flags(false, &[CKA_UNWRAP, CKA_WRAP_WITH_TRUSTED])
            // The key may have been imported.
            .flags(false, &[CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE]);
        let sensitive = match kind.key_type {
            CKK_RSA => CKA_PRIVATE_EXPONENT..=CKA_COEFFICIENT,
            _ => CKA_VALUE..=CKA_VALUE,
        };
        object.attributes.extend(sensitive.map(|name| (name, None)));
        object.private_key = Some(Key { id: self.key_id.clone(), version: self.key_version, kind });
        object
    }

    fn certificate(&self, label: &str, encoded: &[u8]) -> Option<Object> {
        let [serial, issuer, subject] = der::certificate_names(encoded)?;
        let object = Object::new(label, self)
            .number(CKA_CLASS, CKO_CERTIFICATE)
            .number(CKA_CERTIFICATE_TYPE, CKC_X_509)
            .number(CKA_CERTIFICATE_CATEGORY, CK_CERTIFICATE_CATEGORY_UNSPECIFIED)
            .with(CKA_SERIAL_NUMBER, serial)
            .with(CKA_ISSUER, issuer)
            .with(CKA_SUBJECT, subject)
            .with(CKA_VALUE, encoded)
            .flags(false, &[CKA_TRUSTED]);
        Some(object)
    }
}
