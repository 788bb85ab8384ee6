//! The arguments of `twinkeep cluster bootstrap`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::builder::Resettable;
use twinkeep_core::clock::parse_time;
use twinkeep_ops::bootstrap;

use super::admission::LIFETIME_S_MAX;
use crate::commands::audit::bucket::Credential;
use crate::context::Context;
use crate::ui::duration;
use crate::ui::outcome::Outcome;

/// Set up, grow or restore a cluster from a cluster file: configure, join and promote its nodes.
///
/// Runs commands on the hosts, by default with ssh. Exits with code 7 when it needs other people's
/// approvals, keys or shares, or --apply-changes. Run it again to continue, also after an error or
/// an interruption. It uses the credentials in its output directory, not the current context.
#[derive(Debug, Default, clap::Args)]
// The bucket can also be the cluster file's `backup`.
#[command(mut_arg("access_key_id", |arg| arg.requires(Resettable::<clap::Id>::Reset)))]
#[command(mut_arg("bucket_ca", |arg| arg.requires(Resettable::<clap::Id>::Reset)))]
pub(crate) struct Bootstrap {
    /// The cluster file; see docs/reference/cluster-file.md.
    file: PathBuf,
    /// Directory for shares, credentials and approvals. Default: FILE without its extension.
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Only validate the cluster file. No host is contacted.
    #[arg(long)]
    check: bool,
    /// Only configure the hosts, and start no node. Use it before a restore by hand; see
    /// docs/reference/manual-restore.md.
    #[arg(long, conflicts_with = "check")]
    configure_only: bool,
    /// Restart the nodes whose settings have changed, one at a time, and permanently remove the
    /// nodes and allow-list entries that are not in the file. Refused if a restarted node would
    /// stay sealed.
    #[arg(long, conflicts_with_all = ["check", "configure_only"])]
    apply_changes: bool,
    /// Remove data nodes even if their disks hold the only copy of some audit records.
    #[arg(long, requires = "apply_changes")]
    skip_audit_flush: bool,
    /// Time allowed for operator approval of a new order.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "8h", value_parser = duration::seconds_with_unit(60..=LIFETIME_S_MAX))]
    lifetime: u64,
    /// How long to wait for a node to start, join or catch up.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = duration::seconds(1..=86_400_u64))]
    wait: u64,
    /// Restore a lost cluster on empty hosts from the backup at this URL, and resume that backup;
    /// see docs/operations/restore.md. Needs a new --out, --bundle and --identity.
    #[arg(long = "restore", value_name = "URL", group = "restoring")]
    #[arg(conflicts_with_all = ["check", "configure_only"])]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    #[command(flatten)]
    restore: RestoreFlags,
    #[command(flatten)]
    lock_flags: LockFlags,
}

impl Bootstrap {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let options = bootstrap::Bootstrap {
            file: self.file,
            out: self.out,
            check: self.check,
            configure_only: self.configure_only,
            apply_changes: self.apply_changes,
            skip_audit_flush: self.skip_audit_flush,
            lifetime: self.lifetime,
            wait: self.wait,
            bucket: self.bucket,
            credential: self.credential.into(),
            restore: self.restore.into(),
            lock_flags: self.lock_flags.into(),
        };
        Box::pin(options.run(context)).await
    }
}

#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct LockFlags {
    /// Encrypt the recovery files to this public key, from `twinkeep operator key` or `age-keygen`.
    /// Without this flag and the next, a terminal gets a generated passphrase.
    #[arg(long, value_name = "PUBLIC_KEY", conflicts_with = "recovery_passphrase_file")]
    recovery_public_key: Option<String>,
    /// Encrypt the recovery files with the passphrase on this file's first line, of at least 16
    /// characters. A restore decrypts them with it.
    #[arg(long, value_name = "FILE")]
    recovery_passphrase_file: Option<PathBuf>,
}

impl From<LockFlags> for bootstrap::LockFlags {
    fn from(flags: LockFlags) -> Self {
        Self {
            recovery_public_key: flags.recovery_public_key,
            recovery_passphrase_file: flags.recovery_passphrase_file,
        }
    }
}

/// The flags that `setup --restore` and `cluster bootstrap --restore` share.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(requires = "restoring")]
pub(super) struct RestoreFlags {
    /// The cluster's recovery bundle. Repeat it if the backup needs an earlier root key too.
    #[arg(long = "bundle", value_name = "FILE")]
    bundles: Vec<PathBuf>,
    /// An operator's key file. Repeat until the bundle's threshold is met. The key reaches the
    /// node's host through a pipe, and is not stored there.
    #[arg(long = "identity", value_name = "FILE")]
    identities: Vec<PathBuf>,
    /// A file with an unseal share. Can be repeated. Holders can instead unseal the node
    /// themselves.
    #[arg(long = "share", value_name = "FILE")]
    shares: Vec<PathBuf>,
    /// Restore the state at this time, such as 2030-01-31T09:00:00Z, or after this log index. Later
    /// revocations and key disables still apply.
    #[arg(long, value_name = "TIME|INDEX", value_parser = until_option)]
    until: Option<String>,
    /// The snapshot to start from, as `twinkeep backup list` shows it.
    #[arg(long)]
    name: Option<String>,
    /// If objects are damaged or missing, restore the last intact state before them.
    #[arg(long)]
    accept_loss: bool,
    /// Go back before a change of the root key, the operators or the CAs. The former ones are valid
    /// again.
    #[arg(long)]
    undo_trust_changes: bool,
    /// Do not read this incarnation. Its revocations are not applied. Can be repeated.
    #[arg(long, value_name = "N")]
    skip_incarnation: Vec<u64>,
    /// The new incarnation. Default: the backup's last incarnation plus one.
    #[arg(long, value_name = "N")]
    incarnation: Option<u64>,
    /// Replace the CAs, for example after they have expired. Every client then needs the new CA
    /// file, and no existing certificate is valid.
    #[arg(long)]
    new_cas: bool,
    /// An old node's address that now belongs to another service, and may therefore respond. Can be
    /// repeated.
    #[arg(long = "reused-address", value_name = "IP")]
    reused_addresses: Vec<IpAddr>,
}

impl From<RestoreFlags> for bootstrap::RestoreFlags {
    fn from(flags: RestoreFlags) -> Self {
        Self {
            bundles: flags.bundles,
            identities: flags.identities,
            shares: flags.shares,
            until: flags.until,
            name: flags.name,
            accept_loss: flags.accept_loss,
            undo_trust_changes: flags.undo_trust_changes,
            skip_incarnation: flags.skip_incarnation,
            incarnation: flags.incarnation,
            new_cas: flags.new_cas,
            reused_addresses: flags.reused_addresses,
            key_file: None,
        }
    }
}

/// Returns the option of `twinkeepd` for `--until`.
fn until_option(text: &str) -> Result<String, &'static str> {
    let index = text.parse::<u64>().ok().map(|index| format!("--until-index={index}"));
    index
        .or_else(|| parse_time(text).map(|unix_ms| format!("--until-ms={unix_ms}")))
        .ok_or("give a log index, or a time with its zone, such as 2030-01-31T09:00:00Z")
}
