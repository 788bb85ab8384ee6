//! Rotates the root key with the commands of docs/operations/root-key.md, and keeps the share files
//! with which the machines unseal their nodes.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Context;
use serde::Deserialize;
use twinkeep_tests::ceremony::WAITING;

use super::path;
use crate::wire::shell;

/// The recovery bundle of the current root key.
pub(crate) const BUNDLE: &str = "callers/recovery-bundle";
/// Enough shares of the current root key to unseal a node.
const SHARES: [&str; 2] = ["callers/share-1.txt", "callers/share-2.txt"];
/// The folder with the shares of every key that the ceremony in progress has staged.
const STAGED_SHARES: &str = "staged-shares";

/// One ceremony, in a directory of the volume.
pub(crate) struct RootCeremony {
    dir: String,
    /// The new key's label, once the command has reported success. It does so only once.
    completed: OnceLock<String>,
}

/// The result of one run of `twinkeep cluster rotate-root`. `label` names the new root key.
#[derive(Debug, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub(crate) enum Progress {
    WaitingForApprovals,
    WaitingForConfirmations { label: String },
    WaitingForNodes,
    Rewrapping,
    Complete { label: String },
}

/// Returns the files to offer to a sealed node. During a ceremony, any of the sets may be the right
/// one.
pub(crate) fn share_files() -> Vec<PathBuf> {
    let staged = fs::read_dir(path(STAGED_SHARES)).into_iter().flatten().flatten();
    SHARES.into_iter().map(path).chain(staged.map(|entry| entry.path())).collect()
}

impl RootCeremony {
    pub(crate) fn new(dir: String) -> Self {
        Self { dir, completed: OnceLock::new() }
    }

    /// Runs the starter's command once, and has the operators sign if it waits for them. The nodes
    /// in `without` need not hold the new key.
    pub(crate) fn advance(&self, without: &[u64]) -> anyhow::Result<Progress> {
        if let Some(label) = self.completed.get() {
            return Ok(Progress::Complete { label: label.clone() });
        }
        let dir = &self.dir;
        let without: Vec<_> = without.iter().map(|id| format!("--without {id}")).collect();
        // `--restage` has an effect only if no reachable node holds the staged key.
        let report = shell(&format!(
            "twinkeep --config admin.toml --timeout 5 --output json cluster rotate-root {dir} \
             --restage --wait 0 {} || test $? = {WAITING}",
            without.join(" ")
        ))?;
        let progress = serde_json::from_str::<Progress>(&report).context(report)?;
        match &progress {
            Progress::WaitingForApprovals => self.approve()?,
            Progress::WaitingForConfirmations { label } => self.confirm(label)?,
            Progress::Complete { label } => {
                self.completed.get_or_init(|| label.clone());
            }
            Progress::WaitingForNodes | Progress::Rewrapping => {}
        }
        Ok(progress)
    }

    /// Replaces the old shares and bundle, so that every later unseal and restore needs the new
    /// ones.
    pub(crate) fn discard_old_keys(&self, label: &str) -> anyhow::Result<()> {
        let (dir, [first, second]) = (&self.dir, SHARES);
        shell(&format!(
            "cp {dir}-ann-{label}/recovery-bundle-{label} {BUNDLE}
             mv {STAGED_SHARES}/{label}-ann.txt {first}
             mv {STAGED_SHARES}/{label}-bob.txt {second}
             rm -r {STAGED_SHARES}"
        ))
        .map(drop)
    }

    fn approve(&self) -> anyhow::Result<()> {
        let dir = &self.dir;
        shell(&format!(
            "for name in ann bob; do
               twinkeep operator approve --key $name.age --name $name {dir}/root.order \
             >{dir}/approvals/$name
             done"
        ))
        .map(drop)
    }

    fn confirm(&self, label: &str) -> anyhow::Result<()> {
        let dir = &self.dir;
        shell(&format!(
            "mkdir -p {STAGED_SHARES}
             for name in ann bob; do
               keys={dir}-$name-{label}
               rm -rf $keys
               twinkeep operator confirm --key $name.age --name $name --out $keys \
             {dir}/root.handout >{dir}/confirmations/$name
               cp $keys/share-{label}.txt {STAGED_SHARES}/{label}-$name.txt
             done"
        ))
        .map(drop)
    }
}
