//! `twinkeep migrate vault`: copies transit keys and KV secrets, and then compares both systems.
//!
//! The command changes nothing in Vault, and undoes no change in Twinkeep. It resumes from what the
//! instance already contains (ADR 0075), and its only file is the record of what it has copied.

#[macro_use(eprintln)]
extern crate twinkeep_cli_base;

mod access;
mod contents;
mod deleted;
mod key_check;
mod keys;
mod mounts;
mod record;
mod report;
mod secrets;
mod selection;
mod target;
mod tls;
mod unversioned;
pub mod value;
mod vault;
pub mod vault_policy;

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_cli_base::service::lookup;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::outcome;
use twinkeep_cli_base::ui::output::{Format, show};
use twinkeep_client::{Client, Error, v1};

use self::contents::Contents;
use self::mounts::{Engine, Mount};
use self::record::Record;
use self::report::{Outcome, Report, Status};
use self::selection::Selection;
use self::vault::Vault;

/// Keys or secrets that are in progress at once.
const CONCURRENCY: usize = 4;
const WRITTEN_MEANWHILE: &str =
    "it was written in Vault during the migration; run the command again";

/// Copy transit keys, KV secrets, login roles and policies from a running Vault.
///
/// Ends by checking each key and secret against both systems. Changes nothing in Vault, and
/// undoes no change in Twinkeep. Run it again to resume. Exits with 1 if a selected key or
/// secret cannot be copied or differs.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    /// The instance to copy into, by name or id.
    #[arg(long)]
    instance: String,
    /// Report what will be copied, what cannot be, and what must change in Vault first.
    #[arg(long)]
    dry_run: bool,
    /// Copy keys without their versions below `min_decryption_version`, and soft-deleted versions
    /// of secrets as destroyed. Vault reveals neither, and they cannot be added later.
    #[arg(long)]
    skip_hidden_versions: bool,
    /// Exit with 0 although Twinkeep cannot store the certificate chains of keys, parts of roles
    /// and policies, or old versions of secrets that are over 64 KiB.
    #[arg(long)]
    accept_losses: bool,
    /// Destroy the copies of secret versions that Vault has since destroyed, or dropped because of
    /// `max_versions`. They cannot be restored.
    #[arg(long)]
    destroy_removed_versions: bool,
    /// Also copy what may have been deleted in Twinkeep since an earlier run: mounts, keys,
    /// secrets, login roles and their policies. Use --exclude for those that must stay deleted.
    #[arg(long)]
    copy_missing: bool,
    /// Add a new primary version to AES and ChaCha20 keys, which has never been outside Twinkeep.
    /// This changes the HMACs of these keys.
    #[arg(long, conflicts_with = "no_rotate")]
    rotate: bool,
    /// Keep each key's primary version, which is the default.
    #[arg(long)]
    no_rotate: bool,
    #[command(flatten)]
    logins: access::LoginOptions,
    #[command(flatten)]
    connection: vault::Connection,
}

/// Both systems, and the user's choices.
struct Migration {
    vault: Vault,
    client: Client,
    instance: v1::Instance,
    contents: Contents,
    record: Record,
    options: Options,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Copy,
    Check,
}

impl Options {
    /// Runs the migration with the client that `connect` returns, and shows its report.
    pub async fn run(
        self,
        format: Format,
        connect: impl FnOnce() -> anyhow::Result<Client>,
    ) -> anyhow::Result<outcome::Outcome> {
        let options = self;
        // A core dump would write key material to the disk.
        twinkeep_sysmem::process::harden()?;
        let vault = options.connection.open()?;
        let client = connect()?;
        let instance_id = lookup::instance_id(&client, &options.instance).await?;
        let request = v1::DescribeInstanceRequest { instance_id, ..Default::default() };
        let instance = client.describe_instance(request).await?.instance;
        let instance = instance.context("the response has no instance")?;
        let contents = Contents::read(&client, &instance.instance_id).await?;
        let has_roles = access::has_copies(&client, &instance.instance_id).await?;
        let record =
            Record::open(instance.instance_id.parse()?, &contents, has_roles, options.dry_run)?;
        let migration = Migration { vault, client, instance, contents, record, options };
        let report = Box::pin(migration.run()).await?;
        show(format, &report)?;
        Ok(outcome::Outcome::done_or_failed(report.is_complete()))
    }
}

impl Migration {
    async fn run(&self) -> anyhow::Result<Report> {
        let mut report = Report::new(self.options.dry_run);
        let mut mounts = mounts::discover(self, &mut report).await?;
        let mut listed = Vec::new();
        for mount in &mut mounts {
            let names = mount.list_vault(self, &mut report).await?;
            listed.push((mount, names));
        }
        let logins = access::Logins::discover(self, &mut report).await?;
        let found = listed.iter().flat_map(|(mount, names)| {
            names.iter().map(String::as_str).chain([""]).map(|name| mount.join(name))
        });
        let unmatched = self.options.selection.unmatched(&found.collect::<Vec<_>>(), &report);
        ensure!(
            unmatched.is_empty(),
            Usage(format!(
                "Vault has nothing at {}; write paths as MOUNT or MOUNT/NAME, without `keys/` or \
                 `data/`",
                unmatched.join(", ")
            ))
        );

        let mut prepared = Vec::new();
        for (mount, names) in listed {
            if let Err(error) = deleted::check_mount(self, mount, &names).await {
                report.add(mount.join(""), failure(error)?);
                continue;
            }
            report.add(mount.join(""), mount.prepare(self).await.or_else(failure)?);
            if report.status(&mount.join("")).is_none_or(|status| status <= Status::Partial) {
                let existing = mount.list_native(self).await?;
                let names = deleted::leave_out(self, mount, names, &existing, &mut report).await?;
                self.pass(Pass::Copy, mount, &names, &existing, &mut report).await?;
                prepared.push(mount);
            }
        }
        for mount in prepared {
            self.check(mount, &mut report).await?;
        }
        logins.copy(self, &mut report).await?;
        Ok(report)
    }

    /// Compares a mount. It is listed again, to find what applications have created in the
    /// meantime.
    async fn check(&self, mount: &Mount, report: &mut Report) -> anyhow::Result<()> {
        let mut names = mount.list_vault(self, report).await?;
        let existing = mount.list_native(self).await?;
        for path in existing.difference(&names).map(|name| mount.join(name)) {
            if self.options.selection.includes(&path) && !report.is_unlisted(&path) {
                report.add(path, Status::OnlyInTwinkeep.with(Vec::new()));
            }
        }
        names.retain(|name| {
            report.status(&mount.join(name)).map_or(!self.options.dry_run, Status::is_copied)
        });
        self.pass(Pass::Check, mount, &names, &existing, report).await
    }

    async fn pass(
        &self,
        pass: Pass,
        mount: &Mount,
        names: &BTreeSet<String>,
        existing: &BTreeSet<String>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let verb = if pass == Pass::Copy && !self.options.dry_run { "copying" } else { "checking" };
        eprintln!("twinkeep: {verb} {} in {}", names.len(), mount.join(""));
        let steps = names.iter().map(async |name| {
            let outcome = match (pass, mount.engine, existing.contains(name)) {
                (Pass::Copy, Engine::Transit, false) => keys::copy(self, mount, name).await,
                (Pass::Copy, Engine::Transit, true) => Ok(Status::UpToDate.with(Vec::new())),
                (Pass::Copy, Engine::Kv, exists) => secrets::copy(self, mount, name, exists).await,
                (Pass::Check, Engine::Transit, true) => key_check::check(self, mount, name).await,
                (Pass::Check, Engine::Kv, true) => secrets::check(self, mount, name).await,
                (Pass::Check, _, false) => Ok(Status::Failed.because(WRITTEN_MEANWHILE)),
                (_, Engine::Kv1, exists) => unversioned::run(self, pass, mount, name, exists).await,
            };
            anyhow::Ok((name, outcome.or_else(failure)?))
        });
        let mut outcomes = stream::iter(steps).buffer_unordered(CONCURRENCY);
        while let Some((name, outcome)) = outcomes.try_next().await? {
            report.add(mount.join(name), outcome);
        }
        Ok(())
    }

    fn instance_id(&self) -> String {
        self.instance.instance_id.clone()
    }
}

/// Returns 16 hexadecimal digits that identify a text.
fn digest(text: &str) -> String {
    hex::encode(&ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref()[..8])
}

/// Turns an error into the outcome of one item, unless every other item would fail too.
fn failure(error: anyhow::Error) -> anyhow::Result<Outcome> {
    let is_general =
        |error: &Error| error.is_retryable() || matches!(error, Error::Unauthenticated(_));
    if error.is::<vault::Unavailable>() || error.downcast_ref().is_some_and(is_general) {
        return Err(error.context("the migration stopped; run the same command again to resume"));
    }
    Ok(Status::Failed.because(format!("{error:#}")))
}
