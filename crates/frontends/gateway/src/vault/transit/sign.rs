//! `sign`, `verify` and `hmac`.
//!
//! Vault's requests name a hash, and RPCs a whole algorithm, so signing looks up the key's spec
//! first. ECDSA and RSA inputs are hashed here, which lifts the RPCs' limit on their length.

use aws_lc_rs::digest;
use bytes::Bytes;
use serde_json::{Value, json};
use twinkeep_core::access::Permission;
use twinkeep_core::key::KeySpec;
use twinkeep_proto::v1::{self, Algorithm};

use super::batch::{self, Output, Style};
use super::key::Key;
use super::{describe, encoding};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::Params;
use crate::vault::reply::{Object, Outcome};

struct Verdict(bool);

impl Verdict {
    fn of_signature(response: v1::VerifyResponse) -> Self {
        Self(response.valid)
    }

    fn of_mac(response: v1::VerifyMacResponse) -> Self {
        Self(response.valid)
    }
}

impl Output for Verdict {
    fn write(&self, object: &mut Object<'_>) {
        object.member("valid", &self.0);
    }
}

struct Mac {
    key_version: u32,
    bytes: Bytes,
}

impl Mac {
    fn of(response: v1::GenerateMacResponse) -> Self {
        Self { key_version: response.key_version, bytes: response.mac }
    }
}

impl Output for Mac {
    fn write(&self, object: &mut Object<'_>) {
        object.base64("hmac", &encoding::prefix(self.key_version), &self.bytes);
    }

    fn has(&self, name: &str) -> bool {
        name == "hmac"
    }
}

/// Returns the hash that the path names, or else the first of these parameters.
fn hash_name(call: &Call<'_>, parameters: &[&str]) -> Result<String, Error> {
    let mut name = call.arg(1).to_owned();
    for parameter in parameters {
        if name.is_empty() {
            name = call.params.text(parameter)?.unwrap_or_default().into_owned();
        }
    }
    Ok(if name.is_empty() { "sha2-256".to_owned() } else { name })
}

/// Reads `input`. Vault takes a missing one as empty only when it signs or verifies a single item.
fn input(item: Params<'_>, may_be_missing: bool) -> Result<Bytes, Error> {
    let default = may_be_missing.then(Bytes::new);
    item.base64("input")?.or(default).ok_or_else(|| Error::invalid("missing input"))
}

/// How a request signs or verifies with its key.
#[derive(Default)]
struct Scheme {
    algorithm: Algorithm,
    /// The hash to apply; `None` for a digest, and for Ed25519.
    hash: Option<&'static digest::Algorithm>,
    pss_salt_length: Option<i32>,
    /// The length of an ECDSA key's scalars.
    scalar_len: Option<usize>,
    is_jws: bool,
    is_derived: bool,
    is_single: bool,
}

impl Scheme {
    fn of(key: &Key<'_>, permission: Permission) -> Result<Self, Error> {
        let (call, params) = (key.call, key.call.params);
        params.refuse("signature_context", "Ed25519 signs only in its pure form")?;
        let is_jws = match params.text("marshaling_algorithm")?.as_deref() {
            None | Some("" | "asn1") => false,
            Some("jws") => true,
            Some(_) => return Err(Error::invalid("marshaling_algorithm must be `asn1` or `jws`")),
        };
        let name = hash_name(call, &["hash_algorithm", "algorithm"])?;
        let (hash, ecdsa) = match name.as_str() {
            "sha2-224" => (&digest::SHA224, Algorithm::EcdsaSha256),
            "sha2-256" => (&digest::SHA256, Algorithm::EcdsaSha256),
            "sha2-384" => (&digest::SHA384, Algorithm::EcdsaSha384),
            "sha2-512" => (&digest::SHA512, Algorithm::EcdsaSha512),
            "sha3-256" => (&digest::SHA3_256, Algorithm::EcdsaSha256),
            "sha3-384" => (&digest::SHA3_384, Algorithm::EcdsaSha384),
            "sha3-512" => (&digest::SHA3_512, Algorithm::EcdsaSha512),
            _ => {
                return Err(Error::invalid(
                    "hash_algorithm must be sha2-224, -256, -384 or -512, or sha3-256, -384 or \
                     -512",
                ));
            }
        };
        let is_prehashed = params.flag("prehashed")?.unwrap_or(false);
        let plain =
            Self { is_jws, is_single: params.get("batch_input").is_none(), ..Self::default() };
        let found = call.client.operations().directory().inspect_key(
            call.namespace(),
            &key.alias,
            permission,
            |key| (key.spec, key.lifecycle.transit.as_ref().map(|transit| transit.derived)),
        );
        // The RPC says why. No signing key takes this algorithm, even one created meanwhile.
        let Some((spec, derived)) = found else {
            return Ok(Self { algorithm: Algorithm::SymmetricDefault, ..plain });
        };
        let hashed = Self { hash: (!is_prehashed).then_some(hash), ..plain };
        let curve = |len| Self { algorithm: ecdsa, scalar_len: Some(len), ..hashed };
        match spec {
            KeySpec::EcP256 | KeySpec::EcP256k1 => Ok(curve(32)),
            KeySpec::EcP384 => Ok(curve(48)),
            KeySpec::EcP521 => Ok(curve(66)),
            KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096 => {
                let (algorithm, is_pss) = rsa_algorithm(params, &name)?;
                let salt =
                    salt_length(params, hash.output_len() as i32, permission, derived.is_some())?;
                Ok(Self { algorithm, pss_salt_length: salt.filter(|_| is_pss), ..hashed })
            }
            KeySpec::Ed25519 if is_prehashed => {
                Err(Error::invalid("prehashed must be false for an Ed25519 key"))
            }
            KeySpec::Ed25519 => Ok(Self {
                algorithm: Algorithm::Ed25519Sha512,
                is_derived: derived == Some(true),
                ..plain
            }),
            _ => Err(Error::invalid(
                "the key's type does not support signing; use an ECDSA, RSA or Ed25519 key",
            )),
        }
    }

    /// Returns an item's message and its type.
    fn message(&self, item: Params<'_>) -> Result<(Bytes, i32), Error> {
        let input = input(item, self.is_single)?;
        let digest = self.hash.map(|hash| Bytes::from_owner(digest::digest(hash, &input)));
        let kind = match self.algorithm {
            Algorithm::Ed25519Sha512 | Algorithm::SymmetricDefault => v1::MessageType::Raw,
            _ => v1::MessageType::Digest,
        };
        Ok((digest.unwrap_or(input), kind.into()))
    }
}

/// Returns the algorithm, and whether it is PSS.
fn rsa_algorithm(params: Params<'_>, hash: &str) -> Result<(Algorithm, bool), Error> {
    let (pss, pkcs1) = match hash {
        "sha2-256" => (Algorithm::RsassaPssSha256, Algorithm::RsassaPkcs1V15Sha256),
        "sha2-384" => (Algorithm::RsassaPssSha384, Algorithm::RsassaPkcs1V15Sha384),
        "sha2-512" => (Algorithm::RsassaPssSha512, Algorithm::RsassaPkcs1V15Sha512),
        _ => return Err(Error::invalid("hash_algorithm must be sha2-256, -384 or -512 for RSA")),
    };
    match params.text("signature_algorithm")?.as_deref() {
        None | Some("" | "pss") => Ok((pss, true)),
        Some("pkcs1v15") => Ok((pkcs1, false)),
        Some(_) => Err(Error::invalid("signature_algorithm must be `pss` or `pkcs1v15`")),
    }
}

/// Translates `salt_length`. Only transit keys can use a salt of another length than the digest's.
fn salt_length(
    params: Params<'_>,
    digest_len: i32,
    permission: Permission,
    is_transit: bool,
) -> Result<Option<i32>, Error> {
    const LONGEST: i32 = -1;
    let length = match &*params.text("salt_length")?.unwrap_or_default().to_ascii_lowercase() {
        "" | "auto" | "0" => {
            return Ok((is_transit && permission == Permission::Sign).then_some(LONGEST));
        }
        "hash" | "-1" => digest_len,
        bytes => bytes
            .parse::<u16>()
            .map_err(|_| Error::invalid("salt_length must be `auto`, `hash` or a number of bytes"))?
            .into(),
    };
    Ok((is_transit || length != digest_len).then_some(length))
}

pub(super) async fn sign(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    let scheme = &Scheme::of(key, Permission::Sign)?;
    let version = call.params.number("key_version")?.unwrap_or(0);
    let style = Style { fails_request: false, always: Some(("key_version", 0.into())) };
    batch::run(call, style, |item| sign_item(key, scheme, version, item)).await
}

async fn sign_item(
    key: &Key<'_>,
    scheme: &Scheme,
    key_version: u32,
    item: Params<'_>,
) -> Result<Value, Error> {
    let (message, message_type) = scheme.message(item)?;
    let context = item.base64("context")?.unwrap_or_default();
    let request = v1::SignRequest {
        key_id: key.id(),
        message,
        message_type,
        algorithm: scheme.algorithm.into(),
        pss_salt_length: scheme.pss_salt_length,
        key_version,
        derivation_context: context.clone(),
        ..Default::default()
    };
    let v1::SignResponse { signature, key_version, key_id, .. } = key.fast(request).await?;
    let signature = match scheme.is_jws {
        true => encoding::write_jws(key_version, &signature, scheme.scalar_len)
            .ok_or_else(|| Error::internal("the signature is not DER"))?,
        false => encoding::write(key_version, &signature),
    };
    let mut data = json!({ "signature": signature, "key_version": key_version });
    if scheme.is_derived
        && let Some(public_key) =
            describe::public_key(key.call, key_id, key_version, context).await?
    {
        data[if scheme.is_single { "public_key" } else { "publickey" }] = public_key.into();
    }
    Ok(data)
}

pub(super) async fn verify(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    let items = batch::items(call.params)?.unwrap_or_else(|| vec![call.params]);
    let count =
        |name| items.iter().filter(|item| item.get(name).is_some_and(|value| value != "")).count();
    let style = Style { fails_request: false, always: Some(("valid", false.into())) };
    match (count("signature"), count("hmac")) {
        (1.., 0) => {
            let scheme = &Scheme::of(key, Permission::Verify)?;
            batch::run_grouped(
                key,
                style,
                |id, item| verify_request(id, scheme, item),
                Verdict::of_signature,
            )
            .await
        }
        (0, 1..) => {
            let algorithm = mac_algorithm(&hash_name(call, &["hash_algorithm", "algorithm"])?)?;
            batch::run_grouped(
                key,
                style,
                |id, item| verify_mac_request(id, algorithm, item),
                Verdict::of_mac,
            )
            .await
        }
        _ => Err(Error::invalid("give either signature or hmac, and the same in all items")),
    }
}

fn verify_request(
    key_id: String,
    scheme: &Scheme,
    item: Params<'_>,
) -> Result<v1::VerifyRequest, Error> {
    let (message, message_type) = scheme.message(item)?;
    let (key_version, signature) = match scheme.is_jws {
        true => encoding::read_jws(item, "signature", scheme.scalar_len)?,
        false => encoding::read(item, "signature")?,
    };
    Ok(v1::VerifyRequest {
        key_id,
        message,
        message_type,
        signature,
        algorithm: scheme.algorithm.into(),
        pss_salt_length: scheme.pss_salt_length,
        key_version,
        derivation_context: item.base64("context")?.unwrap_or_default(),
        ..Default::default()
    })
}

fn mac_algorithm(hash: &str) -> Result<i32, Error> {
    Ok(i32::from(match hash {
        "sha2-224" => Algorithm::HmacSha224,
        "sha2-256" => Algorithm::HmacSha256,
        "sha2-384" => Algorithm::HmacSha384,
        "sha2-512" => Algorithm::HmacSha512,
        _ => {
            return Err(Error::invalid("an HMAC's algorithm must be sha2-224, -256, -384 or -512"));
        }
    }))
}

pub(super) async fn hmac(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    let algorithm = mac_algorithm(&hash_name(call, &["algorithm"])?)?;
    let version = call.params.number("key_version")?.unwrap_or(0);
    let style = Style { fails_request: false, always: Some(("valid", false.into())) };
    batch::run_grouped(key, style, |id, item| mac_request(id, algorithm, version, item), Mac::of)
        .await
}

fn mac_request(
    key_id: String,
    algorithm: i32,
    key_version: u32,
    item: Params<'_>,
) -> Result<v1::GenerateMacRequest, Error> {
    let message = input(item, false)?;
    Ok(v1::GenerateMacRequest { key_id, message, algorithm, key_version, ..Default::default() })
}

fn verify_mac_request(
    key_id: String,
    algorithm: i32,
    item: Params<'_>,
) -> Result<v1::VerifyMacRequest, Error> {
    let message = input(item, false)?;
    let (key_version, mac) = encoding::read(item, "hmac")?;
    Ok(v1::VerifyMacRequest { key_id, message, mac, algorithm, key_version, ..Default::default() })
}
