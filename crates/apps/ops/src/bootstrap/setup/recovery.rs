//! The directory that must leave the host: operator keys, unseal shares and the recovery bundle.
//!
//! The keys and shares are encrypted before they reach the disk. The bundle is encrypted to the
//! operator keys.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::system::private::private_folder;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::Client;
use twinkeep_files::input;
use twinkeep_keyring::Bundle;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::recovery_file::{Lock, is_encrypted};

use super::super::cluster_file::ClusterFile;
use super::super::lock::{LockFlags, MISSING};
use super::super::output_dir::OutputDir;
use super::OUTPUT;
use crate::user::{is_interactive, read_line};
use crate::work_dir::{WorkDir, signature_files};

/// The public key that the files are encrypted to. Absent for a passphrase.
const PUBLIC_KEY: &str = "recovery/encrypted-to";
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

/// Saves the operator keys of a new cluster, and returns what they are encrypted to.
pub(super) fn create(
    dir: &WorkDir,
    operators: &[Identity; 2],
    flags: &LockFlags,
) -> anyhow::Result<Lock> {
    let folder = dir.path(FOLDER);
    private_folder(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(FOLDER_MODE))?;
    // Keys without a bundle are left from a run that created no cluster.
    ensure!(
        bundles(&folder)?.is_empty() && !dir.path(OUTPUT).join(OutputDir::BUNDLE).exists(),
        "{} is from another cluster; move it away, or restore that cluster with --restore",
        shown(&folder)
    );
    let lock = flags.given_or_generated()?;
    record(dir, &lock)?;
    for (path, identity) in key_files(&dir.path("")).iter().zip(operators) {
        dir.write(path, &lock.encrypt(&identity.danger_to_text())?)?;
    }
    Ok(lock)
}

fn record(dir: &WorkDir, lock: &Lock) -> anyhow::Result<()> {
    match lock.recipient() {
        Some(key) => dir.write(&dir.path(PUBLIC_KEY), &format!("{key}\n")),
        None if dir.path(PUBLIC_KEY).exists() => Ok(fs::remove_file(dir.path(PUBLIC_KEY))?),
        None => Ok(()),
    }
}

/// Returns what a later run encrypts to, which must be what the first run has used. Once setup is
/// complete, that is needed only if the flags give it.
pub(super) fn lock(
    dir: &WorkDir,
    flags: &LockFlags,
    is_complete: bool,
) -> anyhow::Result<Option<Lock>> {
    if is_complete && !dir.path(FOLDER).exists() {
        return Ok(None);
    }
    let Some(sample) = files(dir)?.iter().find_map(|path| encrypted_text(path)) else {
        return if is_complete { flags.given() } else { flags.given_or_generated().map(Some) };
    };
    let recorded = dir.read(PUBLIC_KEY)?;
    let recorded = recorded.as_deref().map(str::trim);
    let lock = match (flags.given()?, recorded) {
        (Some(lock), _) => lock,
        (None, _) if is_complete => return Ok(None),
        (None, Some(key)) => Lock::public_key(key)?,
        (None, None) => {
            ensure!(is_interactive(), Usage(MISSING.to_owned()));
            Lock::passphrase(&read_line(None, "passphrase of the recovery files")?)?
        }
    };
    ensure!(
        lock.recipient().as_deref() == recorded
            && lock.decrypt(&sample).is_none_or(|plain| plain.is_ok()),
        Usage(format!(
            "{} is encrypted to another public key or passphrase; give that of the first run",
            shown(&dir.path(FOLDER))
        ))
    );
    Ok(Some(lock))
}

/// Lists the operator keys and shares in the directory.
fn files(dir: &WorkDir) -> anyhow::Result<Vec<PathBuf>> {
    let shares = dir.path(FOLDER).join(OutputDir::SHARES);
    let mut files = if shares.is_dir() { signature_files(&shares)? } else { Vec::new() };
    files.extend(key_files(&dir.path("")));
    files.retain(|path| path.is_file());
    Ok(files)
}

fn encrypted_text(path: &Path) -> Option<String> {
    input::secret(path).ok().filter(|text| is_encrypted(text)).map(|text| text.to_string())
}

/// Tells whether the directory has a key or share that is not encrypted.
pub(super) fn has_plain_files(dir: &WorkDir) -> anyhow::Result<bool> {
    Ok(files(dir)?.iter().any(|path| encrypted_text(path).is_none()))
}

/// Refuses the public key of an operator key in the directory, which would be needed to decrypt
/// itself.
pub(super) fn check_key_is_elsewhere(dir: &WorkDir, lock: &Lock) -> anyhow::Result<()> {
    let Some(recipient) = lock.recipient() else { return Ok(()) };
    for path in files(dir)? {
        let text = input::secret(&path).with_context(|| format!("cannot read {}", shown(&path)))?;
        ensure!(
            text.lines().filter_map(Identity::parse).all(|key| key.recipient() != recipient),
            Usage(format!(
                "--recovery-public-key: this is the public key of {}, which would be needed to \
                 decrypt itself; use the output of `twinkeep operator key --out FILE` on another \
                 machine",
                shown(&path)
            ))
        );
    }
    Ok(())
}

/// Encrypts the keys and shares that an earlier release has written, or a person has put there.
pub(super) fn encrypt_plain_files(dir: &WorkDir, lock: &Lock) -> anyhow::Result<()> {
    check_key_is_elsewhere(dir, lock)?;
    for path in files(dir)? {
        let text = input::secret(&path).with_context(|| format!("cannot read {}", shown(&path)))?;
        if !is_encrypted(&text) {
            record(dir, lock)?;
            dir.write(&path, &lock.encrypt(&text)?)?;
        }
    }
    Ok(())
}

/// Moves bootstrap's one-time output beside the operator keys, and checks that the bundle is for
/// them. Only the run that has generated the keys has them as `operators`, and can decrypt it.
pub(super) async fn collect(
    dir: &WorkDir,
    out: &OutputDir,
    admin: &Client,
    cluster: &ClusterFile,
    operators: Option<&[Identity; 2]>,
) -> anyhow::Result<()> {
    let folder = dir.path(FOLDER);
    let audit = admin.describe_audit(Default::default()).await?;
    dir.write(&dir.path("audit.pem"), &audit.public_key_pem)?;
    for name in [OutputDir::SHARES, OutputDir::BUNDLE] {
        if out.path(name).exists() {
            fs::rename(out.path(name), folder.join(name))
                .with_context(|| format!("cannot move {name} into {}", shown(&folder)))?;
        }
    }
    let verify = || {
        let bundle = Bundle::parse(&input::text(folder.join(OutputDir::BUNDLE))?)?;
        for key in cluster.operators.values() {
            let is_holder = bundle.shares.iter().any(|share| key.starts_with(&share.recipient));
            ensure!(is_holder, "it is for other operators");
        }
        for path in key_files(&dir.path("")) {
            ensure!(path.exists(), "{} is missing", shown(&path));
        }
        if let Some(operators) = operators {
            bundle.verify(operators)?;
        }
        Ok(())
    };
    verify().context("cannot verify the recovery bundle")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_keys_are_not_encrypted_to_one_of_themselves() {
        let top = tempfile::tempdir().unwrap();
        let dir = WorkDir::open(top.path().join("setup"), "setup").unwrap();
        let [first, second, owner] = [(); 3].map(|()| Identity::generate());
        let paths = key_files(&dir.path(""));
        for (path, key) in paths.iter().zip([&first, &second]) {
            dir.write(path, &key.danger_to_text()).unwrap();
        }
        let encrypt_to = |key: &Identity| {
            encrypt_plain_files(&dir, &Lock::public_key(&key.public_key().to_string()).unwrap())
        };
        assert!(encrypt_to(&second).unwrap_err().to_string().contains("operator-2.age"));
        assert!(paths.iter().all(|path| encrypted_text(path).is_none()));
        assert!(!dir.path(PUBLIC_KEY).exists());
        encrypt_to(&owner).unwrap();
        assert!(!has_plain_files(&dir).unwrap());
    }
}
