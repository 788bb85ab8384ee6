//! Files that hold one token, JWT, secret id or certificate.

use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use rustix::process::geteuid;
use twinkeep_files::input;
use twinkeep_sysmem::draft::{self, Contents, Draft, Existing, folder_of};

use crate::ui::exit::Usage;
use crate::ui::output::{is_stream, named_file, replace, shown};

/// Reads a credential from a file, or for `-` from standard input. Without a path it is empty.
pub(super) fn read_secret(path: Option<&Path>) -> anyhow::Result<String> {
    let Some(path) = path else { return Ok(String::new()) };
    let read = match named_file(Some(path)) {
        Some(path) => input::text(path),
        None => input::text_from(std::io::stdin().lock()),
    };
    // The path is not shown, because a secret id that was given in its place looks like one.
    let text = read
        .context("cannot read the credential's file; give its path, or `-` for standard input")?;
    ensure!(!text.trim().is_empty(), Usage(format!("{} is empty", shown(path))));
    Ok(text.trim().to_owned())
}

/// Tests a file's directory before the call, because a credential cannot be fetched again.
pub(super) fn check_writable(path: &Path) -> anyhow::Result<()> {
    prepare(path, Contents::Secret).map(drop)
}

pub(super) fn write_secret(path: &Path, secret: &str) -> anyhow::Result<()> {
    write(path, format!("{secret}\n").as_bytes(), Contents::Secret)
}

/// Returns the file to replace for a certificate, which is often reached through a symbolic link,
/// and tests its directory.
pub(super) fn certificate_target(path: &Path) -> anyhow::Result<PathBuf> {
    let target = draft::follow(path).with_context(|| format!("cannot read {}", shown(path)))?;
    prepare(&target, Contents::Public).map(|_| target)
}

pub(super) fn write_certificate(path: &Path, chain: &str) -> anyhow::Result<()> {
    write(path, chain.as_bytes(), Contents::Public)
}

/// Creates a file that only its owner can read, or replaces one so that its readers keep access.
fn write(path: &Path, bytes: &[u8], contents: Contents) -> anyhow::Result<()> {
    let Some(new) = prepare(path, contents)? else { return replace(path, bytes, 0o600) };
    new.commit(bytes, Existing::Replace).with_context(|| format!("cannot write {}", shown(path)))
}

/// Returns the path's next file, or `None` for a device or pipe.
fn prepare(path: &Path, contents: Contents) -> anyhow::Result<Option<Draft>> {
    ensure!(!path.is_dir(), "cannot write {}: it is a directory", shown(path));
    // Read before the check, so that a file that appears after the check is not imitated.
    let (old, is_stream) = (path.metadata().ok(), is_stream(path));
    check_not_planted(path)?;
    let create = || -> io::Result<Draft> {
        let new = Draft::create(path, 0o600)?;
        if let Some(old) = old {
            // The mode of an empty file, as from `touch`, was not chosen for a credential.
            let mask = if old.len() == 0 { 0o700 } else { 0o777 };
            new.keep_access(&old, old.mode() & mask, contents)?;
        }
        Ok(new)
    };
    (!is_stream).then(create).transpose().with_context(|| format!("cannot write {}", shown(path)))
}

/// Refuses a path that another user may have prepared, to get the credential or to damage a disk.
fn check_not_planted(path: &Path) -> anyhow::Result<()> {
    // Anyone can create a file or a pipe in a directory such as /tmp, and wait for a credential.
    let is_shared = folder_of(path).metadata().is_ok_and(|found| found.mode() & 0o002 != 0);
    let is_foreign = path.symlink_metadata().is_ok_and(|found| found.uid() != geteuid().as_raw());
    ensure!(
        !(is_shared && is_foreign),
        "cannot write {}: it belongs to another user, and everyone can write to its directory; \
         choose another directory",
        shown(path)
    );
    ensure!(
        !path.metadata().is_ok_and(|found| found.file_type().is_block_device()),
        "cannot write {}: it is a block device, or a link to one",
        shown(path)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt as _, chown, lchown, symlink};

    use super::*;

    #[test]
    fn replaced_credential_keeps_its_readers() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let set_mode = |path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
        let renew = || {
            check_writable(&path).and_then(|()| write_secret(&path, "new")).unwrap();
            let file = path.metadata().unwrap();
            (file.uid(), file.gid(), file.mode() & 0o777)
        };
        fs::write(&path, "").unwrap();
        set_mode(path.as_path(), 0o644).unwrap();
        let (uid, gid, mode) = renew();
        assert_eq!(mode, 0o600, "an empty file's mode is not kept");

        // Only root can give a file away.
        let is_given = chown(&path, Some(4201), Some(4202)).is_ok();
        let (uid, gid) = if is_given { (4201, 4202) } else { (uid, gid) };
        set_mode(path.as_path(), 0o640).unwrap();
        assert_eq!(renew(), (uid, gid, 0o640));

        set_mode(folder.path(), 0o1777).unwrap();
        assert_eq!(check_writable(&path).is_err(), is_given);
    }

    #[test]
    fn another_users_link_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link, stream] = ["file", "link", "stream"].map(|name| folder.path().join(name));
        fs::write(&file, "").unwrap();
        symlink(&file, &link).unwrap();
        symlink("/dev/null", &stream).unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o1777)).unwrap();
        assert_eq!(certificate_target(&link).unwrap(), file);
        write_secret(&stream, "token").unwrap();

        // Only root can give a link away.
        let is_given = [&link, &stream].iter().all(|path| lchown(path, Some(4201), None).is_ok());
        assert_eq!(certificate_target(&link).is_err(), is_given);
        assert_eq!(check_writable(&stream).is_err(), is_given);
        assert_eq!(write_secret(&stream, "token").is_err(), is_given);
    }
}
