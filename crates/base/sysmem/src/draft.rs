//! The one way in which the CLI, the agent and the client write a file.
//!
//! - A file has no name until it is complete and on disk, so no signal or crash leaves a part of it
//!   behind. On a file system without `O_TMPFILE`, such as NFS, it has a hidden name meanwhile,
//!   so [`check_unnamed`] refuses plaintext there.
//! - Root follows another user's symbolic link only into a directory of that user.
//!
//! Each `mode` is subject to the umask.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, PROC_SUPER_MAGIC, fstat, fstatfs, fsync, linkat, openat,
    readlinkat, renameat, statat, syncfs, unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::file::{cannot_sync, create_dir_all};

const HIDDEN_PREFIX: &str = ".twinkeep-";
const HIDDEN_SUFFIX: &str = ".tmp";
/// As in Linux.
const LINKS_MAX: usize = 40;
const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// The next contents of a path. Dropping it leaves the path unchanged.
#[derive(Debug)]
pub struct Draft {
    file: File,
    folder: OwnedFd,
    name: OsString,
    /// The name that the file has until it gets its own.
    hidden: Option<String>,
}

/// What happens if the path exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It is replaced atomically. A symbolic link is replaced, and not followed.
    Replace,
    /// The write fails with [`io::ErrorKind::AlreadyExists`].
    Refuse,
}

/// Whether more users may read a file than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// They may, as for a certificate.
    Public,
    /// They may not.
    Secret,
}

impl Draft {
    /// Creates an empty file in the directory of `target`.
    pub fn create(target: &Path, mode: u32) -> io::Result<Self> {
        let name = target.file_name().ok_or(Errno::ISDIR)?.to_owned();
        let (folder, mode) = (open_folder(folder_of(target))?, Mode::from_raw_mode(mode));
        let write = OFlags::WRONLY | OFlags::CLOEXEC;
        // The file can get a name only through /proc.
        let unnamed = openat(&folder, ".", write | OFlags::TMPFILE, mode).map(File::from);
        if let Some(file) = unnamed.ok().filter(|file| proc_path(file).exists()) {
            return Ok(Self { file, folder, name, hidden: None });
        }
        let hidden = hidden_name();
        let file = openat(&folder, &hidden, write | OFlags::CREATE | OFlags::EXCL, mode)?.into();
        Ok(Self { file, folder, name, hidden: Some(hidden) })
    }

    /// Returns the new file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Gives the file the owner and group of an old one, and then `mode`. Only root can give a file
    /// away, so a public file may become readable for everyone instead, and a secret one fails if
    /// any user would gain or lose access.
    pub fn keep_access(&self, old: &Metadata, mode: u32, contents: Contents) -> io::Result<()> {
        // The results are read back below.
        let _ = fchown(&self.file, None, Some(old.gid()));
        let _ = fchown(&self.file, Some(old.uid()), None);
        let new = self.file.metadata()?;
        let is_group_special = (mode >> 3) & 0o7 != mode & 0o7;
        let is_kept = new.uid() == old.uid() && (new.gid() == old.gid() || !is_group_special);
        let mode = match contents {
            _ if is_kept => mode,
            Contents::Public => (mode | 0o044) & !0o022,
            Contents::Secret => {
                return Err(io::Error::other(format!(
                    "cannot keep its owner {} and group {}; run the command as root, or as that \
                     owner and a member of that group",
                    old.uid(),
                    old.gid()
                )));
            }
        };
        self.file.set_permissions(Permissions::from_mode(mode))
    }

    /// Writes the contents, and calls [`Self::finish`].
    pub fn commit(mut self, contents: &[u8], existing: Existing) -> io::Result<()> {
        self.file.write_all(contents)?;
        self.finish(existing)
    }

    /// Syncs the file, gives it its name, and syncs the directory, or else its file system.
    pub fn finish(mut self, existing: Existing) -> io::Result<()> {
        self.file.sync_all()?;
        if self.hidden.is_none() {
            match self.link(&self.name) {
                // Linux cannot link over a name.
                Err(Errno::EXIST) if existing == Existing::Replace => {
                    let hidden = hidden_name();
                    self.link(hidden.as_ref())?;
                    self.hidden = Some(hidden);
                }
                linked => linked?,
            }
            // The number of links is a part of the file.
            self.file.sync_all()?;
        }
        self.unhide(existing)?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let synced = openat(&self.folder, ".", flags, Mode::empty()).and_then(fsync);
        match synced.map_err(io::Error::from) {
            Err(error) if cannot_sync(&error) => Ok(syncfs(&self.file)?),
            synced => synced,
        }
    }

    fn link(&self, name: &OsStr) -> rustix::io::Result<()> {
        linkat(CWD, proc_path(&self.file), &self.folder, name, AtFlags::SYMLINK_FOLLOW)
    }

    fn unhide(&mut self, existing: Existing) -> rustix::io::Result<()> {
        let Self { folder, name, hidden: Some(hidden), .. } = &*self else { return Ok(()) };
        if existing == Existing::Refuse {
            if linkat(folder, hidden, folder, name, AtFlags::empty()).is_ok() {
                return unlinkat(folder, hidden, AtFlags::empty());
            }
            // Otherwise this file system has no hard links.
            if statat(folder, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
                return Err(Errno::EXIST);
            }
        }
        renameat(folder, hidden, folder, name)?;
        self.hidden = None;
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some(hidden) = &self.hidden {
            let _ = unlinkat(&self.folder, hidden, AtFlags::empty());
        }
    }
}

/// Refuses a [`Draft::file`] that a killed process would leave behind.
pub fn check_unnamed(file: &File) -> io::Result<()> {
    if file.metadata()?.nlink() == 0 {
        return Ok(());
    }
    let why = "a killed process would leave plaintext in a temporary file there, because the file \
               system lacks O_TMPFILE or /proc is not mounted; write to a local disk, or to \
               standard output";
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// Tells whether a name is one that an unfinished draft may have.
#[must_use]
pub fn is_hidden_name(name: &OsStr) -> bool {
    let name = name.as_bytes();
    name.starts_with(HIDDEN_PREFIX.as_bytes()) && name.ends_with(HIDDEN_SUFFIX.as_bytes())
}

/// Returns the directory of a file.
#[must_use]
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Durably creates a directory and its missing parents. Succeeds if the directory exists.
pub fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    path.ancestors().find(|folder| folder.is_dir()).map(open_folder).transpose()?;
    create_dir_all(path, mode)
}

/// Returns the path of the file behind a symbolic link, or else the path itself.
pub fn follow(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let found = path.symlink_metadata()?;
        if !found.is_symlink() {
            return Ok(path);
        }
        // That user could make root overwrite any file.
        if geteuid().is_root() && found.uid() != 0 {
            return Err(foreign_link(found.uid()));
        }
        path = folder_of(&path).join(fs::read_link(&path)?);
    }
    Err(Errno::LOOP.into())
}

/// Opens a directory as the base of other paths, by this module's rule for links.
pub fn open_folder(path: &Path) -> io::Result<OwnedFd> {
    if !geteuid().is_root() {
        return Ok(openat(CWD, path, DIRECTORY, Mode::empty())?);
    }
    let mut link_owners = Vec::new();
    let start = if path.is_absolute() { "/" } else { "." };
    let folder = walk(openat(CWD, start, DIRECTORY, Mode::empty())?, path, &mut link_owners)?;
    let owner = fstat(&folder)?.st_uid;
    match link_owners.into_iter().find(|uid| ![0, owner].contains(uid)) {
        Some(uid) => Err(foreign_link(uid)),
        None => Ok(folder),
    }
}

/// Opens a path one part at a time, so that no link can be put in after its check.
fn walk(mut folder: OwnedFd, path: &Path, link_owners: &mut Vec<u32>) -> io::Result<OwnedFd> {
    for part in path {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let next = openat(&folder, part, flags, Mode::empty())?;
        let found = fstat(&next)?;
        folder = if FileType::from_raw_mode(found.st_mode) != FileType::Symlink {
            next
        } else if link_owners.len() >= LINKS_MAX {
            return Err(Errno::LOOP.into());
        } else {
            link_owners.push(found.st_uid);
            // Only the kernel can follow a link such as /proc/PID/root.
            if fstatfs(&folder)?.f_type == PROC_SUPER_MAGIC {
                openat(&folder, part, DIRECTORY, Mode::empty())?
            } else {
                let target = readlinkat(&next, "", Vec::new())?;
                walk(folder, OsStr::from_bytes(target.as_bytes()).as_ref(), link_owners)?
            }
        };
    }
    Ok(folder)
}

fn foreign_link(uid: u32) -> io::Error {
    let why = format!(
        "its path has another user's symbolic link; give the path without links, or run as user \
         {uid}"
    );
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

fn proc_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn hidden_name() -> String {
    format!("{HIDDEN_PREFIX}{:016x}{HIDDEN_SUFFIX}", RandomState::new().hash_one(0))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, lchown, symlink};

    use super::*;

    fn count(folder: &Path) -> usize {
        fs::read_dir(folder).unwrap().count()
    }

    /// Returns a draft as on a file system without `O_TMPFILE`.
    fn named(target: &Path) -> Draft {
        let mut draft = Draft::create(target, 0o600).unwrap();
        if draft.hidden.is_none() {
            let hidden = hidden_name();
            draft.link(hidden.as_ref()).unwrap();
            draft.hidden = Some(hidden);
        }
        draft
    }

    #[test]
    fn unfinished_file_has_no_name() {
        let folder = tempfile::tempdir().unwrap();
        let draft = Draft::create(&folder.path().join("file"), 0o600).unwrap();
        draft.file().write_all(b"half").unwrap();
        assert_eq!(count(folder.path()), 0);
        check_unnamed(draft.file()).unwrap();
        check_unnamed(named(&folder.path().join("file")).file()).unwrap_err();
    }

    #[test]
    fn existing_file_is_replaced_only_on_request_and_nothing_else_remains() {
        for create in [|path: &Path| Draft::create(path, 0o600).unwrap(), named] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("file");
            create(&path).commit(b"first", Existing::Refuse).unwrap();
            let refused = create(&path).commit(b"second", Existing::Refuse).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read(&path).unwrap(), b"first");
            create(&path).commit(b"third", Existing::Replace).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"third");
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            drop(create(&path));
            assert_eq!(count(folder.path()), 1);
        }
    }

    #[test]
    fn root_follows_another_users_link_only_into_that_users_directory() {
        let folder = tempfile::tempdir().unwrap();
        let [real, link, outer] = ["real", "link", "outer"].map(|name| folder.path().join(name));
        fs::create_dir(&real).unwrap();
        symlink("real", &link).unwrap();
        symlink(&link, &outer).unwrap();
        let write = || Draft::create(&outer.join("file"), 0o600)?.commit(b"", Existing::Replace);
        write().unwrap();
        assert_eq!(follow(&outer).unwrap(), real);

        // Only root can give a link away.
        let is_given = lchown(&link, Some(4201), None).is_ok();
        assert_eq!(write().is_err(), is_given);
        assert_eq!(follow(&outer).is_err(), is_given);
        assert_eq!(create_folder(&outer.join("new/inner"), 0o700).is_err(), is_given);
        let _ = chown(&real, Some(4201), None);
        write().unwrap();
    }
}
