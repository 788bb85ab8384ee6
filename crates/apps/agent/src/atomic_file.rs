//! Replaces a file so that readers see the old or the new contents, also after a crash.

use std::ffi::OsString;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_sysmem::draft::{Draft, Existing};

/// The next contents of a file. Dropping it before [`Self::commit`] leaves the file unchanged.
pub(crate) struct AtomicFile {
    draft: Draft,
    target: PathBuf,
}

impl AtomicFile {
    pub(crate) fn create(target: &Path, mode: u32) -> anyhow::Result<Self> {
        let create = || -> io::Result<Self> {
            Self::check(target)?;
            let draft = Draft::create(target, mode)?;
            // Overrides the umask.
            draft.file().set_permissions(Permissions::from_mode(mode))?;
            Ok(Self { draft, target: target.to_owned() })
        };
        create().with_context(|| format!("cannot write {}", target.display()))
    }

    /// Sets the owner and group before the mode, so that nobody else can open the file meanwhile.
    pub(crate) fn set_access(
        &self,
        uid: Option<u32>,
        gid: Option<u32>,
        mode: u32,
    ) -> io::Result<()> {
        fchown(self.draft.file(), uid, gid)?;
        self.draft.file().set_permissions(Permissions::from_mode(mode))
    }

    /// Fails if the path exists and must not be replaced.
    pub(crate) fn check(target: &Path) -> io::Result<()> {
        match target.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            true => Err(io::Error::other("it is not a regular file; use another path")),
            false => Ok(()),
        }
    }

    /// Writes on another thread, so that a slow disk delays no forwarded call.
    pub(crate) async fn commit(
        self,
        contents: impl AsRef<[u8]> + Send + 'static,
    ) -> anyhow::Result<()> {
        let failure = format!("cannot write {}", self.target.display());
        tokio::task::spawn_blocking(move || self.draft.commit(contents.as_ref(), Existing::Replace))
            .await?
            .context(failure)
    }
}

/// Returns `DIR/.NAME` and a suffix, for `DIR/NAME`.
pub(crate) fn hidden_sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(suffix);
    path.with_file_name(name)
}
