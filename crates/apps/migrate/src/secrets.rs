//! Copies and checks a KV version 2 secret. Versions are added oldest first, so that a partial copy
//! can be continued.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use twinkeep_cli_base::ui::output::shell_word;
use twinkeep_client::v1::{self, ErrorReason, SecretVersionState};
use twinkeep_core::secret::{VALUE_BYTES_MAX, VERSIONS_MAX};

use super::mounts::Mount;
use super::record::Kind;
use super::report::{Findings, Outcome, Status};
use super::target::{COPIED, Target};
use super::vault::unix_ms;
use super::{Migration, WRITTEN_MEANWHILE, value};

/// The settings of a secret or a mount in Vault.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    max_versions: usize,
    cas_required: bool,
    delete_version_after: Option<String>,
}

#[derive(Deserialize)]
struct Metadata {
    created_time: String,
    custom_metadata: Option<BTreeMap<String, String>>,
    versions: BTreeMap<u64, Version>,
    #[serde(flatten)]
    settings: Settings,
}

#[derive(Deserialize)]
struct Version {
    created_time: String,
    deletion_time: String,
    destroyed: bool,
}

/// One secret in both systems.
struct Secret<'a> {
    migration: &'a Migration,
    mount: &'a Mount,
    path: &'a str,
    source: Metadata,
    target: Target<'a>,
}

pub(super) async fn copy(
    migration: &Migration,
    mount: &Mount,
    path: &str,
    exists: bool,
) -> anyhow::Result<Outcome> {
    let secret = Secret::read(migration, mount, path, exists).await?;
    let count = secret.source.versions.len();
    if count > VERSIONS_MAX {
        let reason = format!("it has {count} versions; the limit is {VERSIONS_MAX}");
        return Ok(Status::Unsupported.because(reason));
    }
    if exists && secret.missing().next().is_none() {
        return Ok(Status::UpToDate.with(Vec::new()));
    }
    let mut findings = secret.compare().await?;
    ensure!(
        secret.target.versions.len() + secret.missing().count() <= VERSIONS_MAX,
        "the copy would have more than {VERSIONS_MAX} versions. {}",
        secret.target.remedy()
    );

    // All values are read first: a copy that stopped at a problem would serve an old value as the
    // current one.
    let (mut requests, mut hidden, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for (&number, version) in secret.missing() {
        let mut value = secret.vault_value(number).await?;
        if value.is_empty() && !version.destroyed {
            hidden.push(number.to_string());
        }
        if value.len() > VALUE_BYTES_MAX {
            if number == secret.newest() {
                return Ok(Status::Unsupported.because(oversized(number, &value)));
            }
            findings.losses.push(oversized(number, &value));
            value = Bytes::new();
        }
        requests.push(secret.put_request(number, version, value)?);
    }
    match (hidden.join(",").as_str(), migration.options.skip_hidden_versions) {
        ("", _) => {}
        (hidden, true) => notes.push(format!("soft-deleted versions become destroyed: {hidden}")),
        (hidden, false) => {
            return Ok(Status::NeedsChange.because(format!(
                "Vault hides soft-deleted versions: run `vault kv undelete -versions={hidden} \
                 {}`, which lets its clients read them again, or pass --skip-hidden-versions",
                shell_word(&mount.join(path))
            )));
        }
    }
    let create = secret.create_request(&mut notes)?;
    if migration.options.dry_run {
        findings.notes.extend(notes);
        return Ok(findings.outcome(Status::WillCopy, migration.options.accept_losses));
    }
    if !exists {
        migration.client.create_secret(create).await?;
        migration.record.add(Kind::Secret, &secret.target.name)?;
    }
    for request in requests {
        match migration.client.put_secret_value(request).await {
            // After a restore, numbers above the newest version also count as used.
            Err(error) if error.reason() == Some(ErrorReason::AlreadyExists) => {
                bail!("{error}. {}", secret.target.remedy())
            }
            written => written?,
        };
    }
    Ok(Status::Copied.with(notes))
}

pub(super) async fn check(
    migration: &Migration,
    mount: &Mount,
    path: &str,
) -> anyhow::Result<Outcome> {
    let secret = Secret::read(migration, mount, path, true).await?;
    ensure!(secret.missing().next().is_none(), WRITTEN_MEANWHILE);
    let (findings, removed, options) =
        (secret.compare().await?, secret.removed(), &migration.options);
    let status = if removed.is_empty() || !options.destroy_removed_versions {
        Status::UpToDate
    } else if options.dry_run {
        Status::WillCopy
    } else {
        let request = v1::DestroySecretVersionsRequest {
            name: secret.target.name,
            instance_id: migration.instance_id(),
            version_ids: removed,
            ..Default::default()
        };
        let destroyed = migration.client.destroy_secret_versions(request).await?;
        ensure!(
            destroyed.effective_everywhere,
            "its removed versions are destroyed, but an unreachable node may still serve them"
        );
        Status::Copied
    };
    Ok(findings.outcome(status, options.accept_losses))
}

fn oversized(number: u64, value: &[u8]) -> String {
    format!("version {number} has {} bytes; the limit is {VALUE_BYTES_MAX}", value.len())
}

impl<'a> Secret<'a> {
    async fn read(
        migration: &'a Migration,
        mount: &'a Mount,
        path: &'a str,
        exists: bool,
    ) -> anyhow::Result<Self> {
        // In this order, a version that another run adds meanwhile does not look removed from
        // Vault.
        let target = Target::read(migration, mount, path, exists).await?;
        let source = migration.vault.read(&mount.join(&format!("metadata/{path}"))).await?;
        Ok(Self { migration, mount, path, source, target })
    }

    /// Returns the highest version number in Vault, or 0.
    fn newest(&self) -> u64 {
        self.source.versions.keys().copied().max().unwrap_or_default()
    }

    fn missing(&self) -> impl Iterator<Item = (&u64, &Version)> {
        self.source.versions.range(self.target.newest() + 1..)
    }

    /// Returns the ids of the versions that Twinkeep stores, and Vault has destroyed or dropped.
    fn removed(&self) -> Vec<String> {
        let is_removed = |copy: &&v1::SecretVersion| {
            copy.state() != SecretVersionState::Destroyed
                && self.source.versions.get(&copy.number).is_none_or(|version| version.destroyed)
        };
        self.target.versions.iter().filter(is_removed).map(|copy| copy.version_id.clone()).collect()
    }

    /// Compares all but the missing versions. Fails if adding those could replace an application's
    /// write.
    async fn compare(&self) -> anyhow::Result<Findings> {
        let mut findings = Findings::default();
        let Some(target) = &self.target.secret else { return Ok(findings) };
        let (expected, newest) = (self.create_request(&mut findings.notes)?, self.target.newest());
        self.target.check_is_copy(&expected.description)?;
        ensure!(
            newest <= self.newest(),
            "version {newest} exists only in Twinkeep; pass --exclude if its writers have switched"
        );
        if target.custom_metadata != expected.custom_metadata
            || !same_settings(target.settings, expected.settings.unwrap_or_default())
        {
            findings.differences.push(format!(
                "its metadata differs between Vault and Twinkeep. {}",
                self.target.remedy()
            ));
        }
        for (&number, version) in self.source.versions.range(..=newest) {
            if !version.destroyed {
                self.compare_version(number, version, &mut findings).await?;
            }
        }
        match (self.removed().join(" ").as_str(), self.migration.options.destroy_removed_versions) {
            ("", _) => {}
            (ids, true) => findings.notes.push(format!("removed versions become destroyed: {ids}")),
            (ids, false) => findings.differences.push(format!(
                "Twinkeep still stores versions that Vault has removed: run `{} {ids}`, or pass \
                 --destroy-removed-versions",
                self.target.command("destroy-versions")
            )),
        }
        Ok(findings)
    }

    async fn compare_version(
        &self,
        number: u64,
        version: &Version,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let (target, value) = (&self.target, self.vault_value(number).await?);
        let differs = |how: &str| format!("version {number} differs: {how}. {}", target.remedy());
        let copy = target
            .versions
            .iter()
            .find(|one| one.number == number && one.state() != SecretVersionState::Destroyed);
        let Some(copy) = copy else {
            match value.len() {
                0 => findings.notes.push(format!(
                    "version {number} is soft-deleted in Vault, and destroyed in Twinkeep"
                )),
                1..=VALUE_BYTES_MAX => {
                    findings.differences.push(differs("only Vault has its value"))
                }
                _ => findings.losses.push(oversized(number, &value)),
            }
            return Ok(());
        };
        let copied = target.value(number).await?;
        match (value.is_empty(), copied.is_empty()) {
            (true, true) => {}
            (true, false) => findings.differences.push(format!(
                "version {number} differs: it is deleted only in Vault; run `{} {}`",
                target.command("delete-versions"),
                copy.version_id
            )),
            (false, true) => findings.differences.push(differs("it is deleted only in Twinkeep")),
            (false, false) => {
                ensure!(copied == value, differs("Twinkeep has another value"));
                if copy.deletion_unix_ms != unix_ms(&version.deletion_time)? {
                    findings.differences.push(differs("it expires at another time in Twinkeep"));
                }
            }
        }
        Ok(())
    }

    /// Returns a version's JSON text, which is empty if the version is deleted or destroyed.
    async fn vault_value(&self, number: u64) -> anyhow::Result<Bytes> {
        #[derive(Deserialize)]
        struct Read {
            data: Box<RawValue>,
        }
        let path = self.mount.join(&format!("data/{}", self.path));
        let read: Option<Read> =
            self.migration.vault.query(&path, &format!("?version={number}")).await?;
        Ok(read.map(|read| value::from_vault(read.data)).unwrap_or_default())
    }

    fn create_request(&self, notes: &mut Vec<String>) -> anyhow::Result<v1::CreateSecretRequest> {
        let Metadata { created_time, custom_metadata, settings, .. } = &self.source;
        let entries = custom_metadata.clone().into_iter().flatten();
        let mut settings = settings.native(notes)?;
        if self.mount.disables_expiry && settings.delete_versions_after_seconds() > 0 {
            settings.delete_versions_after_seconds = Some(0);
            notes.push(
                "delete_version_after becomes 0, because Vault's mount disables it".to_owned(),
            );
        }
        Ok(v1::CreateSecretRequest {
            name: self.target.name.clone(),
            instance_id: self.migration.instance_id(),
            // A later run recognizes the copy by this text.
            description: format!("{COPIED}, where it was created at {created_time}"),
            created_unix_ms: unix_ms(created_time)?,
            without_value: true,
            settings: Some(settings),
            custom_metadata: entries.map(|(key, value)| v1::Tag { key, value }).collect(),
            ..Default::default()
        })
    }

    fn put_request(
        &self,
        number: u64,
        version: &Version,
        value: Bytes,
    ) -> anyhow::Result<v1::PutSecretValueRequest> {
        Ok(v1::PutSecretValueRequest {
            name: self.target.name.clone(),
            instance_id: self.migration.instance_id(),
            imported: Some(v1::ImportedSecretVersion {
                number,
                created_unix_ms: unix_ms(&version.created_time)?,
                deletion_unix_ms: unix_ms(&version.deletion_time)?,
                destroyed: value.is_empty(),
            }),
            value,
            ..Default::default()
        })
    }
}

impl Settings {
    /// A mount's negative `delete_version_after` also overrides the settings of its secrets.
    pub(super) fn disables_expiry(&self) -> bool {
        self.delete_version_after.as_ref().is_some_and(|after| after.starts_with('-'))
    }

    pub(super) fn native(&self, notes: &mut Vec<String>) -> anyhow::Result<v1::SecretSettings> {
        if self.max_versions > VERSIONS_MAX {
            notes.push(format!(
                "max_versions is lowered from {} to {VERSIONS_MAX}",
                self.max_versions
            ));
        }
        let after = self
            .delete_version_after
            .as_deref()
            .filter(|_| !self.disables_expiry())
            .unwrap_or("0s");
        let seconds = twinkeep_cli_base::ui::duration::parse(after)
            .ok()
            .and_then(|time| time.as_secs().try_into().ok());
        let seconds =
            seconds.with_context(|| format!("delete_version_after {after} is out of range"))?;
        Ok(v1::SecretSettings {
            max_versions: Some(self.max_versions.min(VERSIONS_MAX).try_into()?),
            cas_required: Some(self.cas_required),
            delete_versions_after_seconds: Some(seconds),
        })
    }
}

/// Compares settings, in which an absent field equals 0 or false.
pub(super) fn same_settings(
    actual: Option<v1::SecretSettings>,
    expected: v1::SecretSettings,
) -> bool {
    let values = |of: v1::SecretSettings| {
        (of.max_versions(), of.cas_required(), of.delete_versions_after_seconds())
    };
    values(actual.unwrap_or_default()) == values(expected)
}
