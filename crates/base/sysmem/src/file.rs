//! File operations that survive a power cut.
//!
//! A file is durable only after both its contents and its directory are synced. Each `mode` is
//! subject to the umask.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use crate::draft::{Draft, Existing};

/// Replaces one of a node's own files atomically and durably, through `temporary`. That path must
/// be in the target's directory and have no other writer. Other programs use a [`Draft`].
pub fn replace(target: &Path, temporary: &Path, mode: u32, contents: &[u8]) -> io::Result<()> {
    // A crash may have left it. If something is still there, opening fails and reports it.
    let _ = fs::remove_file(temporary);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(temporary, target)).inspect_err(|_| {
        let _ = fs::remove_file(temporary);
    })?;
    sync_parent(target)
}

/// Creates a file atomically and durably. Fails if the path exists.
pub fn create_new(path: &Path, mode: u32, contents: &[u8]) -> io::Result<()> {
    Draft::create(path, mode)?.commit(contents, Existing::Refuse)
}

/// Durably creates a directory and its missing parents. Succeeds if the directory exists.
pub fn create_dir_all(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().try_for_each(sync_parent_if_possible)
}

/// As [`sync_parent`], but succeeds where [`cannot_sync`] holds.
pub fn sync_parent_if_possible(path: &Path) -> io::Result<()> {
    sync_parent(path).or_else(|error| if cannot_sync(&error) { Ok(()) } else { Err(error) })
}

/// Tells whether an error of [`sync_parent`] means that no attempt can succeed. A write-only
/// directory cannot be opened, and some network file systems cannot sync one.
#[must_use]
pub fn cannot_sync(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported)
}

/// Durably moves a file or directory.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)?;
    sync_parent(from)
}

/// Syncs the directory that contains `path`, which makes its creation, rename or removal durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn leftover_temporary_file_is_neither_followed_nor_reused() {
        let dir = tempfile::tempdir().unwrap();
        let [target, temporary, other] =
            ["file", "file.new", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "other").unwrap();
        symlink(&other, &temporary).unwrap();
        replace(&target, &temporary, 0o600, b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(mode(&target), 0o600);
        assert_eq!(fs::read(&other).unwrap(), b"other");
        assert!(temporary.symlink_metadata().is_err());
    }

    #[test]
    fn failed_replacement_removes_its_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let [target, temporary] = ["directory", "new"].map(|name| dir.path().join(name));
        fs::create_dir(&target).unwrap();
        replace(&target, &temporary, 0o600, b"secret").unwrap_err();
        assert!(target.is_dir() && !temporary.exists());
    }

    #[test]
    fn new_parents_get_the_mode_and_an_existing_file_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (inner, file) = (dir.path().join("a/b"), dir.path().join("a/b/file"));
        create_dir_all(&inner, 0o700).unwrap();
        create_dir_all(&inner, 0o777).unwrap();
        assert_eq!([mode(&dir.path().join("a")), mode(&inner)], [0o700; 2]);
        create_new(&file, 0o600, b"first").unwrap();
        create_new(&file, 0o600, b"second").unwrap_err();
        create_dir_all(&file, 0o700).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"first");
    }

    #[test]
    fn directory_that_cannot_be_synced_is_told_from_a_missing_one() {
        // procfs has no fsync, like some network file systems.
        let unsyncable = Path::new("/proc/version");
        assert!(cannot_sync(&sync_parent(unsyncable).unwrap_err()));
        sync_parent_if_possible(unsyncable).unwrap();
        sync_parent_if_possible(Path::new("/proc/missing/file")).unwrap_err();
    }
}
