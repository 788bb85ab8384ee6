//! Checks a copied key without exporting it: Twinkeep must accept what Vault produces under each
//! version.

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;
use twinkeep_cli_base::service::lookup::{NO_KEY, describe_key};
use twinkeep_client::v1::{self, Algorithm, KeySpec};

use super::Migration;
use super::keys::{VaultKey, versions_text};
use super::mounts::Mount;
use super::report::{Findings, Outcome, Status};

/// The plaintext, message and derivation context of every check.
const SAMPLE: &[u8] = b"twinkeep migrate vault";

pub(super) async fn check(
    migration: &Migration,
    mount: &Mount,
    name: &str,
) -> anyhow::Result<Outcome> {
    let path = mount.join(&format!("keys/{name}"));
    let source: VaultKey = migration.vault.read(&path).await?;
    let alias = format!("{}/{}", migration.instance_id(), mount.native_name(name)?);
    let described = describe_key(&migration.client, &alias).await?;
    let key = described.key.context(NO_KEY)?;
    let remedy = format!(
        "If nothing uses Twinkeep's key yet, run `twinkeep alias delete {alias}` and migrate \
         again with --copy-missing"
    );
    for number in source.versions() {
        let version = described.versions.iter().find(|version| version.number == number);
        ensure!(
            key.transit.is_some()
                && version.is_some_and(|one| one.origin() == v1::Origin::External),
            "Twinkeep's key of this name lacks Vault's version {number}. {remedy}"
        );
    }

    let mut notes = Vec::new();
    let oldest = *source.versions().start();
    let first = oldest.max(source.min_encryption_version).max(key.min_decryption_version);
    if first > oldest {
        let untested = versions_text(&(oldest..=source.latest_version.min(first - 1)));
        notes.push(format!("{untested}: present, but the key's minimum versions prevent a test"));
    }
    for number in first..=source.latest_version {
        let version = Version { migration, mount, name, source: &source, key: &key, number };
        let agrees = version.verifies_hmac().await?
            && (!source.supports_encryption || version.decrypts().await?)
            && (!source.supports_signing || version.verifies_signature().await?);
        ensure!(agrees, "version {number} differs between Vault and Twinkeep. {remedy}");
    }
    if described.versions.iter().any(|one| one.number < source.min_available_version) {
        notes.push(format!(
            "Twinkeep keeps the versions below min_available_version {}",
            source.min_available_version
        ));
    }
    let mut findings = source.findings(&path, notes);
    compare_minimums(&source, &key, &mut findings);
    compare_settings(&source, &key, &mut findings);
    Ok(findings.outcome(Status::UpToDate, migration.options.accept_losses))
}

/// Twinkeep must neither accept a version that Vault has retired, nor refuse one that is in use.
fn compare_minimums(source: &VaultKey, key: &v1::Key, findings: &mut Findings) {
    let effective = |decryption: u32, encryption: u32| {
        [decryption, encryption.max(decryption)].map(|number| number.max(1))
    };
    let (decryption, encryption) = (source.min_decryption_version, source.min_encryption_version);
    if effective(decryption, encryption)
        != effective(key.min_decryption_version, key.min_encryption_version)
    {
        findings.differences.push(format!(
            "min_decryption_version or min_encryption_version differs; to use Vault's, run \
             `twinkeep key set-min-versions {} --decryption {decryption} --encryption \
             {encryption}`",
            key.key_id
        ));
    }
}

fn compare_settings(source: &VaultKey, key: &v1::Key, findings: &mut Findings) {
    let id = &key.key_id;
    match (source.deletion_allowed, key.deletion_protection) {
        (false, false) => findings.differences.push(format!(
            "deletion_allowed is false only in Vault; run `twinkeep key protect {id}`"
        )),
        (true, true) => findings.notes.push("deletion_allowed is true only in Vault".to_owned()),
        _ => {}
    }
    match (source.rotation_period_days(), key.rotation_period_days) {
        (days, own) if days == own => {}
        // The first run asks the user to stop rotation in Vault.
        (0, own) => {
            findings.notes.push(format!("auto_rotate_period is 0 in Vault, and {own}d in Twinkeep"))
        }
        (days, _) => findings.differences.push(format!(
            "auto_rotate_period differs; run `twinkeep key set-rotation {id} --interval {days}d`"
        )),
    }
}

/// One version of a key in both systems.
struct Version<'a> {
    migration: &'a Migration,
    mount: &'a Mount,
    name: &'a str,
    source: &'a VaultKey,
    key: &'a v1::Key,
    number: u32,
}

impl Version<'_> {
    async fn verifies_hmac(&self) -> anyhow::Result<bool> {
        let request = v1::VerifyMacRequest {
            key_id: self.key.key_id.clone(),
            key_version: self.number,
            message: SAMPLE.into(),
            mac: self.ask_vault("hmac", "input", "hmac").await?,
            ..Default::default()
        };
        Ok(self.migration.client.verify_mac(request).await?.valid)
    }

    async fn decrypts(&self) -> anyhow::Result<bool> {
        let request = v1::DecryptRequest {
            key_id: self.key.key_id.clone(),
            key_version: self.number,
            derivation_context: SAMPLE.into(),
            ciphertext: self.ask_vault("encrypt", "plaintext", "ciphertext").await?,
            ..Default::default()
        };
        Ok(self.migration.client.decrypt(request).await?.plaintext == SAMPLE)
    }

    async fn verifies_signature(&self) -> anyhow::Result<bool> {
        let vault_default = match self.key.spec() {
            KeySpec::Ed25519 => Algorithm::Ed25519Sha512,
            KeySpec::EcP256 | KeySpec::EcP384 | KeySpec::EcP521 => Algorithm::EcdsaSha256,
            _ => Algorithm::RsassaPssSha256,
        };
        let request = v1::VerifyRequest {
            key_id: self.key.key_id.clone(),
            key_version: self.number,
            derivation_context: SAMPLE.into(),
            algorithm: vault_default.into(),
            message: SAMPLE.into(),
            signature: self.ask_vault("sign", "input", "signature").await?,
            ..Default::default()
        };
        Ok(self.migration.client.verify(request).await?.valid)
    }

    /// Sends the sample in the field `input`, and returns the bytes after `vault:vN:` in the field
    /// `output`.
    async fn ask_vault(&self, operation: &str, input: &str, output: &str) -> anyhow::Result<Bytes> {
        let sample = STANDARD.encode(SAMPLE);
        let mut body = json!({ input: sample, "key_version": self.number });
        if self.source.derived {
            body["context"] = sample.into();
        }
        let path = self.mount.join(&format!("{operation}/{}", self.name));
        let data = self.migration.vault.post(&path, &body).await?;
        let prefix = format!("vault:v{}:", self.number);
        let encoded = data[output].as_str().and_then(|text| text.strip_prefix(&prefix));
        let bytes = encoded.and_then(|text| STANDARD.decode(text).ok());
        Ok(bytes
            .with_context(|| format!("{path} returns no {output} in the form {prefix}"))?
            .into())
    }
}
