//! Keys as Vault shows them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, json};
use twinkeep_pipeline::limits::PAGE_SIZE_MAX;
use twinkeep_pki::pem;
use twinkeep_proto::v1::{self, ErrorReason, KeySpec, KeyUsage, KeyVersionState, TransitCipher};

use super::key::Key;
use crate::limits::VAULT_ALIAS_PAGES_MAX;
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Object, Outcome, Reply, time};

pub(super) const DAY_S: u64 = 86_400;

/// Vault's key types. The first is its default.
pub(super) const TYPES: [(&str, KeySpec, TransitCipher); 11] = [
    ("aes256-gcm96", KeySpec::Aes256, TransitCipher::Unspecified),
    ("aes128-gcm96", KeySpec::Aes256, TransitCipher::Aes128Gcm),
    ("chacha20-poly1305", KeySpec::Aes256, TransitCipher::Chacha20Poly1305),
    ("ecdsa-p256", KeySpec::EcP256, TransitCipher::Unspecified),
    ("ecdsa-p384", KeySpec::EcP384, TransitCipher::Unspecified),
    ("ecdsa-p521", KeySpec::EcP521, TransitCipher::Unspecified),
    ("ed25519", KeySpec::Ed25519, TransitCipher::Unspecified),
    ("rsa-2048", KeySpec::Rsa2048, TransitCipher::Unspecified),
    ("rsa-3072", KeySpec::Rsa3072, TransitCipher::Unspecified),
    ("rsa-4096", KeySpec::Rsa4096, TransitCipher::Unspecified),
    ("hmac", KeySpec::Hmac256, TransitCipher::Unspecified),
];

pub(super) async fn list(call: &Call<'_>) -> Outcome {
    let (prefix, page_size) = (call.mount().alias_prefix(), PAGE_SIZE_MAX as u32);
    let (mut names, mut page_token) = (Vec::new(), String::new());
    for _ in 0..VAULT_ALIAS_PAGES_MAX {
        let page = rpc!(
            call,
            ListAliasesRequest { instance_id: call.instance_id(), page_size, page_token }
        )?;
        for entry in page.aliases {
            let name = entry.alias.strip_prefix(&prefix);
            names.extend(
                name.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned),
            );
        }
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Reply::keys(call.params, names);
        }
    }
    Err(Error::invalid("the instance has too many aliases; use `twinkeep alias list`"))
}

pub(super) async fn read(call: &Call<'_>) -> Outcome {
    match show(&Key::of(call, 0)?).await {
        Err(error) if error.is(ErrorReason::NotFound) => {
            Err(Error { request: error.request, ..Error::not_found() })
        }
        outcome => outcome,
    }
}

pub(super) async fn show(key: &Key<'_>) -> Outcome {
    let context = key.call.params.base64("context")?.unwrap_or_default();
    let described = rpc!(key, DescribeKeyRequest { key_id: key.id() })?;
    let min_available = min_available_version(&described);
    let native = described.key.unwrap_or_default();
    let kind = type_name(&native);
    let is_pair = native.usage() == KeyUsage::SignVerify || kind.starts_with("rsa");
    let lacks_context = context.is_empty() && native.transit.is_some_and(|transit| transit.derived);
    let (mut versions, mut is_withheld) = (Map::new(), false);
    for version in described.versions {
        let is_retired = matches!(
            version.state(),
            KeyVersionState::Disabled | KeyVersionState::PendingDestruction
        );
        if is_retired || version.number < native.min_decryption_version {
            continue;
        }
        let mut public = None;
        if is_pair && !lacks_context && !is_withheld {
            public = public_key(key.call, native.key_id.clone(), version.number, context.clone())
                .await?;
            is_withheld = public.is_none();
        }
        let shown = match is_pair {
            true => json!({
                "name": kind.replace("ecdsa-p", "P-"), "public_key": public.unwrap_or_default(),
                "creation_time": time(version.created_unix_ms), "certificate_chain": "",
                "hybrid_public_key": "",
            }),
            false => (version.created_unix_ms / 1000).into(),
        };
        versions.insert(version.number.to_string(), shown);
    }
    let reply = Reply::object(|data| {
        write_properties(data, key.name, &kind, &native);
        data.member("min_available_version", &min_available);
        match native.spec() {
            KeySpec::Hmac256 => {
                data.member("key_size", &native.transit.unwrap_or_default().hmac_key_bytes.max(32));
            }
            _ => data.member("keys", &versions),
        }
    });
    let warning = is_withheld.then_some("public keys need GetPublicKey on an enabled key");
    Ok(warning.into_iter().fold(reply, Reply::with_warning))
}

/// Returns the oldest version that is not destroyed or about to be; 0 if no older one is.
pub(super) fn min_available_version(described: &v1::DescribeKeyResponse) -> u32 {
    let is_trimmed = |one: &&v1::KeyVersion| one.state() == KeyVersionState::PendingDestruction;
    let oldest = described.versions.iter().find(|one| !is_trimmed(one)).map_or(0, |one| one.number);
    let pending = described.versions.iter().filter(is_trimmed).map(|one| one.number);
    let destroyed = described.key.iter().flat_map(|key| &key.destroyed_versions);
    let mut trimmed = pending.chain(destroyed.map(|range| range.first));
    if trimmed.any(|number| number < oldest) { oldest } else { 0 }
}

/// Returns Vault's name of a key's type, or the spec of a key that Vault could not have.
fn type_name(key: &v1::Key) -> String {
    let own = (key.spec(), key.transit.unwrap_or_default().cipher());
    match TYPES.iter().find(|(_, spec, cipher)| (*spec, *cipher) == own) {
        Some((name, ..)) => (*name).to_owned(),
        None => {
            own.0.as_str_name().trim_start_matches("KEY_SPEC_").to_lowercase().replace('_', "-")
        }
    }
}

fn write_properties(data: &mut Object<'_>, name: &str, kind: &str, key: &v1::Key) {
    let derived = key.transit.is_some_and(|transit| transit.derived);
    let does_both = key.transit.is_some() && kind.starts_with("rsa");
    let encrypts = does_both || key.usage() == KeyUsage::EncryptDecrypt;
    let derives = key.transit.is_some() && matches!(key.spec(), KeySpec::Aes256 | KeySpec::Ed25519);
    let primary = key.primary_version.as_ref();
    data.member("name", name);
    data.member("type", kind);
    data.member("derived", &derived);
    data.member("latest_version", &primary.map_or(0, |version| version.number));
    data.member("min_decryption_version", &key.min_decryption_version.max(1));
    data.member("min_encryption_version", &key.min_encryption_version);
    data.member("auto_rotate_period", &(u64::from(key.rotation_period_days) * DAY_S));
    data.member("deletion_allowed", &!key.deletion_protection);
    data.member("exportable", &false);
    data.member("allow_plaintext_backup", &false);
    data.member("imported_key", &primary.is_some_and(|one| one.origin() == v1::Origin::External));
    data.member("supports_encryption", &encrypts);
    data.member("supports_decryption", &encrypts);
    data.member("supports_signing", &(does_both || key.usage() == KeyUsage::SignVerify));
    data.member("supports_derivation", &derives);
    if derived {
        data.member("kdf", "hkdf_sha256");
        data.member("convergent_encryption", &false);
    }
}

/// Returns a public key as PEM, or for Ed25519 as base64. Returns `None` if the caller may not read
/// it, or the key is not enabled.
pub(super) async fn public_key(
    call: &Call<'_>,
    key_id: String,
    key_version: u32,
    derivation_context: Bytes,
) -> Result<Option<String>, Error> {
    match rpc!(call, GetPublicKeyRequest { key_id, key_version, derivation_context }) {
        Ok(found) if found.spec() == KeySpec::Ed25519 => {
            Ok(found.public_key_der.last_chunk::<32>().map(|point| STANDARD.encode(point)))
        }
        Ok(found) => Ok(Some(pem::public_key(&found.public_key_der))),
        Err(error) if matches!(error.status.as_u16(), 400 | 403) => Ok(None),
        Err(error) => Err(error),
    }
}
