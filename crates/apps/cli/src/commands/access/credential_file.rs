//! Files that hold one token, JWT, secret id or certificate.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use rustix::process::geteuid;
use twinkeep_files::input;

use crate::ui::exit::Usage;
use crate::ui::output::{is_stream, named_file, replace_with, shown};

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
    ensure!(!path.is_dir(), "cannot write {}: it is a directory", shown(path));
    check_not_planted(path)?;
    if !is_stream(path) {
        tempfile::tempfile_in(folder(path))
            .and_then(|new| keep_access(path, &new))
            .with_context(|| format!("cannot write {}", shown(path)))?;
    }
    Ok(())
}

pub(super) fn write_secret(path: &Path, secret: &str) -> anyhow::Result<()> {
    write(path, format!("{secret}\n").as_bytes())
}

/// Creates a file that only its owner can read, or replaces one so that its readers stay the same.
pub(super) fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    check_not_planted(path)?;
    replace_with(path, bytes, 0o600, |new| keep_access(path, new))
}

/// Returns the file to replace for a certificate, which is often reached through a symbolic link.
pub(super) fn link_target(path: &Path) -> anyhow::Result<PathBuf> {
    let found = path.symlink_metadata().with_context(|| format!("cannot read {}", shown(path)))?;
    if !found.is_symlink() {
        return Ok(path.to_owned());
    }
    // That user could make root overwrite any file.
    ensure!(
        !geteuid().is_root() || found.uid() == 0,
        "{} is another user's symbolic link; give the file's own path, or run as that user",
        shown(path)
    );
    path.canonicalize().with_context(|| format!("cannot read {}", shown(path)))
}

/// Refuses a path that another user may have prepared, to get the credential or to damage a disk.
fn check_not_planted(path: &Path) -> anyhow::Result<()> {
    // Anyone can create a file or a pipe in a directory such as /tmp, and wait for a credential.
    let is_shared = folder(path).metadata().is_ok_and(|found| found.mode() & 0o002 != 0);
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

fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."))
}

/// Gives `new` the owner, group and mode of the file at `path`, if there is one.
fn keep_access(path: &Path, new: &File) -> io::Result<()> {
    let Some(old) = path.metadata().ok().filter(|old| old.is_file()) else { return Ok(()) };
    let own = new.metadata()?;
    // Checked again, because the file may have appeared since.
    check_not_planted(path).map_err(io::Error::other)?;
    if (old.uid(), old.gid()) != (own.uid(), own.gid()) {
        fchown(new, Some(old.uid()), Some(old.gid())).map_err(|error| {
            let remedy = "run the command as root, or delete the file first";
            io::Error::other(format!("cannot keep its owner and group: {error}; {remedy}"))
        })?;
    }
    // The mode of an empty file, as from `touch`, was not chosen for a credential.
    let mask = if old.len() == 0 { 0o700 } else { 0o777 };
    new.set_permissions(Permissions::from_mode(old.mode() & mask))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{chown, lchown, symlink};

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
        assert_eq!(link_target(&link).unwrap(), file.canonicalize().unwrap());
        write_secret(&stream, "token").unwrap();

        // Only root can give a link away.
        let is_given = [&link, &stream].iter().all(|path| lchown(path, Some(4201), None).is_ok());
        assert_eq!(link_target(&link).is_err(), is_given);
        assert_eq!(check_writable(&stream).is_err(), is_given);
        assert_eq!(write_secret(&stream, "token").is_err(), is_given);
    }
}
