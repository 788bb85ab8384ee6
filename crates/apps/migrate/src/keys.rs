//! Copies a transit key. One ImportKey call creates the key, its versions and its alias.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use twinkeep_cli_base::ui::names::Named as _;
use twinkeep_client::v1::{self, KeySpec, TransitCipher};
use twinkeep_client::{Client, Error};
use twinkeep_core::lifecycle::ROTATION_DAYS;
use twinkeep_core::transit::{IMPORTED_NUMBER_MAX, imported_versions_max};
use twinkeep_crypto::PublicKey;
use twinkeep_crypto::import::{TransportKey, WrappingKey};
use twinkeep_pki::credential::private_key_from_pem;
use zeroize::{Zeroize as _, Zeroizing};

use super::Migration;
use super::mounts::Mount;
use super::record::Kind;
use super::report::{Findings, Outcome, Status};
use super::target::COPIED;
use super::vault::unix_ms;

const IMPORT_RETRIES_MAX: usize = 2;
const ROTATE_LATER: &str = "Vault still has its material; rotate it after the switch, unless \
                            applications look up records by its HMACs";
const DAY_S: u64 = 24 * 60 * 60;
/// The bytes before an Ed25519 seed in PKCS#8 (RFC 8410, 7).
const ED25519_PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// What Vault can produce and Twinkeep refuses, by the start of the key's type.
const REFUSED: [(&[&str], &str); 10] = [
    (&[""], "HMACs with sha1, sha3-224, sha3-256, sha3-384 or sha3-512"),
    (&[""], "results whose input and contexts have over 1.5 MB together"),
    (&["rsa"], "RSA ciphertexts with padding_scheme=pkcs1v15; rewrap them to oaep in Vault first"),
    (
        &["rsa"],
        "RSA signatures with sha1, sha2-224, sha3-224, sha3-256, sha3-384, sha3-512 or none",
    ),
    (&["rsa"], "RSA signatures with a numeric salt_length, unless the verifier sends it too"),
    (&["ecdsa", "ed25519"], "ECDSA and Ed25519 signatures with sha1, sha3-224 or none"),
    (&["ecdsa"], "ECDSA signatures of a prehashed input under 20 or over 64 bytes"),
    (&["ed25519"], "Ed25519 signatures of an input over 64 KiB"),
    (&["ed25519"], "Ed25519 signatures of a prehashed input"),
    (&["rsa", "ecdsa", "ed25519"], "signatures with signature_context"),
];

/// A key's metadata in Vault.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct VaultKey {
    r#type: String,
    pub(super) derived: bool,
    kdf: String,
    convergent_encryption: bool,
    exportable: bool,
    pub(super) deletion_allowed: bool,
    /// In bytes, for an HMAC key.
    key_size: u32,
    /// In seconds.
    auto_rotate_period: u64,
    pub(super) latest_version: u32,
    pub(super) min_available_version: u32,
    pub(super) min_decryption_version: u32,
    pub(super) min_encryption_version: u32,
    pub(super) supports_encryption: bool,
    pub(super) supports_signing: bool,
    /// For each version a Unix time, or an object with `creation_time`. Absent for HMAC keys.
    keys: BTreeMap<u32, Value>,
}

/// The material of each version, in base64 or PEM.
#[derive(Deserialize)]
struct Export {
    keys: BTreeMap<u32, String>,
}

pub(super) async fn copy(
    migration: &Migration,
    mount: &Mount,
    name: &str,
) -> anyhow::Result<Outcome> {
    let (options, path) = (&migration.options, mount.join(&format!("keys/{name}")));
    let key: VaultKey = migration.vault.read(&path).await?;
    let (spec, cipher) = match key.native_type() {
        Ok(native) => native,
        Err(reason) => return Ok(Status::Unsupported.because(reason)),
    };
    let changes = key.needed_changes(&path, options.skip_hidden_versions);
    if !changes.is_empty() {
        return Ok(key
            .findings(&path, changes)
            .outcome(Status::NeedsChange, options.accept_losses));
    }
    // A new version of any other key would change the public key or the MACs that others expect.
    let rotate = spec == KeySpec::Aes256 && options.rotate;
    if options.dry_run {
        return Ok(key
            .findings(&path, key.notes(rotate))
            .outcome(Status::WillCopy, options.accept_losses));
    }

    let transport = TransportKey::generate()?;
    let versions = wrap_versions(migration, mount, name, &key, spec, &transport).await?;
    let hmac_key_bytes = if spec == KeySpec::Hmac256 { key.key_size } else { 0 };
    let request = v1::ImportKeyRequest {
        instance_id: migration.instance_id(),
        spec: spec.into(),
        description: COPIED.to_owned(),
        setup: Some(v1::KeySetup {
            alias: mount.native_name(name)?,
            deletion_protection: !key.deletion_allowed,
            rotation_period_days: key.rotation_period_days(),
            transit: Some(v1::Transit {
                derived: key.derived,
                cipher: cipher.into(),
                hmac_key_bytes,
            }),
        }),
        history: Some(v1::ImportedVersions {
            versions,
            rotate,
            min_decryption_version: key.min_decryption_version,
            min_encryption_version: key.min_encryption_version,
        }),
        ..Default::default()
    };
    // The client library never retries an import. Here the alias prevents a second key.
    let mut retries = 0..IMPORT_RETRIES_MAX;
    while let Err(error) = import(&migration.client, request.clone(), &transport).await {
        match error.downcast_ref::<Error>() {
            // The final check shows whether this is the same key.
            Some(Error::Exists(_)) => break,
            Some(cause) if cause.is_retryable() && retries.next().is_some() => {}
            _ => return Err(error),
        }
    }
    migration.record.add(Kind::Key, &mount.native_name(name)?)?;
    let mut notes = key.notes(rotate);
    notes.extend((spec == KeySpec::Aes256 && !rotate).then(|| ROTATE_LATER.to_owned()));
    Ok(Status::Copied.with(notes))
}

async fn import(
    client: &Client,
    mut request: v1::ImportKeyRequest,
    transport: &TransportKey,
) -> anyhow::Result<()> {
    // The wrapping key is used once, inside TLS. RSA-4096 would cost the leader seconds for each
    // key.
    let instance_id = request.instance_id.clone();
    let begin = v1::BeginImportRequest { instance_id, rsa_2048: true, ..Default::default() };
    let begun = client.begin_import(begin).await?;
    let public_key = PublicKey::from_der(&begun.wrapping_key_der[..]);
    let wrapping_key = WrappingKey { public_key, sha1: begun.oaep_sha1 };
    request.import_id = begun.import_id;
    request.wrapped_transport_key = transport.encrypt_to(&wrapping_key)?.into();
    client.import_key(request).await?;
    Ok(())
}

async fn wrap_versions(
    migration: &Migration,
    mount: &Mount,
    name: &str,
    key: &VaultKey,
    spec: KeySpec,
    transport: &TransportKey,
) -> anyhow::Result<Vec<v1::ImportedVersion>> {
    let export = async |kind: &str| {
        migration.vault.read::<Export>(&mount.join(&format!("export/{kind}/{name}"))).await
    };
    let hmac_keys = export("hmac-key").await?;
    let material = match spec {
        KeySpec::Hmac256 => None,
        KeySpec::Aes256 => Some(export("encryption-key").await?),
        _ => Some(export("signing-key").await?),
    };
    let version = |number| {
        let wrap =
            |export: &Export, spec| anyhow::Ok(transport.wrap(&export.decode(number, spec)?)?);
        let material = material.as_ref().map(|export| wrap(export, spec)).transpose()?;
        Ok(v1::ImportedVersion {
            number,
            created_unix_ms: key.created_unix_ms(number)?,
            wrapped_material: material.unwrap_or_default().into(),
            wrapped_hmac_key: wrap(&hmac_keys, KeySpec::Hmac256)?.into(),
        })
    };
    key.versions().map(version).collect()
}

/// Names a range of versions in a message.
pub(super) fn versions_text(range: &RangeInclusive<u32>) -> String {
    match (range.start(), range.end()) {
        (first, last) if first == last => format!("version {first}"),
        (first, last) => format!("versions {first} to {last}"),
    }
}

impl VaultKey {
    /// Returns the versions that Vault exports.
    pub(super) fn versions(&self) -> RangeInclusive<u32> {
        self.min_decryption_version.max(1)..=self.latest_version
    }

    /// Returns what a copy of the key lacks.
    pub(super) fn findings(&self, path: &str, notes: Vec<String>) -> Findings {
        let has_chain = |version: &Value| {
            version["certificate_chain"].as_str().is_some_and(|pem| !pem.is_empty())
        };
        let chains = self.keys.values().any(has_chain).then(|| {
            format!(
                "Twinkeep does not store its certificate chains; save them with `vault read \
                 -format=json {path}`"
            )
        });
        let refused = REFUSED
            .iter()
            .filter(|(types, _)| types.iter().any(|prefix| self.r#type.starts_with(prefix)));
        Findings {
            losses: Vec::from_iter(chains),
            notes,
            warnings: refused.map(|(_, kind)| *kind).collect(),
            ..Findings::default()
        }
    }

    fn hidden_versions(&self) -> RangeInclusive<u32> {
        self.min_available_version.max(1)..=self.min_decryption_version.saturating_sub(1)
    }

    /// Returns the key's type in Twinkeep, or the reason why it cannot be copied.
    fn native_type(&self) -> Result<(KeySpec, TransitCipher), String> {
        let plain = |spec| (spec, TransitCipher::Unspecified);
        let (spec, cipher) = match self.r#type.as_str() {
            "aes256-gcm96" => plain(KeySpec::Aes256),
            "aes128-gcm96" => (KeySpec::Aes256, TransitCipher::Aes128Gcm),
            "chacha20-poly1305" => (KeySpec::Aes256, TransitCipher::Chacha20Poly1305),
            "ecdsa-p256" => plain(KeySpec::EcP256),
            "ecdsa-p384" => plain(KeySpec::EcP384),
            "ecdsa-p521" => plain(KeySpec::EcP521),
            "ed25519" => plain(KeySpec::Ed25519),
            "rsa-2048" => plain(KeySpec::Rsa2048),
            "rsa-3072" => plain(KeySpec::Rsa3072),
            "rsa-4096" => plain(KeySpec::Rsa4096),
            "hmac" => plain(KeySpec::Hmac256),
            other => return Err(format!("Twinkeep has no transit keys of type {other}")),
        };
        if self.convergent_encryption {
            return Err("Twinkeep has no convergent encryption".to_owned());
        }
        if self.derived && self.kdf != "hkdf_sha256" {
            return Err(format!("Twinkeep derives keys with hkdf_sha256, not {}", self.kdf));
        }
        let max = spec.short().parse().map_or(0, imported_versions_max);
        if self.latest_version > IMPORTED_NUMBER_MAX || self.versions().count() > max {
            return Err(format!(
                "it has {}; the limit is {max} versions, numbered up to {IMPORTED_NUMBER_MAX}",
                versions_text(&self.versions())
            ));
        }
        Ok((spec, cipher))
    }

    fn needed_changes(&self, path: &str, skip_hidden_versions: bool) -> Vec<String> {
        let (mut changes, hidden) = (Vec::new(), self.hidden_versions());
        if !self.exportable {
            changes.push(format!(
                "run `vault write {path}/config exportable=true`. Warning: Vault cannot undo this"
            ));
        }
        if !hidden.is_empty() && !skip_hidden_versions {
            changes.push(format!(
                "Vault hides {}: run `vault write {path}/config min_decryption_version={}`, which \
                 lets its clients use them again, or pass --skip-hidden-versions",
                versions_text(&hidden),
                hidden.start()
            ));
        }
        changes
    }

    fn notes(&self, rotate: bool) -> Vec<String> {
        let mut notes = vec![format!("{}, {}", self.r#type, versions_text(&self.versions()))];
        if rotate {
            notes[0] +=
                &format!("; new ciphertexts and HMACs use version {}", self.latest_version + 1);
        }
        if !self.hidden_versions().is_empty() {
            notes.push(format!("without {}", versions_text(&self.hidden_versions())));
        }
        if self.auto_rotate_period > 0 {
            notes.push(format!(
                "Twinkeep rotates it every {}d. After the copy, set auto_rotate_period=0 in \
                 Vault: Vault's later versions cannot be added",
                self.rotation_period_days()
            ));
        }
        notes
    }

    pub(super) fn rotation_period_days(&self) -> u32 {
        let days = u32::try_from(self.auto_rotate_period.div_ceil(DAY_S)).unwrap_or(u32::MAX);
        days.min(*ROTATION_DAYS.end())
    }

    fn created_unix_ms(&self, number: u32) -> anyhow::Result<u64> {
        let version = self.keys.get(&number).unwrap_or(&Value::Null);
        match version.as_u64() {
            Some(seconds) => Ok(seconds.saturating_mul(1000)),
            None => unix_ms(version["creation_time"].as_str().unwrap_or_default()),
        }
    }
}

impl Export {
    /// Returns a version in the form that ImportKey takes.
    fn decode(&self, number: u32, spec: KeySpec) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let text = self.keys.get(&number).filter(|text| !text.is_empty());
        let text = text.with_context(|| format!("Vault exports no secret for version {number}"))?;
        let invalid = || anyhow!("Vault exports version {number} in an unknown format");
        let raw = || STANDARD.decode(text).map(Zeroizing::new).map_err(|_| invalid());
        match spec {
            KeySpec::Aes256 | KeySpec::Hmac256 => raw(),
            // Vault exports the seed followed by the public key.
            KeySpec::Ed25519 => {
                Ok([ED25519_PKCS8, raw()?.get(..32).ok_or_else(invalid)?].concat().into())
            }
            _ => {
                let key = private_key_from_pem(text.as_bytes()).map_err(|_| invalid())?;
                Ok(key.secret_der().to_vec().into())
            }
        }
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        self.keys.values_mut().for_each(|text| text.zeroize());
    }
}
