//! The options of a restore, and the operators' keys that they name.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_delivery::BucketUrl;
use twinkeep_files::input;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::{Bundle, recovery_file};

use super::super::output_dir::Files;
use super::Waiting;

/// What a restore reads, and the keys that it needs.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct RestoreFlags {
    pub bundles: Vec<PathBuf>,
    pub identities: Vec<PathBuf>,
    pub shares: Vec<PathBuf>,
    pub until: Option<String>,
    pub name: Option<String>,
    pub accept_loss: bool,
    pub undo_trust_changes: bool,
    pub skip_incarnation: Vec<u64>,
    pub incarnation: Option<u64>,
    pub new_cas: bool,
    pub reused_addresses: Vec<IpAddr>,
    pub key_file: Option<PathBuf>,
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
    pub(in super::super) fn selection(&self) -> Vec<String> {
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
    pub(in super::super) fn record(&self, url: &BucketUrl) -> String {
        [vec![url.to_string()], self.selection()].concat().join("\n")
    }

    /// Refuses a location or options other than those that the node was restored with. They would
    /// seem to be applied, and so would leaving out an option such as `--until`.
    pub(in super::super) fn check_unchanged(
        &self,
        files: &Files,
        url: &BucketUrl,
    ) -> anyhow::Result<()> {
        let used = files.restore_options.as_deref().unwrap_or_default();
        ensure!(self.record(url) == used, already_restored(used));
        Ok(())
    }

    /// As [`Self::check_unchanged`], for any location. `used` is the saved [`Self::record`].
    pub(in super::super) fn check_selection(&self, used: &str) -> anyhow::Result<()> {
        let is_same = used.lines().skip(1).eq(self.selection());
        ensure!(is_same, already_restored(used));
        Ok(())
    }

    /// Reads the bundles and the operators' keys, or returns whose keys the newest bundle lacks.
    pub(in super::super) fn keys(&self) -> anyhow::Result<Result<Keys, Waiting>> {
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
                return Ok(Err(Waiting::operators(given, needed, &absent)));
            } else {
                say!("not using the earlier bundle {}: it needs other keys", shown(path));
            }
        }
        Ok(Ok(Keys { bundles, identities }))
    }
}
