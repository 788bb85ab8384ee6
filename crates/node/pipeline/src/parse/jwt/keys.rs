//! Reads a JSON Web Key Set, and checks that each of its keys can verify a signature.
//!
//! It tolerates what providers publish against RFC 7518: `null` or an empty text for an absent
//! member, leading zeros or their absence in numbers, and base64 with padding, line breaks or
//! unused bits that are set.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ParsedPublicKey,
    RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
};
use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use jsonwebtoken::Algorithm::{ES256, ES384};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde::Deserialize as _;
use serde_json::Value;
use twinkeep_core::record::Digest;
use twinkeep_files::json;
use twinkeep_files::text::plain;

use super::{Algorithm, Unverified};

/// Most bytes of a key set.
pub const KEY_SET_BYTES_MAX: usize = 64 << 10;
/// Most usable keys of a key set.
const KEYS_MAX: usize = 32;
/// Most keys that a message names.
const NAMED_MAX: usize = 8;
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// An issuer's public signing keys.
#[derive(Debug)]
pub struct KeySet {
    pub(super) keys: Vec<Key>,
    unusable: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Key {
    id: Option<String>,
    /// The only algorithm that it may be used with.
    algorithm: Option<Algorithm>,
    pub(super) key: DecodingKey,
    /// Of the public key alone, because a set can reuse an id.
    pub(super) digest: Digest,
}

impl KeySet {
    /// Parses a JSON Web Key Set, and leaves out the keys that cannot verify a JWT.
    ///
    /// # Errors
    /// What is wrong with it, safe to print. A set without a usable key is wrong.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        if json.len() > KEY_SET_BYTES_MAX {
            return Err("the key set is over the limit of 64 KiB".to_owned());
        }
        let set: Value = json::from_slice(json).unwrap_or_default();
        let all = set["keys"].as_array().ok_or("expected a JSON Web Key Set: {\"keys\": [...]}")?;
        if all.iter().any(|key| member(key, "d").or(member(key, "k")).is_some()) {
            let problem = "the key set contains a private or symmetric key; give only public keys";
            return Err(problem.to_owned());
        }
        let (mut keys, mut unusable, mut unrelated) = (Vec::new(), Vec::new(), Vec::new());
        // Keys in a form that is only tolerated never take a set over the limit.
        let (standard, tolerated): (Vec<_>, Vec<_>) =
            all.iter().enumerate().partition(|(_, jwk)| is_standard(jwk));
        let standard = standard.into_iter().map(|entry| (entry, usize::MAX));
        let tolerated = tolerated.into_iter().map(|entry| (entry, KEYS_MAX));
        for ((index, jwk), room) in standard.chain(tolerated) {
            let named = |cause: String| match member(jwk, "kid") {
                Some(id) => format!("key {}: {cause}", shown(id)),
                None => format!("key number {}: {cause}", index + 1),
            };
            match (other_purpose(jwk), Key::read(jwk)) {
                (Some(cause), _) => unrelated.push(named(cause)),
                (None, Ok(key)) if keys.len() < room => keys.push(key),
                (None, Ok(_)) => unusable.push(named(format!("{KEYS_MAX} other keys come first"))),
                (None, Err(cause)) => unusable.push(named(cause)),
            }
        }
        match keys.len() {
            0 if all.is_empty() => Err("the key set has no keys".to_owned()),
            0 => {
                let causes = shortened([unusable, unrelated].concat()).join("; ");
                Err(format!("the key set has no key that can verify a JWT; {causes}"))
            }
            1..=KEYS_MAX => Ok(Self { keys, unusable: shortened(unusable) }),
            count => Err(format!("the key set has {count} signing keys; the limit is {KEYS_MAX}")),
        }
    }

    /// Names each signing key that was left out, with the cause. Keys for other purposes, such as
    /// the encryption key that Keycloak always publishes, are no fault.
    #[must_use]
    pub fn unusable(&self) -> &[String] {
        &self.unusable
    }

    /// Tells whether it has a key that could have signed the token.
    #[must_use]
    pub fn has_key_for(&self, token: &Unverified<'_>) -> bool {
        self.candidates(token).next().is_some()
    }

    /// Tells whether both sets have the same public key, under any id and in any spelling.
    #[must_use]
    pub fn shares_key_with(&self, other: &Self) -> bool {
        fn material(one: &Key) -> &[u8] {
            match one.key.kind() {
                DecodingKeyKind::SecretOrDer(bytes) => bytes,
                DecodingKeyKind::RsaModulusExponent { n, .. } => n,
            }
        }
        self.keys.iter().any(|own| other.keys.iter().any(|key| material(key) == material(own)))
    }

    pub(super) fn candidates(&self, token: &Unverified<'_>) -> impl Iterator<Item = &Key> {
        let fits = |key: &&Key| {
            (token.key_id.is_none() || key.id.is_none() || key.id == token.key_id)
                && key.algorithm.is_none_or(|only| only == token.algorithm)
                && key.key.family() == token.algorithm.family()
        };
        self.keys.iter().filter(fits)
    }
}

impl Key {
    fn read(jwk: &Value) -> Result<Self, String> {
        let (key, of_curve) = match jwk["kty"].as_str() {
            Some("RSA") => (rsa(jwk)?, None),
            Some("EC") => ecdsa(jwk).map(|(key, algorithm)| (key, Some(algorithm)))?,
            Some("OKP") => (ed25519(jwk)?, None),
            _ => return Err(format!("`kty` is {}, not RSA, EC or OKP", shown(&jwk["kty"]))),
        };
        let fits = |algorithm: &Algorithm| {
            algorithm.family() == key.family() && of_curve.is_none_or(|only| only == *algorithm)
        };
        let algorithm = member(jwk, "alg").map(|name| {
            let wrong = || format!("`alg` is {}, which this key cannot verify", shown(name));
            Algorithm::deserialize(name).ok().filter(fits).ok_or_else(wrong)
        });
        // `EdDSA` and `Ed25519` name the same algorithm.
        let algorithm = algorithm.transpose()?.filter(|_| key.family() != AlgorithmFamily::Ed);
        let id = member(jwk, "kid").map(|id| id.as_str().ok_or("`kid` is not a string"));
        // Stored tokens name their key by this digest, so it is of the members as they are written.
        let public = ["n", "e", "crv", "x", "y"].map(|name| jwk[name].to_string()).concat();
        let digest = digest(&SHA256, public.as_bytes());
        let digest = Digest(digest.as_ref().try_into().expect("SHA-256 gives 32 bytes"));
        Ok(Self { id: id.transpose()?.map(str::to_owned), algorithm, key, digest })
    }
}

/// Tells whether release 0.5.0 read a key. The sets that it accepted must keep those keys.
fn is_standard(jwk: &Value) -> bool {
    let is_known = |name| Algorithm::deserialize(name).is_ok_and(|one| one != Algorithm::Ed25519);
    jwk.get("use").is_none_or(|usage| usage == "sig")
        && jwk.get("alg").is_none_or(is_known)
        && Jwk::deserialize(jwk).is_ok_and(|jwk| DecodingKey::from_jwk(&jwk).is_ok())
}

/// Says why a key is not meant for JWTs. SPIFFE marks the ones that are with `jwt-svid`.
fn other_purpose(jwk: &Value) -> Option<String> {
    let encrypts = |name: &str| ["RSA-OAEP", "RSA1_5", "ECDH-"].iter().any(|a| name.starts_with(a));
    match member(jwk, "use") {
        Some(usage) if usage == "sig" || usage == "jwt-svid" => None,
        Some(usage) => Some(format!("`use` is {}, not sig", shown(usage))),
        None => jwk["alg"].as_str().is_some_and(encrypts).then(|| "it is for encryption".into()),
    }
}

fn rsa(jwk: &Value) -> Result<DecodingKey, String> {
    let (n, e) = (number(jwk, "n")?, number(jwk, "e")?);
    let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
    if !(2048..=8192).contains(&bits) {
        return Err(format!("the RSA modulus has {bits} bits, not 2048 to 8192"));
    }
    RsaPublicKeyComponents { n: &n, e: &e }
        .to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
        .map_err(|_| "`n` and `e` are not an RSA public key")?;
    Ok(DecodingKey::from_rsa_raw_components(&n, &e))
}

fn ecdsa(jwk: &Value) -> Result<(DecodingKey, Algorithm), String> {
    let (curve, len, algorithm) = match jwk["crv"].as_str() {
        Some("P-256") => (&ECDSA_P256_SHA256_FIXED, 32, Algorithm::Library(ES256)),
        Some("P-384") => (&ECDSA_P384_SHA384_FIXED, 48, Algorithm::Library(ES384)),
        Some("P-521") => (&ECDSA_P521_SHA512_FIXED, 66, Algorithm::Es512),
        _ => return Err(format!("`crv` is {}, not P-256, P-384 or P-521", shown(&jwk["crv"]))),
    };
    // The uncompressed form of SEC 1, section 2.3.3.
    let mut point = vec![4_u8];
    for coordinate in [number(jwk, "x")?, number(jwk, "y")?] {
        let zeros = usize::checked_sub(len, coordinate.len()).ok_or("`x` or `y` is too long")?;
        point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
    }
    ParsedPublicKey::new(curve, &point).map_err(|_| "`x` and `y` are not a point of the curve")?;
    Ok((DecodingKey::from_ec_der(&point), algorithm))
}

fn ed25519(jwk: &Value) -> Result<DecodingKey, String> {
    if jwk["crv"] != "Ed25519" {
        return Err(format!("`crv` is {}, not Ed25519", shown(&jwk["crv"])));
    }
    match bytes(jwk, "x")? {
        x if x.len() == 32 => Ok(DecodingKey::from_ed_der(&x)),
        x => Err(format!("`x` has {} bytes, not 32", x.len())),
    }
}

fn member<'a>(jwk: &'a Value, name: &str) -> Option<&'a Value> {
    jwk.get(name).filter(|value| !value.is_null() && value.as_str() != Some(""))
}

fn bytes(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = member(jwk, name).and_then(Value::as_str).map(|text| text.replace(['\r', '\n'], ""));
    let bytes = text.and_then(|text| BASE64.decode(text.trim_end_matches('=')).ok());
    bytes.ok_or_else(|| format!("`{name}` is missing or not in base64url"))
}

/// Returns a big-endian number without leading zeros.
fn number(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "missing".to_owned(),
        value => plain(&format!("{:.66}", value.to_string())),
    }
}

fn shortened(mut causes: Vec<String>) -> Vec<String> {
    if causes.len() > NAMED_MAX {
        let more = causes.split_off(NAMED_MAX).len();
        causes.push(format!("{more} more keys"));
    }
    causes
}

#[cfg(test)]
mod tests;
