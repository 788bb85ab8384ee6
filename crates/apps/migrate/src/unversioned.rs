//! Copies and checks a secret of a KV version 1 mount, for which Vault keeps no versions or times.

use anyhow::ensure;
use twinkeep_client::v1;
use twinkeep_core::secret::VALUE_BYTES_MAX;

use super::mounts::Mount;
use super::record::Kind;
use super::report::{Outcome, Status};
use super::target::{COPIED, Target};
use super::{Migration, Pass, WRITTEN_MEANWHILE, value};

/// Starts the ids of copied versions. A later run replaces only these.
const VERSION_PREFIX: &str = "vault-";

pub(super) async fn run(
    migration: &Migration,
    pass: Pass,
    mount: &Mount,
    path: &str,
    exists: bool,
) -> anyhow::Result<Outcome> {
    let target = Target::read(migration, mount, path, exists).await?;
    let description = format!("{COPIED}, where its mount had the UUID {}", mount.uuid);
    target.check_is_copy(&description)?;
    let (value, newest) =
        (value::from_vault(migration.vault.read(&mount.join(path)).await?), target.newest());
    if value.len() > VALUE_BYTES_MAX {
        return Ok(Status::Unsupported
            .because(format!("it has {} bytes; the limit is {VALUE_BYTES_MAX}", value.len())));
    }
    if let Some(secret) = &target.secret {
        if target.value(newest).await? == value {
            return Ok(Status::UpToDate.with(Vec::new()));
        }
        ensure!(
            secret.current_version_id.starts_with(VERSION_PREFIX),
            "its value was written in Twinkeep; pass --exclude if its writers have switched"
        );
    }
    ensure!(pass == Pass::Copy, WRITTEN_MEANWHILE);
    if migration.options.dry_run {
        return Ok(Status::WillCopy.with(Vec::new()));
    }

    let (name, instance_id) = (target.name, migration.instance_id());
    let version_id = format!("{VERSION_PREFIX}{}", newest + 1);
    if exists {
        let request = v1::PutSecretValueRequest {
            name,
            instance_id,
            value,
            version_id,
            expected_number: Some(newest),
            ..Default::default()
        };
        migration.client.put_secret_value(request).await?;
    } else {
        // As in Vault, a write erases the previous value.
        let settings = Some(v1::SecretSettings { max_versions: Some(1), ..Default::default() });
        let request = v1::CreateSecretRequest {
            name,
            instance_id,
            value,
            version_id,
            description,
            settings,
            ..Default::default()
        };
        migration.client.create_secret(request).await?;
        migration.record.add(Kind::Secret, &mount.native_name(path)?)?;
    }
    Ok(Status::Copied.with(Vec::new()))
}
