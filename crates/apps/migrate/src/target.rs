//! The secret in Twinkeep that a secret of Vault is copied to.

use anyhow::ensure;
use bytes::Bytes;
use twinkeep_cli_base::ui::output::shell_word;
use twinkeep_client::v1;

use super::mounts::Mount;
use super::{Migration, value};

/// Starts the description of every copy. The rest identifies the original.
pub(super) const COPIED: &str = "Copied from Vault";

pub(super) struct Target<'a> {
    pub(super) migration: &'a Migration,
    pub(super) name: String,
    /// `None` until it is created.
    pub(super) secret: Option<v1::Secret>,
    pub(super) versions: Vec<v1::SecretVersion>,
}

impl<'a> Target<'a> {
    pub(super) async fn read(
        migration: &'a Migration,
        mount: &Mount,
        path: &str,
        exists: bool,
    ) -> anyhow::Result<Self> {
        let name = mount.native_name(path)?;
        if !exists {
            return Ok(Self { migration, name, secret: None, versions: Vec::new() });
        }
        let request = v1::DescribeSecretRequest {
            name: name.clone(),
            instance_id: migration.instance_id(),
            ..Default::default()
        };
        let described = migration.client.describe_secret(request).await?;
        Ok(Self { migration, name, secret: described.secret, versions: described.versions })
    }

    /// Returns the highest version number, or 0.
    pub(super) fn newest(&self) -> u64 {
        self.versions.iter().map(|version| version.number).max().unwrap_or_default()
    }

    /// Returns a version's value, which is empty if the version is deleted or destroyed.
    pub(super) async fn value(&self, number: u64) -> anyhow::Result<Bytes> {
        let request = v1::GetSecretValueRequest {
            name: self.name.clone(),
            instance_id: self.migration.instance_id(),
            number,
            allow_deleted: true,
            ..Default::default()
        };
        Ok(value::unescaped(&self.migration.client.get_secret_value(request).await?.value))
    }

    /// Fails unless the secret is absent, or a copy with this description that serves its newest
    /// version.
    pub(super) fn check_is_copy(&self, description: &str) -> anyhow::Result<()> {
        let Some(secret) = &self.secret else { return Ok(()) };
        ensure!(
            secret.description.starts_with(COPIED),
            "Twinkeep has another secret of this name; rename one of them, or pass --exclude"
        );
        ensure!(
            secret.description == description,
            "Vault's secret was recreated, or Twinkeep's came from another Vault. {}",
            self.remedy()
        );
        let current = self.versions.iter().find(|one| one.version_id == secret.current_version_id);
        ensure!(
            secret.deletion_unix_ms == 0 && current.map_or(0, |one| one.number) == self.newest(),
            "it was deleted or rolled back in Twinkeep; pass --exclude if its writers have \
             switched"
        );
        Ok(())
    }

    pub(super) fn remedy(&self) -> String {
        format!(
            "If no application uses it in Twinkeep yet, erase that copy with `{}` and migrate \
             again with --copy-missing",
            self.command("delete --force")
        )
    }

    /// Returns a command line about this secret.
    pub(super) fn command(&self, action: &str) -> String {
        let (instance, name) = (shell_word(&self.migration.instance.name), shell_word(&self.name));
        let separator = if self.name.starts_with('-') { "-- " } else { "" };
        format!("twinkeep secret {action} --instance {instance} {separator}{name}")
    }
}
