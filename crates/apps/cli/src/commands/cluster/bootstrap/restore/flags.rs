//! The options of a restore, and the operators' keys that they name.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_core::clock::parse_time;
use twinkeep_delivery::BucketUrl;
use twinkeep_files::input;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::{Bundle, recovery_file};

use super::super::output_dir::OutputDir;
use super::Waiting;
use crate::ui::exit::Usage;
use crate::ui::output::shown;

/// The flags that `setup --restore` and `cluster bootstrap --restore` share.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(requires = "restoring")]
pub(in super::super) struct RestoreFlags {
    /// The cluster's recovery bundle. Repeat it if the backup needs an earlier root key too.
    #[arg(long = "bundle", value_name = "FILE")]
    pub(in super::super) bundles: Vec<PathBuf>,
    /// An operator's key file. Repeat until the bundle's threshold is met. The key reaches the
    /// node's host through a pipe, and is not stored there.
    #[arg(long = "identity", value_name = "FILE")]
    pub(in super::super) identities: Vec<PathBuf>,
    /// A file with an unseal share. Can be repeated. Holders can instead unseal the node
    /// themselves.
    #[arg(long = "share", value_name = "FILE")]
    pub(in super::super) shares: Vec<PathBuf>,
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
    pub(in super::super) reused_addresses: Vec<IpAddr>,
    /// The file with the passphrase of encrypted keys and shares.
    #[arg(skip)]
    pub(in super::super) key_file: Option<PathBuf>,
}

/// Returns the option of `twinkeepd` for `--until`.
fn until_option(text: &str) -> Result<String, &'static str> {
    let index = text.parse::<u64>().ok().map(|index| format!("--until-index={index}"));
    index
        .or_else(|| parse_time(text).map(|unix_ms| format!("--until-ms={unix_ms}")))
        .ok_or("give a log index, or a time with its zone, such as 2030-01-31T09:00:00Z")
}

fn already_restored(record: &str) -> Usage {
    Usage(format!(
        "the node was already restored from {}; repeat the location and the options of that run. \
         To restore something else, first stop the restored nodes and move their data directories \
         away",
        record.replace('\n', " ")
    ))
}

/// Recovery bundles, starting with the newest, and enough operator keys to decrypt each.
pub(in super::super) struct Keys {
    pub(in super::super) bundles: Vec<Bundle>,
    pub(in super::super) identities: Vec<Identity>,
}

impl RestoreFlags {
    /// Returns the options of `twinkeepd snapshot-restore` that decide what is restored.
    pub(super) fn selection(&self) -> Vec<String> {
        let flag = |name: &str, is_set: bool| is_set.then(|| name.to_owned());
        let options = [
            self.until.clone(),
            self.name.as_ref().map(|name| format!("--name={name}")),
            self.incarnation.map(|number| format!("--incarnation={number}")),
            flag("--accept-loss", self.accept_loss),
            flag("--undo-trust-changes", self.undo_trust_changes),
            flag("--new-cas", self.new_cas),
        ];
        let skipped = self.skip_incarnation.iter().map(|one| format!("--skip-incarnation={one}"));
        options.into_iter().flatten().chain(skipped).collect()
    }

    /// Tells whether an incarnation in the backup is neither skipped nor the one to be started.
    pub(super) fn is_former(&self, incarnation: u64) -> bool {
        self.incarnation != Some(incarnation) && !self.skip_incarnation.contains(&incarnation)
    }

    /// Returns the backup's location and the selection, one per line.
    pub(super) fn record(&self, url: &BucketUrl) -> String {
        [vec![url.to_string()], self.selection()].concat().join("\n")
    }

    /// Refuses a location or options other than those that the node was restored with. They would
    /// seem to be applied, and so would leaving out an option such as `--until`.
    pub(super) fn check_unchanged(&self, out: &OutputDir, url: &BucketUrl) -> anyhow::Result<()> {
        let used = out.read(OutputDir::RESTORE_OPTIONS)?.unwrap_or_default();
        ensure!(self.record(url) == used, already_restored(&used));
        Ok(())
    }

    /// As [`Self::check_unchanged`], for any location. `used` is the saved [`Self::record`].
    pub(in super::super) fn check_selection(&self, used: &str) -> anyhow::Result<()> {
        let is_same = used.lines().skip(1).eq(self.selection());
        ensure!(is_same, already_restored(used));
        Ok(())
    }

    /// Reads the bundles and the operators' keys. Fails with [`Waiting`] if keys are missing for
    /// the newest bundle.
    pub(in super::super) fn keys(&self) -> anyhow::Result<Keys> {
        let mut identities = Vec::new();
        for path in &self.identities {
            let text = recovery_file::read(path, self.key_file.as_deref())
                .with_context(|| format!("cannot read {}", shown(path)))?;
            let identity = Identity::parse(&text);
            identities
                .push(identity.with_context(|| format!("{} has no operator key", shown(path)))?);
        }
        let mut found = Vec::new();
        for path in &self.bundles {
            let text = input::text(path).with_context(|| format!("cannot read {}", shown(path)))?;
            let bundle = Bundle::parse(&text);
            found.push((path, bundle.with_context(|| format!("{} is not a bundle", shown(path)))?));
        }
        ensure!(!found.is_empty(), Usage("--bundle: give the recovery bundle".to_owned()));
        found.sort_by_key(|(_, bundle)| std::cmp::Reverse(bundle.command_key.epoch));

        let mut bundles: Vec<Bundle> = Vec::new();
        for (path, bundle) in found {
            ensure!(
                bundles.first().is_none_or(|newest| newest.cluster == bundle.cluster),
                Usage(format!("--bundle: {} is of another cluster than the others", shown(path)))
            );
            let is_given = |key: &str| identities.iter().any(|one| one.recipient() == key);
            let absent = bundle.shares.iter().filter(|share| !is_given(&share.recipient));
            let absent: Vec<_> = absent.map(|share| share.operator.to_string()).collect();
            let (given, needed) = (bundle.shares.len() - absent.len(), bundle.threshold.into());
            if given >= needed {
                bundles.push(bundle);
            } else if bundles.is_empty() {
                return Err(Waiting::operators(given, needed, &absent).into());
            } else {
                eprintln!("not using the earlier bundle {}: it needs other keys", shown(path));
            }
        }
        Ok(Keys { bundles, identities })
    }
}
