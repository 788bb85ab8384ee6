//! The arguments of `twinkeep setup`.

use std::path::PathBuf;

use ipnet::IpNet;
use twinkeep_core::arn::Region;
use twinkeep_ops::bootstrap::setup;

use super::bootstrap::{LockFlags, RestoreFlags};
use crate::commands::audit::bucket::Credential;
use crate::context::Context;
use crate::ui::outcome::Outcome;

/// Set up this host as a production cluster of one node, with a backup and a first key.
///
/// On a terminal, asks for the address, the backup's location and the AWS region, and shows the
/// passphrase of the recovery files. A script needs --backup, and --recovery-public-key or
/// --recovery-passphrase-file. Run it again to continue after an error, or to change the backup. To
/// add nodes later, edit the cluster file that it writes. Its certificates, `admin` and `ops`, are
/// renewed automatically.
#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// The IP address or host name that callers connect to. Default: this host's private IPv4
    /// address, if it has only one.
    #[arg(long)]
    address: Option<String>,
    /// The address range of this zone, for nodes that you add later. Default: the address's subnet.
    #[arg(long)]
    cidr: Option<IpNet>,
    /// A bucket such as `s3://BUCKET/PREFIX?region=REGION`, a directory, or `none` for no backup.
    /// The first run needs it.
    #[arg(long = "backup", value_name = "FOLDER|URL")]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    #[command(flatten)]
    lock: LockFlags,
    /// On a host without a TPM, store the credential that unseals the node on the disk. A copy of
    /// that disk then opens every software key.
    #[arg(long, conflicts_with_all = ["volume", "renew"])]
    allow_credential_on_disk: bool,
    /// The region that applications written for AWS KMS are configured for. It is part of the first
    /// instance's ARNs, and cannot be changed later. Default: us-east-1.
    #[arg(long, value_name = "REGION")]
    aws_region: Option<Region>,
    /// Keep all files in this directory, and run the node as the current user, without systemd. The
    /// unseal credential is then `twinkeep-unseal` in $CREDENTIALS_DIRECTORY or /run/secrets. Root
    /// first becomes the user who owns the directory.
    #[arg(long, value_name = "FOLDER")]
    volume: Option<PathBuf>,
    /// Then run the node in this process, as a container's command. Later starts only run the node.
    #[arg(long, requires = "volume", conflicts_with = "console")]
    foreground: bool,
    /// Start the console and print its sign-in link, even if the output is not a terminal.
    #[arg(long)]
    console: bool,
    /// Only check the certificates of `admin` and `ops`: renew those that are 30 days old, and
    /// follow a CA rotation. Setup schedules this command itself.
    #[arg(long, conflicts_with_all = ["foreground", "console"])]
    #[arg(conflicts_with_all = ["address", "cidr", "bucket", "aws_region"])]
    #[arg(conflicts_with_all = ["recovery_public_key", "recovery_passphrase_file"])]
    renew: bool,
    /// Repeat --renew while the node runs. The value is the node's process id if it is the parent,
    /// or else 0.
    #[arg(long, hide = true, requires = "renew")]
    watch: Option<u32>,
    /// Restore a lost host from --backup, with the recovery files that you saved in this directory;
    /// see docs/operations/restore.md. --bundle, --identity and --share add files from elsewhere.
    #[arg(long, value_name = "FOLDER", group = "restoring", requires = "bucket")]
    #[arg(conflicts_with_all = ["aws_region", "renew"])]
    restore: Option<PathBuf>,
    #[command(flatten)]
    restore_flags: RestoreFlags,
}

impl Setup {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let options = setup::Setup {
            address: self.address,
            cidr: self.cidr,
            bucket: self.bucket,
            credential: self.credential.into(),
            lock: self.lock.into(),
            allow_credential_on_disk: self.allow_credential_on_disk,
            aws_region: self.aws_region,
            volume: self.volume,
            foreground: self.foreground,
            console: self.console,
            renew: self.renew,
            watch: self.watch,
            restore: self.restore,
            restore_flags: self.restore_flags.into(),
        };
        Box::pin(options.run(context)).await
    }
}
