//! Crash-safe file operations.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// A failed file operation, with the path that `io::Error` omits.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", .path.display())]
pub struct DiskError {
    /// The operation.
    pub action: &'static str,
    /// The path that it was applied to.
    pub path: PathBuf,
    /// The operating system's error.
    #[source]
    pub source: io::Error,
}

/// Adds action and path to an `io::Error`.
pub(crate) trait IoContext<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T, DiskError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T, DiskError> {
        self.map_err(|source| DiskError { action, path: path.to_owned(), source })
    }
}

/// Makes a directory's entries durable: files created, renamed or removed in it.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), DiskError> {
    File::open(dir).and_then(|dir| dir.sync_all()).at("sync", dir)
}

/// Makes the contents of a file durable.
pub(crate) fn sync_file(file: &Path) -> Result<(), DiskError> {
    File::open(file).and_then(|file| file.sync_all()).at("sync", file)
}

/// Durably creates a directory and its missing parents. Succeeds if the directory exists.
pub(crate) fn create_dir(dir: &Path) -> Result<(), DiskError> {
    twinkeep_sysmem::file::create_dir_all(dir, 0o777).at("create", dir)
}

/// Replaces a file atomically: after a crash it has the old contents or the new, never a mixture.
pub(crate) fn replace(path: &Path, contents: &[u8]) -> Result<(), DiskError> {
    twinkeep_sysmem::file::replace(path, &path.with_extension("new"), 0o666, contents)
        .at("write", path)
}

/// Copies a file and syncs the copy.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), DiskError> {
    fs::copy(from, to).at("copy", from)?;
    sync_file(to)
}

/// Gives a file that never changes a second name, or copies it if the file system cannot.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> Result<(), DiskError> {
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

/// Reads a file; `None` if it does not exist.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    match fs::read(path) {
        Ok(contents) => Ok(Some(contents)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e).at("read", path),
    }
}

/// Tells whether a file is known not to exist.
pub(crate) fn is_missing(path: &Path) -> bool {
    path.try_exists().is_ok_and(|exists| !exists)
}

/// Lists the names in a directory, sorted. Skips names that are not UTF-8.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>, DiskError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).at("list", dir)? {
        if let Ok(name) = entry.at("list", dir)?.file_name().into_string() {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}
