//! Copies and checks a KV secret. Versions are added oldest first, so that a partial copy can be continued.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use twinkeep_client::v1;
use twinkeep_core::secret::{VALUE_BYTES_MAX, VERSIONS_MAX};
use zeroize::Zeroizing;

use super::mounts::Mount;
use super::report::{Outcome, Status};
use super::vault::unix_ms;
use super::{Migration, WRITTEN_MEANWHILE};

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
    /// Its name in Twinkeep.
    name: String,
    data_path: String,
    source: Metadata,
    target: Option<v1::DescribeSecretResponse>,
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
    secret.compare().await?;
    let copied = secret.target.as_ref().map_or(0, |target| target.versions.len());
    ensure!(
        copied + secret.missing().count() <= VERSIONS_MAX,
        "the copy would have more than {VERSIONS_MAX} versions. {}",
        secret.remedy()
    );

    // All values are read first: a copy that stopped at a problem would serve an old value as the current one.
    let (mut requests, mut hidden, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for (&number, version) in secret.missing() {
        let value = secret.vault_value(number).await?;
        if value.len() > VALUE_BYTES_MAX {
            return Ok(Status::Unsupported.because(format!(
                "version {number} has {} bytes; the limit is {VALUE_BYTES_MAX}",
                value.len()
            )));
        }
        if value.is_empty() && !version.destroyed {
            hidden.push(number.to_string());
        }
        requests.push(secret.put_request(number, version, value)?);
    }
    match (hidden.join(",").as_str(), migration.options.skip_hidden_versions) {
        ("", _) => {}
        (hidden, true) => notes.push(format!("soft-deleted versions become destroyed: {hidden}")),
        (hidden, false) => {
            return Ok(Status::NeedsChange.because(format!(
                "Vault hides soft-deleted versions: run `vault kv undelete -versions={hidden} {}`, \
                 which lets its clients read them again, or pass --skip-hidden-versions",
                mount.join(path)
            )));
        }
    }
    let create = secret.create_request(&mut notes)?;
    if migration.options.dry_run {
        return Ok(Status::WillCopy.with(notes));
    }
    if !exists {
        migration.client.create_secret(create).await?;
    }
    for request in requests {
        migration.client.put_secret_value(request).await?;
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
    secret.compare().await?;
    Ok(Status::UpToDate.with(Vec::new()))
}

impl<'a> Secret<'a> {
    async fn read(
        migration: &'a Migration,
        mount: &Mount,
        path: &str,
        exists: bool,
    ) -> anyhow::Result<Self> {
        let name = mount.native_name(path)?;
        let request = v1::DescribeSecretRequest {
            name: name.clone(),
            instance_id: migration.instance_id(),
            ..Default::default()
        };
        Ok(Self {
            migration,
            name,
            data_path: mount.join(&format!("data/{path}")),
            source: migration.vault.read(&mount.join(&format!("metadata/{path}"))).await?,
            target: if exists {
                Some(migration.client.describe_secret(request).await?)
            } else {
                None
            },
        })
    }

    /// Returns the highest version number in Twinkeep, or 0.
    fn newest_copied(&self) -> u64 {
        let versions = self.target.iter().flat_map(|target| &target.versions);
        versions.map(|version| version.number).max().unwrap_or_default()
    }

    fn missing(&self) -> impl Iterator<Item = (&u64, &Version)> {
        self.source.versions.range(self.newest_copied() + 1..)
    }

    fn remedy(&self) -> String {
        format!(
            "If no application uses it in Twinkeep yet, erase that copy with `twinkeep secret \
             delete {} --instance {} --force` and migrate again",
            self.name, self.migration.instance.name
        )
    }

    /// Fails unless Twinkeep's secret equals Vault's, apart from versions that are still missing.
    async fn compare(&self) -> anyhow::Result<()> {
        let Some(target) = self.target.as_ref().and_then(|target| target.secret.as_ref()) else {
            return Ok(());
        };
        let remedy = self.remedy();
        let (expected, newest) = (self.create_request(&mut Vec::new())?, self.newest_copied());
        ensure!(
            target.description == expected.description,
            "Twinkeep has another secret of this name; rename one of them, or pass --exclude"
        );
        ensure!(
            newest <= self.source.versions.keys().copied().max().unwrap_or_default(),
            "version {newest} exists only in Twinkeep; pass --exclude if its writers have switched"
        );
        ensure!(
            target.custom_metadata == expected.custom_metadata
                && same_settings(target.settings, expected.settings.unwrap_or_default()),
            "its metadata differs between Vault and Twinkeep. {remedy}"
        );
        for (&number, _) in self.source.versions.range(..=newest) {
            let request = v1::GetSecretValueRequest {
                name: self.name.clone(),
                instance_id: self.migration.instance_id(),
                number,
                allow_deleted: true,
                ..Default::default()
            };
            let copied = self.migration.client.get_secret_value(request).await?;
            ensure!(
                copied.value == self.vault_value(number).await?,
                "version {number} differs between Vault and Twinkeep. {remedy}"
            );
        }
        Ok(())
    }

    /// Returns a version's JSON text, which is empty if the version is deleted or destroyed.
    async fn vault_value(&self, number: u64) -> anyhow::Result<Bytes> {
        #[derive(Deserialize)]
        struct Read {
            data: Box<RawValue>,
        }
        let path = format!("{}?version={number}", self.data_path);
        let read: Option<Read> = self.migration.vault.find(&path).await?;
        let text: Box<str> = read.map(|read| read.data.into()).unwrap_or_default();
        Ok(Bytes::from_owner(Zeroizing::new(text.into_string())))
    }

    fn create_request(&self, notes: &mut Vec<String>) -> anyhow::Result<v1::CreateSecretRequest> {
        let Metadata { created_time, custom_metadata, settings, .. } = &self.source;
        let entries = custom_metadata.clone().into_iter().flatten();
        Ok(v1::CreateSecretRequest {
            name: self.name.clone(),
            instance_id: self.migration.instance_id(),
            // A later run recognizes the copy by this text.
            description: format!("Copied from Vault, where it was created at {created_time}"),
            without_value: true,
            settings: Some(settings.native(notes)?),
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
            name: self.name.clone(),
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
    pub(super) fn native(&self, notes: &mut Vec<String>) -> anyhow::Result<v1::SecretSettings> {
        if self.max_versions > VERSIONS_MAX {
            notes.push(format!(
                "max_versions is lowered from {} to {VERSIONS_MAX}",
                self.max_versions
            ));
        }
        let after = self.delete_version_after.as_deref().unwrap_or("0s");
        let seconds =
            humantime::parse_duration(after).ok().and_then(|time| time.as_secs().try_into().ok());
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
