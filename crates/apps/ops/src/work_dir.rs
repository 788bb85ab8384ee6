//! The directory in which a command of several runs keeps its files.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use anyhow::{Context as _, bail, ensure};
use twinkeep_cli_base::system::private::private_folder;
use twinkeep_cli_base::ui::output::{replace, shown};
use twinkeep_files::input;

/// Most files of a folder of signatures.
const FILES_MAX: usize = 256;

pub(crate) struct WorkDir {
    path: PathBuf,
    /// The open directory, locked against a concurrent run.
    handle: File,
}

impl WorkDir {
    /// Creates the directory if necessary, and locks it. `command` names the other run in an error.
    pub(crate) fn open(path: PathBuf, command: &str) -> anyhow::Result<Self> {
        private_folder(&path)?;
        let handle = File::open(&path).with_context(|| format!("cannot open {}", shown(&path)))?;
        let dir = Self { path, handle };
        match dir.handle.try_lock() {
            Ok(()) => Ok(dir),
            Err(TryLockError::WouldBlock) => bail!("another {command} is using {dir}"),
            Err(TryLockError::Error(error)) => bail!("cannot lock {dir}: {error}"),
        }
    }

    /// Tells whether the directory is empty or has one of these entries.
    pub(crate) fn is_empty_or_has(&self, names: &[&str]) -> anyhow::Result<bool> {
        Ok(names.iter().any(|name| self.path(name).exists())
            || self.path.read_dir()?.next().is_none())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.path
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        match input::text(self.path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => {
                read.map(Some).with_context(|| format!("cannot read {}", shown(&self.path(name))))
            }
        }
    }

    /// Writes a private file in this directory, atomically and durably.
    pub(crate) fn write(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        let folder = path.parent().context("the file has no directory")?;
        private_folder(folder)?;
        replace(path, text.as_bytes(), 0o600)
    }
}

impl fmt::Display for WorkDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.path))
    }
}

/// Lists a folder into which people put their signatures.
pub(crate) fn signature_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = folder.read_dir().with_context(|| format!("cannot read {}", shown(folder)))?;
    let paths = entries.take(FILES_MAX + 1).map(|entry| entry.map(|entry| entry.path()));
    let mut paths = paths.collect::<Result<Vec<_>, _>>()?;
    ensure!(paths.len() <= FILES_MAX, "{} has more than {FILES_MAX} files", shown(folder));
    paths.sort();
    Ok(paths)
}
