//! Collects what cannot be read from a bucket, so that one refusal names all of it.

use std::collections::BTreeSet;

use twinkeep_core::id::Incarnation;
use twinkeep_delivery::log::Finding;
use twinkeep_delivery::snapshots::Name;
use twinkeep_files::text::plain;

use super::file::root_key;
use super::report::{PRINTED_MAX, warn};

#[derive(Default)]
pub(super) struct Problems {
    /// Damage that loses entries.
    pub(super) losses: Vec<String>,
    /// Snapshots whose bundle was not given.
    pub(super) unreadable: Vec<Name>,
    /// Parts of the history that were not read, and that need no flag.
    pub(super) tolerated: Vec<String>,
}

impl Problems {
    pub(super) fn add_findings(&mut self, findings: &[Finding]) {
        for finding in findings {
            if finding.loses_entries {
                self.losses.push(finding.to_string());
            } else {
                warn(&finding.to_string());
            }
        }
    }

    /// Describes the losses and the missing bundles, without remedies.
    pub(super) fn lines(&self) -> Vec<String> {
        self.bundles().map(no_bundle).chain(self.damage()).collect()
    }

    /// Returns why the restore must be refused, and what it goes on without. `own` is the point's
    /// incarnation.
    pub(super) fn conclude(
        self,
        accept_loss: bool,
        own: Incarnation,
    ) -> (Vec<String>, Vec<String>) {
        if accept_loss {
            return (Vec::new(), [self.lines(), self.tolerated].concat());
        }
        let mut refusals = Vec::from_iter(self.bundles().map(|name| match name.incarnation {
            other if other != own => format!(
                "{}. If that bundle is lost, --skip-incarnation {other} leaves out the \
                 revocations in it",
                no_bundle(name)
            ),
            _ => no_bundle(name),
        }));
        if !self.losses.is_empty() {
            refusals.push(format!(
                "the backup is damaged or incomplete:\n{}\nto restore the last intact state \
                 before that, and lose later changes and revocations, pass --accept-loss",
                self.damage().join("\n")
            ));
        }
        (refusals, self.tolerated)
    }

    /// Returns one snapshot for each incarnation and missing bundle.
    fn bundles(&self) -> impl Iterator<Item = Name> {
        let mut seen = BTreeSet::new();
        let names = self.unreadable.iter().copied();
        names.filter(move |name| seen.insert((name.incarnation, name.root))).take(PRINTED_MAX)
    }

    fn damage(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let unique = self.losses.iter().filter(|loss| seen.insert(*loss));
        let mut lines: Vec<_> = unique.map(|loss| plain(loss)).collect();
        if lines.len() > PRINTED_MAX {
            let more = lines.drain(PRINTED_MAX..).count();
            lines.push(format!("and {more} more problems"));
        }
        lines
    }
}

fn no_bundle(name: Name) -> String {
    let Name { cluster, root, .. } = name;
    format!("{name} needs the --bundle of root key {} of cluster {cluster}", root_key(root))
}
