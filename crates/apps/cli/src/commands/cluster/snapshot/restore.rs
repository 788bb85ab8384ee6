//! `twinkeep backup restore` and `rehearse`. Whatever needs the root key runs in `twinkeepd`.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use twinkeep_core::clock::{UnixMs, parse_time};
use twinkeep_core::id::ClusterId;

use crate::commands::audit::bucket::Credential;
use crate::system::programs::{twinkeepd, twinkeepd_with_input};
use crate::ui::outcome::Outcome;
use crate::ui::output::Format;

/// The arguments of `restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    options: RestoreOptions,
    /// Print the whole review and every missing option. Writes only to a scratch directory.
    #[arg(long, group = "trial")]
    dry_run: bool,
    /// The same as `twinkeep backup rehearse`.
    #[arg(long, group = "trial")]
    rehearsal: bool,
    /// Where a dry run or rehearsal creates its directory. Default: the temporary directory.
    #[arg(long, value_name = "FOLDER", requires = "trial")]
    scratch: Option<PathBuf>,
}

/// The arguments of `rehearse`.
#[derive(Debug, clap::Args)]
pub(crate) struct Rehearse {
    #[command(flatten)]
    options: RestoreOptions,
    /// Where the rehearsal creates its directory. Default: the temporary directory.
    #[arg(long, value_name = "FOLDER")]
    scratch: Option<PathBuf>,
}

/// The source and the target of a restore.
#[derive(Debug, clap::Args)]
struct RestoreOptions {
    /// The saved snapshot.
    #[arg(required_unless_present = "bucket")]
    file: Option<PathBuf>,
    /// The recovery bundle that was current when the snapshot was saved. Repeat it to go back
    /// before a root key rotation.
    #[arg(long = "bundle", required = true, value_name = "FILE")]
    bundles: Vec<PathBuf>,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", required = true, value_name = "FILE")]
    identities: Vec<PathBuf>,
    /// Restore the newest snapshot at the URL that was given to `schedule set`, and replay its log.
    /// Without --access-key-id, the credential comes from the `AWS_*` variables.
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    /// The cluster, if several clusters share the URL.
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    cluster_id: Option<ClusterId>,
    /// The snapshot to start from, as `list` shows it.
    #[arg(long, conflicts_with = "file")]
    name: Option<String>,
    /// Stop at this time, such as 2030-01-31T09:00:00Z, or after this log index. Later revocations
    /// and key disables still apply.
    #[arg(long, value_name = "TIME|INDEX", value_parser = parse_until, conflicts_with = "file")]
    until: Option<Until>,
    /// If objects are damaged or missing, restore the last intact state before them.
    #[arg(long, conflicts_with = "file")]
    accept_loss: bool,
    /// Go back before a change of the root key, the operators or the CAs. The former ones are valid
    /// again.
    #[arg(long, conflicts_with = "file")]
    undo_trust_changes: bool,
    /// Do not read this incarnation, such as a test copy or one whose bundle is lost. Its
    /// revocations are not applied. Can be repeated.
    #[arg(long, value_name = "N", conflicts_with = "file")]
    skip_incarnation: Vec<u64>,
    /// The node's configuration file. Its data directory must be empty or missing. Default:
    /// /etc/twinkeep/twinkeepd.toml; none for a rehearsal or dry run.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The new incarnation. Default: the backup's last incarnation plus one. Specify a higher
    /// number if the cluster was recovered or restored after the snapshot was saved: clients reject
    /// an earlier incarnation.
    #[arg(long)]
    incarnation: Option<u64>,
    /// Replace all seals with new shares, if the cluster's shares are lost: the unseal threshold
    /// and the number of shares.
    #[arg(long, value_name = "K/N", requires = "out")]
    new_shares: Option<String>,
    /// Directory for the new shares.
    #[arg(long, value_name = "FOLDER", requires = "new_shares")]
    out: Option<PathBuf>,
    /// Issue a 30-day certificate for a new admin into this directory, which `cluster bootstrap
    /// --out` accepts.
    #[arg(long, value_name = "FOLDER")]
    admin_out: Option<PathBuf>,
    /// Replace the CAs, for example after they have expired. Every client then needs the new CA
    /// file, and no existing certificate is valid. Needs --admin-out.
    #[arg(long)]
    new_cas: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Until {
    Index(u64),
    Time(UnixMs),
}

fn parse_until(text: &str) -> Result<Until, &'static str> {
    let index = text.parse().ok().map(Until::Index);
    index
        .or_else(|| parse_time(text).map(Until::Time))
        .ok_or("give a log index, or a time with its zone, such as 2030-01-31T09:00:00Z")
}

impl Restore {
    pub(super) fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let mut arguments = Arguments::new("snapshot-restore");
        arguments.flag("--dry-run", self.dry_run);
        arguments.flag("--rehearsal", self.rehearsal);
        arguments.values("--scratch", self.scratch);
        self.options.run(arguments, format)
    }
}

impl Rehearse {
    pub(super) fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let Self { options, scratch } = self;
        Restore { options, dry_run: false, rehearsal: true, scratch }.run(format)
    }
}

impl RestoreOptions {
    fn run(self, mut arguments: Arguments, format: Format) -> anyhow::Result<Outcome> {
        arguments.values("--bundle", self.bundles);
        arguments.values("--identity", self.identities);
        arguments.values("--config", self.config);
        arguments.values("--incarnation", self.incarnation.map(|number| number.to_string()));
        arguments.values("--new-shares", self.new_shares);
        arguments.values("--out", self.out);
        arguments.values("--admin-out", self.admin_out);
        arguments.flag("--new-cas", self.new_cas);
        let Some(url) = &self.bucket else {
            return twinkeepd(format, "report", arguments.with_file(self.file));
        };
        arguments.flag("--bucket-from-stdin", true);
        arguments.values("--cluster-id", self.cluster_id.map(|id| id.to_string()));
        arguments.values("--name", self.name);
        match self.until {
            Some(Until::Index(index)) => arguments.values("--until-index", [index.to_string()]),
            Some(Until::Time(unix_ms)) => arguments.values("--until-ms", [unix_ms.to_string()]),
            None => {}
        }
        arguments.flag("--accept-loss", self.accept_loss);
        arguments.flag("--undo-trust-changes", self.undo_trust_changes);
        arguments.values("--skip-incarnation", self.skip_incarnation.iter().map(u64::to_string));
        let access = self.credential.access(url)?;
        twinkeepd_with_input(format, "report", arguments.0, |input| access.danger_write_json(input))
    }
}

/// The command line of `twinkeepd`. No value can be mistaken for a flag.
pub(super) struct Arguments(Vec<OsString>);

impl Arguments {
    pub(super) fn new(command: &str) -> Self {
        Self(vec![command.into()])
    }

    fn flag(&mut self, flag: &str, is_set: bool) {
        self.0.extend(is_set.then(|| OsString::from(flag)));
    }

    pub(super) fn values<T: AsRef<OsStr>>(
        &mut self,
        flag: &str,
        values: impl IntoIterator<Item = T>,
    ) {
        for value in values {
            let mut argument = OsString::from(format!("{flag}="));
            argument.push(value);
            self.0.push(argument);
        }
    }

    pub(super) fn with_file(mut self, file: Option<PathBuf>) -> Vec<OsString> {
        self.0.push("--".into());
        self.0.extend(file.map(PathBuf::into_os_string));
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_is_an_index_or_a_time_with_a_zone() {
        assert_eq!(parse_until("2030"), Ok(Until::Index(2030)));
        assert_eq!(parse_until("1970-01-01T08:00:01.5+08:00"), Ok(Until::Time(1500)));
        for text in ["", "-1", "2h", "2030-01-31", "2030-01-31T09:00:00", "18446744073709551616"] {
            assert!(parse_until(text).is_err(), "{text}");
        }
    }
}
