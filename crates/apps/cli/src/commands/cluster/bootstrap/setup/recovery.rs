//! The directory that must leave the host: operator keys, unseal shares and the recovery bundle.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use twinkeep_client::Client;
use twinkeep_files::input;
use twinkeep_keyring::Bundle;

use super::super::output_dir::OutputDir;
use super::layout::output_of;
use crate::system::private::private_folder;
use crate::system::programs::beside;
use crate::system::work_dir::{WorkDir, signature_files};
use crate::ui::output::shown;

pub(super) const FOLDER: &str = "recovery";
/// Lets the node see whether the keys are still there, for `doctor`. The files are private.
pub(super) const FOLDER_MODE: u32 = 0o711;

pub(super) fn key_files(setup: &Path) -> [PathBuf; 2] {
    [1, 2].map(|number| setup.join(FOLDER).join(format!("operator-{number}.age")))
}

/// Lists the recovery bundles in a directory. Their names start with `recovery-bundle`.
pub(super) fn bundles(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let is_bundle = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(OutputDir::BUNDLE))
    };
    Ok(signature_files(folder)?.into_iter().filter(is_bundle).collect())
}

/// Tells whether the directory is still on this host, and has only bundles of earlier root keys.
pub(super) async fn is_outdated(dir: &WorkDir, ops: &Client) -> anyhow::Result<bool> {
    let folder = dir.path(FOLDER);
    if !folder.exists() {
        return Ok(false);
    }
    let current = ops.describe_root(Default::default()).await?.root_key.unwrap_or_default().epoch;
    let read = |path: &PathBuf| Bundle::parse(&input::text(path).ok()?).ok();
    let epochs = bundles(&folder)?.iter().filter_map(read).map(|one| one.command_key.epoch).max();
    Ok(epochs.is_some_and(|newest| newest.get() < current))
}

/// Creates the operator keys that are missing, and returns the public keys.
pub(super) fn operator_keys(dir: &WorkDir) -> anyhow::Result<[String; 2]> {
    private_folder(&dir.path(FOLDER))?;
    fs::set_permissions(dir.path(FOLDER), Permissions::from_mode(FOLDER_MODE))?;
    let [first, second] = key_files(&dir.path("")).map(|path| {
        let flag = if path.exists() { "--public" } else { "--out" };
        output_of(Command::new(beside("twinkeepd")?).args(["operator-key", flag]).arg(path))
    });
    Ok([first?, second?])
}

/// Moves bootstrap's one-time output beside the operator keys, and checks that they open the
/// bundle.
pub(super) async fn collect(dir: &WorkDir, out: &OutputDir, admin: &Client) -> anyhow::Result<()> {
    let folder = dir.path(FOLDER);
    let audit = admin.describe_audit(Default::default()).await?;
    dir.write(&dir.path("audit.pem"), &audit.public_key_pem)?;
    for name in [OutputDir::SHARES, OutputDir::BUNDLE] {
        if out.path(name).exists() {
            fs::rename(out.path(name), folder.join(name))
                .with_context(|| format!("cannot move {name} into {}", shown(&folder)))?;
        }
    }
    let mut verify = Command::new(beside("twinkeepd")?);
    verify.arg("recovery-verify").arg(folder.join(OutputDir::BUNDLE));
    for path in key_files(&dir.path("")) {
        verify.arg("--identity").arg(path);
    }
    output_of(&mut verify).map(drop).context("cannot verify the recovery bundle")
}
