//! Opens inputs and outputs, without any additional buffering.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use rustix::fs::OFlags;
use tokio::fs::File;
use twinkeep_sysmem::draft::check_unnamed;

use super::paths::{Source, Target};
use crate::commands::file::names::shown;
use crate::system::draft::Draft;

/// An open input.
pub(super) struct Input {
    pub(super) file: File,
    /// The file's metadata; `None` for standard input.
    pub(super) metadata: Option<fs::Metadata>,
}

impl Input {
    /// Opens a source, which must be a regular file. The type is checked after opening, because the
    /// file could be swapped between a check and the open.
    pub(super) fn open(source: &Source) -> anyhow::Result<Self> {
        let (path, followed) = match source {
            Source::Stdin => {
                let file = duplicate(io::stdin()).context("cannot read standard input")?;
                return Ok(Self { file, metadata: None });
            }
            Source::File { path, followed } => (path, *followed),
        };
        let file = open(path, followed).with_context(|| format!("cannot read {}", shown(path)))?;
        let metadata = file.metadata().with_context(|| format!("cannot read {}", shown(path)))?;
        if metadata.is_dir() {
            bail!("{} is a folder", shown(path));
        }
        // A pipe or terminal given by name, such as `/dev/stdin`, is read as a stream.
        if !metadata.is_file() {
            if !followed {
                bail!("{} is no longer a regular file", shown(path));
            }
            return Ok(Self { file: File::from_std(file), metadata: None });
        }
        Ok(Self { file: File::from_std(file), metadata: Some(metadata) })
    }

    /// Bytes, if they are known.
    pub(super) fn len(&self) -> Option<u64> {
        self.metadata.as_ref().map(fs::Metadata::len)
    }
}

fn open(path: &Path, followed: bool) -> io::Result<fs::File> {
    // If a pipe has replaced the file since the directory walk, opening it must not wait for a
    // writer.
    let found = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let flags = if followed { OFlags::empty() } else { found };
    let flags = i32::try_from(flags.bits()).unwrap_or_default();
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// An open output.
pub(super) struct Output {
    pub(super) file: File,
    /// The temporary file that is renamed when complete; absent for standard output.
    pub(super) draft: Option<Draft>,
}

impl Output {
    /// Opens a target; refuses a file that exists unless it may be replaced.
    pub(super) fn open(target: &Target, force: bool) -> anyhow::Result<Self> {
        match target {
            Target::Stdout => {
                let file = duplicate(io::stdout()).context("cannot write standard output")?;
                Ok(Self { file, draft: None })
            }
            Target::File(path) => {
                let draft = Draft::beside(path, force)?;
                Ok(Self { file: draft.writer()?, draft: Some(draft) })
            }
        }
    }

    /// As [`Self::open`], and refuses a file of which a killed process would leave a part behind.
    pub(super) fn open_for_plaintext(target: &Target, force: bool) -> anyhow::Result<Self> {
        let output = Self::open(target, force)?;
        let checked = output.draft.iter().try_for_each(|draft| check_unnamed(draft.file()));
        checked.with_context(|| format!("cannot write {}", target.shown()))?;
        Ok(output)
    }
}

/// Duplicate the descriptor: Tokio's standard streams split their data at line ends.
fn duplicate(stream: impl AsFd) -> io::Result<File> {
    let stream = stream.as_fd().try_clone_to_owned()?;
    Ok(File::from_std(fs::File::from(stream)))
}
