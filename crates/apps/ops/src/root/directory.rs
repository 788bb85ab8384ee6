//! The files of a ceremony: its order, its handout, and the signatures that people add.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Deref;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::service::admission::approvals_of;
use twinkeep_cli_base::system::private::private_folder;
use twinkeep_cli_base::ui::output::{plain, shown};
use twinkeep_core::admission::Approval;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;
use twinkeep_core::root::{Handout, RootOrder};
use twinkeep_orders::root_order::{digest, is_signed_by};
use twinkeep_orders::{RootOrderFile, handout};

use crate::work_dir::{WorkDir, signature_files};

/// Valid signatures, one per person.
pub(super) type Signatures = BTreeMap<CallerName, Approval>;

pub(super) struct Directory(WorkDir);

impl Directory {
    pub(super) const ORDER: &'static str = "root.order";
    pub(super) const APPROVALS: &'static str = "approvals";
    pub(super) const HANDOUT: &'static str = "root.handout";
    pub(super) const CONFIRMATIONS: &'static str = "confirmations";
    /// Exists once the nodes have confirmed the switch.
    pub(super) const SWITCHED: &'static str = "switched";
    /// Exists once a run has shown that the ceremony is complete.
    pub(super) const COMPLETE: &'static str = "complete";

    pub(super) fn open(path: PathBuf) -> anyhow::Result<Self> {
        let dir = WorkDir::open(path, "ceremony")?;
        ensure!(
            dir.is_empty_or_has(&[Self::CONFIRMATIONS, Self::ORDER])?,
            "{dir} contains other files; choose a new or empty directory"
        );
        // The first identifies the directory: bootstrap's has approvals too.
        private_folder(&dir.path(Self::CONFIRMATIONS))?;
        private_folder(&dir.path(Self::APPROVALS))?;
        Ok(Self(dir))
    }

    pub(super) fn order(&self) -> anyhow::Result<Option<RootOrderFile>> {
        let parsed = self.read(Self::ORDER)?.map(|text| RootOrderFile::parse(&text)).transpose();
        parsed.with_context(|| format!("cannot parse {}", shown(&self.path(Self::ORDER))))
    }

    /// Records that an order has reached a stage, such as [`Self::SWITCHED`].
    pub(super) fn mark(&self, stage: &str, order: &RootOrder) -> anyhow::Result<()> {
        self.write(&self.path(stage), &hex::encode(digest(order)))
    }

    /// Tells whether that was recorded. The directory may have been used for another order.
    pub(super) fn is_marked(&self, stage: &str, order: &RootOrder) -> anyhow::Result<bool> {
        Ok(self.read(stage)? == Some(hex::encode(digest(order))))
    }

    /// Returns the handout, if it belongs to the order.
    pub(super) fn handout(&self, order: &RootOrder) -> anyhow::Result<Option<Handout>> {
        let parsed = self.read(Self::HANDOUT)?.map(|text| handout::parse(&text)).transpose();
        let handout = parsed.with_context(|| {
            format!("cannot parse {}; restore it from a copy", shown(&self.path(Self::HANDOUT)))
        })?;
        Ok(handout.filter(|handout| handout.order == *order))
    }

    pub(super) fn approvals(&self, order: &RootOrder) -> anyhow::Result<Signatures> {
        let signers: Vec<_> = order.approvers.members.iter().collect();
        self.signatures(Self::APPROVALS, &order.message(), &signers)
    }

    pub(super) fn confirmations(&self, handout: &Handout) -> anyhow::Result<Signatures> {
        let message = handout.order.confirmation(&handout.keys);
        self.signatures(Self::CONFIRMATIONS, &message, &recipients(&handout.order))
    }

    /// Returns the valid signatures in a folder, and reports why the others do not count.
    fn signatures(
        &self,
        folder: &str,
        message: &[u8],
        signers: &[&Operator],
    ) -> anyhow::Result<Signatures> {
        let mut valid = Signatures::new();
        for path in signature_files(&self.path(folder))? {
            let ignore = |why: String| say!("ignoring {}: {}", shown(&path), plain(&why));
            let found = read_signatures(&path).unwrap_or_else(|error| {
                ignore(format!("{error:#}"));
                Vec::new()
            });
            for signature in found {
                let name = signature.operator.clone();
                match signers.iter().find(|signer| signer.name == name) {
                    Some(signer) if is_signed_by(signer, message, &signature) => {
                        valid.insert(name, signature);
                    }
                    Some(_) => ignore(format!(
                        "it is for another order or handout, or not signed with the key of {name}"
                    )),
                    None => ignore(format!("{name} is not among the signers that the order names")),
                }
            }
        }
        Ok(valid)
    }
}

impl Deref for Directory {
    type Target = WorkDir;

    fn deref(&self) -> &WorkDir {
        &self.0
    }
}

/// Removes, when dropped, a ceremony's directory and those of its parents that did not exist
/// before.
pub(super) struct Temporary {
    /// The directory first; empty if it existed.
    missing: Vec<PathBuf>,
}

impl Temporary {
    pub(super) fn of(path: &Path) -> Self {
        // `new/../old` does not exist yet, but names a directory that does.
        let goes_up = path.components().any(|part| part == Component::ParentDir);
        let is_missing = |path: &&Path| matches!(path.try_exists(), Ok(false));
        let missing = path
            .ancestors()
            .take_while(is_missing)
            .take_while(|path| !goes_up || path.parent().is_some_and(Path::exists));
        Self { missing: missing.map(Path::to_owned).collect() }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let Some(dir) = self.missing.first() else { return };
        let _ = fs::remove_file(dir.join(Directory::ORDER));
        let inside = [Directory::APPROVALS, Directory::CONFIRMATIONS].map(|name| dir.join(name));
        for folder in inside.iter().chain(&self.missing) {
            // Fails if somebody has put a file there, which is then kept.
            let _ = fs::remove_dir(folder);
        }
    }
}

/// Returns the new operators and share holders, each person once.
pub(super) fn recipients(order: &RootOrder) -> Vec<&Operator> {
    let operators = &order.operators.members;
    let holders = order.holders.iter().flat_map(|holders| &holders.members);
    operators.iter().chain(holders.filter(|holder| !operators.contains(holder))).collect()
}

fn read_signatures(path: &Path) -> anyhow::Result<Vec<Approval>> {
    ensure!(path.is_file(), "it is not a file");
    approvals_of(&path.to_string_lossy())
}
