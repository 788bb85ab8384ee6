//! Reads Vault's ACL policies, and translates those of one role together.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use serde::Deserialize;
use serde_json::Value;
use twinkeep_client::v1;
use twinkeep_core::mount::MountPath;

use crate::Migration;
use crate::mounts::{Engine, Listed};
use crate::report::{Findings, Report, Status};
use crate::selection::contains;
use crate::vault_policy::{Mounts, Rules, mounts_of};

const FOLDER: &str = "sys/policies/acl/";
const BUILT_IN: [&str; 3] = ["root", "default", "default-ceiling"];
/// `default` opens paths here to every token, so they say nothing about what an application uses.
const HOUSEKEEPING: [&str; 3] = ["sys/", "identity/", "cubbyhole/"];
/// Most keys and secrets that a refusal names.
const NAMED_MAX: usize = 5;

pub(super) struct Policies {
    texts: BTreeMap<String, String>,
    /// When OpenBao's temporary policies expire, by name.
    expirations: BTreeMap<String, String>,
    /// Also those that are not selected, so that a role's policy does not depend on the selection.
    mounts: Mounts,
    mismatches: Vec<Mismatch>,
}

/// A mount that translations leave out: under another engine, the same paths mean something else.
struct Mismatch {
    path: MountPath,
    in_vault: Engine,
    in_twinkeep: Engine,
}

/// What a role's tokens may do.
pub(super) struct Access {
    pub(super) document: Option<Value>,
    pub(super) creates_tokens: bool,
    pub(super) renews_tokens: bool,
    rules: Rules,
}

impl Policies {
    pub(super) async fn read(migration: &Migration, report: &Report) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Stored {
            policy: String,
            expiration: Option<String>,
        }
        let (mut texts, mut expirations) = (BTreeMap::new(), BTreeMap::new());
        for name in migration.vault.list(FOLDER).await?.into_iter().filter(|name| name != "root") {
            // OpenBao may still list a policy that has expired.
            let stored = migration.vault.find(&format!("{FOLDER}{name}")).await?;
            let Some(Stored { policy, expiration }) = stored else { continue };
            expirations.extend(expiration.map(|time| (name.clone(), time)));
            texts.insert(name, policy);
        }
        let listed: BTreeMap<String, Listed> = migration.vault.read("sys/mounts").await?;
        let mut mounts: Mounts = listed
            .iter()
            .filter_map(|(path, mount)| Some((path.parse().ok()?, mount.engine()?)))
            .collect();
        let request = v1::DescribeInstanceRequest {
            instance_id: migration.instance_id(),
            ..Default::default()
        };
        let instance = migration.client.describe_instance(request).await?.instance;
        let mut mismatches = Vec::new();
        for (path, in_twinkeep) in mounts_of(&instance.unwrap_or_default()) {
            let Some(&in_vault) = mounts.get(&path) else { continue };
            // A dry run has not changed the mount's KV version.
            let will_match = report.status(&format!("{path}/")) == Some(Status::WillCopy);
            if in_vault != in_twinkeep && !will_match {
                mounts.remove(&path);
                mismatches.push(Mismatch { path, in_vault, in_twinkeep });
            }
        }
        Ok(Self { texts, expirations, mounts, mismatches })
    }

    /// Fails if these policies grant access to a mount whose engine differs between the systems.
    pub(super) fn check_engines(&self, names: &[String], instance: &str) -> anyhow::Result<()> {
        let rules = self.merged(names.iter())?;
        for Mismatch { path, in_vault, in_twinkeep } in &self.mismatches {
            let is_used = [*in_vault, *in_twinkeep].into_iter().any(|engine| {
                rules.translate(&Mounts::from([(path.clone(), engine)])).document.is_some()
            });
            ensure!(
                !is_used,
                "the mount {path} is {} in Vault and {} in Twinkeep, so the role is not updated, \
                 and keeps any access that Vault has removed; run `twinkeep instance mount \
                 {instance} {path} --engine {in_vault} --replace`, which changes the paths that \
                 clients use, or edit the role yourself and --exclude it",
                engine_name(*in_vault),
                engine_name(*in_twinkeep)
            );
        }
        Ok(())
    }

    pub(super) fn translate(
        &self,
        names: &[String],
        findings: &mut Findings,
    ) -> anyhow::Result<Access> {
        let missing = names.iter().filter(|name| !self.texts.contains_key(*name));
        findings.notes.extend(missing.map(|name| format!("Vault has no policy {name}")));
        let mut rules = self.merged(names.iter())?;
        self.restrict(&mut rules, names, findings)?;
        let own = self.merged(names.iter().filter(|name| *name != "default"))?;
        let mut translation = rules.translate(&self.mounts);
        translation.losses.retain(|path, _| {
            own.has(path) || !HOUSEKEEPING.iter().any(|start| path.starts_with(start))
        });
        let line = |(path, finding): (String, String)| format!("path {path:?}: {finding}");
        findings.losses.extend(translation.losses.into_iter().map(line));
        findings.notes.extend(translation.notes.into_iter().map(line));
        findings.losses.extend(translation.disputed_lists.into_iter().map(|folder| {
            let finding = "cannot be listed, although some versions of Vault or OpenBao allow it; \
                           add a rule without wildcards for that folder";
            line((folder, finding.to_owned()))
        }));
        Ok(Access {
            document: translation.document,
            creates_tokens: rules.allows_update("auth/token/create"),
            renews_tokens: rules.allows_update("auth/token/renew-self"),
            rules,
        })
    }

    /// Fails if the rules would open a key or secret of the instance that no migration has created.
    pub(super) fn check_reach(&self, access: &Access, migration: &Migration) -> anyhow::Result<()> {
        let (contents, allowed) = (&migration.contents, &migration.options.logins.allow_access_to);
        let is_allowed = |path: &str| allowed.iter().any(|outer| contains(outer, path));
        let mut opened = Vec::new();
        for (mount, &engine) in &self.mounts {
            let own = Mounts::from([(mount.clone(), engine)]);
            if is_allowed(mount.as_str()) || access.rules.translate(&own).document.is_none() {
                continue;
            }
            let (listed, prefix) = match engine {
                Engine::Transit => (&contents.keys, mount.alias_prefix()),
                Engine::Kv | Engine::Kv1 => (&contents.secrets, mount.secret_prefix()),
            };
            let listed = listed.as_ref().with_context(|| {
                format!(
                    "the caller may not list what else the role's policies open in {mount}; allow \
                     that list, or pass `--allow-access-to {mount}`"
                )
            })?;
            let opens = access.rules.opens_in(mount, engine);
            let names = listed.others.iter().filter_map(|name| name.strip_prefix(&prefix));
            let names = names.filter(|name| !is_allowed(&format!("{mount}/{name}")) && opens(name));
            opened.extend(names.take(NAMED_MAX).map(|name| format!("{mount}/{name}")));
        }
        ensure!(
            opened.is_empty(),
            "its policies would open keys or secrets that did not come from Vault, such as {}; \
             narrow the policies in Vault, migrate into another instance, or pass \
             `--allow-access-to PATH`",
            opened.join(", ")
        );
        Ok(())
    }

    /// Adds the restrictions of the temporary policies, and reports that the rest is left out.
    fn restrict(
        &self,
        rules: &mut Rules,
        names: &[String],
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        for (name, time) in names.iter().filter_map(|name| self.expirations.get_key_value(name)) {
            let denied = rules
                .add_restrictions(&self.texts[name])
                .map_err(|problem| anyhow!("policy {name}: {problem}"))?;
            findings.losses.push(format!(
                "the policy {name} is left out, because it expires at {time} and Twinkeep's \
                 policies do not expire"
            ));
            findings.losses.extend(denied.into_iter().map(|path| {
                format!(
                    "path {path:?}: denied, because the policy {name} restricts it; migrate again \
                     after that policy has expired"
                )
            }));
        }
        Ok(())
    }

    /// Merges the policies that do not expire.
    fn merged<'a>(&self, names: impl Iterator<Item = &'a String>) -> anyhow::Result<Rules> {
        let mut rules = Rules::default();
        let names = names.filter(|name| !self.expirations.contains_key(*name));
        for (name, text) in names.filter_map(|name| self.texts.get_key_value(name)) {
            rules.add(text).map_err(|problem| anyhow!("policy {name}: {problem}"))?;
        }
        Ok(rules)
    }

    pub(super) fn report_used(
        &self,
        names: &[String],
        status: Status,
        role: &str,
        report: &mut Report,
    ) {
        for name in self.written().filter(|name| names.contains(name)) {
            let outcome = match self.expirations.get(name) {
                Some(time) => {
                    Status::OtherEngine.because(format!("left out of {role}; expires at {time}"))
                }
                None => status.because(format!("part of {role}")),
            };
            report.add(format!("{FOLDER}{name}"), outcome);
        }
    }

    pub(super) fn report_unused(&self, in_use: &BTreeSet<&String>, report: &mut Report) {
        for name in self.written().filter(|name| !in_use.contains(name)) {
            let path = format!("{FOLDER}{name}");
            if report.status(&path).is_none() {
                let note = "no copied role has it; `twinkeep access put-policy --file` gives it \
                            to a caller";
                report.add(path, Status::OtherEngine.because(note));
            }
        }
    }

    fn written(&self) -> impl Iterator<Item = &String> {
        self.texts.keys().filter(|name| !BUILT_IN.contains(&name.as_str()))
    }
}

fn engine_name(engine: Engine) -> &'static str {
    match engine {
        Engine::Transit => "transit",
        Engine::Kv => "KV version 2",
        Engine::Kv1 => "KV version 1",
    }
}
