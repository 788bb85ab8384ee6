//! Streams into a file that gets its name when it is complete.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use tokio::fs::File;
use twinkeep_sysmem::draft::{self, Existing, create_folder, folder_of};

use crate::ui::output::shown;

/// A file that only its owner can read. Dropping it leaves the target unchanged.
#[derive(Debug)]
pub(crate) struct Draft {
    new: draft::Draft,
    target: PathBuf,
    existing: Existing,
}

impl Draft {
    /// Starts a draft, and creates the target's directory.
    pub(crate) fn beside(target: &Path, force: bool) -> anyhow::Result<Self> {
        if target.file_name().is_none() || target.is_dir() {
            bail!("{} is a folder", shown(target));
        }
        // Seen before the service is called and anything is read; `finish` makes sure.
        if !force && fs::symlink_metadata(target).is_ok() {
            return Err(exists(target));
        }
        let folder = folder_of(target);
        create_folder(folder, 0o777)
            .with_context(|| format!("cannot create the directory {}", shown(folder)))?;
        let new = draft::Draft::create(target, 0o600)
            .with_context(|| format!("cannot write to {}", shown(folder)))?;
        let existing = if force { Existing::Replace } else { Existing::Refuse };
        Ok(Self { new, target: target.to_owned(), existing })
    }

    /// A handle to write with.
    pub(crate) fn writer(&self) -> anyhow::Result<File> {
        Ok(File::from_std(self.file().try_clone().context("cannot write")?))
    }

    /// The file, to set its mode and time.
    pub(crate) fn file(&self) -> &fs::File {
        self.new.file()
    }

    /// Syncs the file, gives it its name and syncs the folder. Nobody sees it before it is on the
    /// disk.
    pub(crate) async fn finish(self, writer: File) -> anyhow::Result<()> {
        let Self { new, target, existing } = self;
        let cannot = || format!("cannot write {}", shown(&target));
        // This is the long wait, which a signal can cancel.
        writer.sync_all().await.with_context(cannot)?;
        match new.finish(existing) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(exists(&target)),
            finished => finished.with_context(cannot),
        }
    }
}

fn exists(target: &Path) -> anyhow::Error {
    anyhow!("{} exists; `--force` replaces it", shown(target))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    async fn write(draft: Draft, bytes: &[u8]) -> anyhow::Result<()> {
        let mut writer = draft.writer()?;
        writer.write_all(bytes).await?;
        writer.flush().await?;
        draft.finish(writer).await
    }

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn file_gets_its_name_only_when_complete() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("new/inner/file");
        let draft = Draft::beside(&target, false).unwrap();
        assert!(!target.exists());
        assert_eq!(names(target.parent().unwrap()), [""; 0]);
        assert_eq!(draft.file().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        write(draft, b"content").await.unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"content");
        assert_eq!(names(target.parent().unwrap()), ["file"]);
    }

    #[tokio::test]
    async fn unfinished_file_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let draft = Draft::beside(&folder.path().join("file"), false).unwrap();
        let mut writer = draft.writer().unwrap();
        writer.write_all(b"half").await.unwrap();
        drop(draft);
        assert_eq!(names(folder.path()), [""; 0]);
    }

    #[tokio::test]
    async fn existing_file_is_replaced_only_with_force() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("file");
        // The target appears after the initial check.
        let late = Draft::beside(&target, false).unwrap();
        fs::write(&target, "old").unwrap();
        let early = Draft::beside(&target, false).unwrap_err().to_string();
        assert!(early.contains("--force"), "{early}");
        let late = write(late, b"new").await.unwrap_err().to_string();
        assert!(late.contains("--force"), "{late}");
        assert_eq!(fs::read(&target).unwrap(), b"old");
        assert_eq!(names(folder.path()), ["file"]);
        write(Draft::beside(&target, true).unwrap(), b"new").await.unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    #[tokio::test]
    async fn symlink_at_the_output_path_is_replaced_and_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let (elsewhere, target) = (folder.path().join("elsewhere"), folder.path().join("file"));
        fs::write(&elsewhere, "precious").unwrap();
        symlink(&elsewhere, &target).unwrap();
        assert!(Draft::beside(&target, false).is_err());
        write(Draft::beside(&target, true).unwrap(), b"new").await.unwrap();
        assert_eq!(fs::read(&elsewhere).unwrap(), b"precious");
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    #[test]
    fn folder_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        for force in [false, true] {
            assert!(Draft::beside(folder.path(), force).is_err());
        }
    }
}
