//! Finds Vault's mounts and their contents, and creates the same mounts in the instance.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde::Deserialize;
use serde_json::Value;
use twinkeep_client::v1;
pub(super) use twinkeep_core::mount::MountEngine as Engine;
use twinkeep_core::mount::{MountPath, Mounts};

use super::report::{Outcome, Report, Status};
use super::secrets::{Settings, same_settings};
use super::{Migration, failure};
use crate::ui::exit::Usage;

/// The engines that every Vault has, which the report leaves out.
const BUILT_IN: [&str; 4] = ["system", "identity", "cubbyhole", "agent_registry"];

pub(super) struct Mount {
    pub(super) path: MountPath,
    pub(super) engine: Engine,
}

#[derive(Deserialize)]
struct Listed {
    r#type: String,
    #[serde(default)]
    options: Value,
}

/// Returns the selected mounts that can be copied, and reports the others.
pub(super) async fn discover(
    migration: &Migration,
    report: &mut Report,
) -> anyhow::Result<Vec<Mount>> {
    let listed: BTreeMap<String, Listed> = migration.vault.read("sys/mounts").await?;
    // Twinkeep does not list `sys/`. Comparing it with itself would prove nothing.
    ensure!(
        listed.contains_key("sys/"),
        Usage("VAULT_ADDR is a Twinkeep cluster; pass Vault's address as --vault-addr".to_owned())
    );
    let mut planned = Mounts::default();
    for mount in &migration.instance.mounts {
        let engine =
            if mount.engine() == v1::MountEngine::Kv { Engine::Kv } else { Engine::Transit };
        let path = mount.path.parse::<MountPath>().map_err(anyhow::Error::msg)?;
        planned.add(path, engine).map_err(anyhow::Error::msg)?;
    }
    let mut mounts = Vec::new();
    for (path, listed) in listed {
        let is_built_in = BUILT_IN.contains(&listed.r#type.trim_start_matches("ns_"));
        if is_built_in || !migration.options.selection.includes(&path) {
            report.unselected.insert(path);
            continue;
        }
        match Mount::plan(&path, &listed, &migration.instance, &mut planned) {
            Ok(mount) => mounts.push(mount),
            Err(outcome) => report.add(path, outcome),
        }
    }
    Ok(mounts)
}

impl Mount {
    /// Adds a mount of Vault to `planned`, or returns why it cannot be copied.
    fn plan(
        path: &str,
        listed: &Listed,
        instance: &v1::Instance,
        planned: &mut Mounts,
    ) -> Result<Self, Outcome> {
        let engine = match listed.r#type.as_str() {
            "transit" if instance.r#type() == v1::InstanceType::Software => Engine::Transit,
            "transit" => {
                return Err(Status::Unsupported.because("transit keys need a software instance"));
            }
            "kv" | "generic" => Engine::Kv,
            other => {
                return Err(Status::OtherEngine.because(format!("Twinkeep has no {other} engine")));
            }
        };
        let refused = |rule: &str| {
            let hint = "`vault secrets move` renames a mount";
            Status::NeedsChange.because(format!("Twinkeep cannot add this mount: {rule}. {hint}"))
        };
        let parsed = path.trim_end_matches('/').parse::<MountPath>().map_err(refused)?;
        planned.add(parsed.clone(), engine).map_err(|rule| refused(&rule))?;
        if engine == Engine::Kv && listed.options["version"] != "2" {
            return Err(Status::NeedsChange.because(format!(
                "this is KV version 1. `vault kv enable-versioning {path}` upgrades it, which \
                 changes the paths that its clients and policies use"
            )));
        }
        Ok(Self { path: parsed, engine })
    }

    /// Returns a path inside this mount.
    pub(super) fn join(&self, rest: &str) -> String {
        format!("{}/{rest}", self.path.as_str())
    }

    /// Returns the alias of a key, or the name of a secret.
    pub(super) fn native_name(&self, name: &str) -> anyhow::Result<String> {
        match self.engine {
            Engine::Transit => self.path.alias(name).map(|alias| alias.to_string()),
            Engine::Kv => self.path.secret_name(name).map(|name| name.to_string()),
        }
        .map_err(anyhow::Error::msg)
    }

    /// Returns the selected keys or secrets. Reports invalid names, and folders that cannot be listed.
    pub(super) async fn list_vault(
        &self,
        migration: &Migration,
        report: &mut Report,
    ) -> anyhow::Result<BTreeSet<String>> {
        let root = self.join(if self.engine == Engine::Transit { "keys/" } else { "metadata/" });
        let (mut names, mut folders) = (BTreeSet::new(), vec![String::new()]);
        while let Some(folder) = folders.pop() {
            let entries = match migration.vault.list(&format!("{root}{folder}")).await {
                Ok(entries) => entries,
                Err(error) => {
                    report.add(self.join(&folder), failure(error)?);
                    continue;
                }
            };
            for entry in entries {
                let name = format!("{folder}{entry}");
                let path = self.join(&name);
                // The limit on a name's length also limits the depth.
                match self.native_name(name.strip_suffix('/').unwrap_or(&name)) {
                    _ if !migration.options.selection.includes(&path) => {
                        report.unselected.insert(path);
                    }
                    Err(rule) => report.add(path, Status::Unsupported.because(rule.to_string())),
                    Ok(_) if entry.ends_with('/') => folders.push(name),
                    Ok(_) => {
                        names.insert(name);
                    }
                }
            }
        }
        Ok(names)
    }

    /// Gives the instance this mount, with Vault's settings.
    pub(super) async fn prepare(&self, migration: &Migration) -> anyhow::Result<Outcome> {
        let mut notes = Vec::new();
        let (engine, secret_defaults) = match self.engine {
            Engine::Transit => (v1::MountEngine::Transit, None),
            Engine::Kv => (v1::MountEngine::Kv, self.new_defaults(migration, &mut notes).await?),
        };
        let mount = v1::Mount { path: self.path.as_str().to_owned(), engine: engine.into() };
        if migration.instance.mounts.contains(&mount) && secret_defaults.is_none() {
            return Ok(Status::UpToDate.with(notes));
        }
        if migration.options.dry_run {
            return Ok(Status::WillCopy.with(notes));
        }
        let request = v1::UpdateInstanceRequest {
            instance_id: migration.instance_id(),
            add_mounts: vec![mount],
            secret_defaults,
            ..Default::default()
        };
        migration.client.update_instance(request).await?;
        Ok(Status::Copied.with(notes))
    }

    /// Returns the settings of a KV mount in Vault, if the instance's differ.
    async fn new_defaults(
        &self,
        migration: &Migration,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Option<v1::SecretDefaults>> {
        let (mount, config) = (self.path.as_str().to_owned(), self.join("config"));
        let settings = migration.vault.read::<Settings>(&config).await?.native(notes)?;
        let existing = migration.instance.secret_defaults.iter().find(|one| one.mount == mount);
        if same_settings(existing.and_then(|one| one.settings), settings) {
            return Ok(None);
        }
        // Vault's settings could make the versions of other applications' secrets expire.
        ensure!(
            existing.is_none() && self.list_native(migration).await?.is_empty(),
            "the instance already uses this mount with other settings; make `{config}` the same in \
             both systems, or copy into another instance"
        );
        Ok(Some(v1::SecretDefaults { mount, settings: Some(settings) }))
    }

    /// Returns the keys or secrets that the instance has in this mount, by their names in Vault's API.
    ///
    /// Describing each name would not do: most callers get PERMISSION_DENIED for a missing one.
    pub(super) async fn list_native(
        &self,
        migration: &Migration,
    ) -> anyhow::Result<BTreeSet<String>> {
        let (mut names, mut page_token) = (BTreeSet::new(), String::new());
        loop {
            let instance_id = migration.instance_id();
            let (prefix, listed): (_, Vec<_>) = match self.engine {
                Engine::Transit => {
                    let request =
                        v1::ListAliasesRequest { instance_id, page_token, ..Default::default() };
                    let page = migration.client.list_aliases(request).await?;
                    page_token = page.next_page_token;
                    (
                        self.path.alias_prefix(),
                        page.aliases.into_iter().map(|one| one.alias).collect(),
                    )
                }
                Engine::Kv => {
                    let name_prefix = self.path.secret_prefix();
                    let request = v1::ListSecretsRequest {
                        instance_id,
                        name_prefix,
                        page_token,
                        ..Default::default()
                    };
                    let page = migration.client.list_secrets(request).await?;
                    page_token = page.next_page_token;
                    (
                        self.path.secret_prefix(),
                        page.secrets.into_iter().map(|one| one.name).collect(),
                    )
                }
            };
            let inside = listed.iter().filter_map(|name| name.strip_prefix(&prefix));
            names.extend(inside.filter(|name| self.native_name(name).is_ok()).map(str::to_owned));
            if page_token.is_empty() {
                return Ok(names);
            }
        }
    }
}
