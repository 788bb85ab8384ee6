//! A listening Unix socket and its file.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};

const BACKLOG: i32 = 1024;

/// Removes its file when it is dropped.
pub(crate) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
    file_id: Option<FileId>,
}

/// A device and an inode. A bound socket keeps its inode from being reused.
type FileId = (u64, u64);

impl UnixSocket {
    /// Listens at a path. Replaces a socket that nobody listens on, but no other file.
    pub(crate) fn bind(path: &Path, mode: u32) -> anyhow::Result<Self> {
        let listener =
            listen(path, mode).with_context(|| format!("cannot listen on {}", path.display()))?;
        Ok(Self { listener, path: path.to_owned(), file_id: file_id(path) })
    }

    /// Checks a path without disturbing an agent that listens there.
    pub(crate) fn check(path: &Path) -> anyhow::Result<()> {
        address(path).map(drop)
    }

    /// Returns why clients cannot reach the socket.
    pub(crate) fn problem(&self) -> Option<String> {
        (file_id(&self.path) != self.file_id).then(|| {
            format!("the socket {} was deleted or replaced; restart the agent", self.path.display())
        })
    }

    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        if self.problem().is_none() {
            // The next start replaces a file that remains.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn file_id(path: &Path) -> Option<FileId> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

fn address(path: &Path) -> anyhow::Result<SockAddr> {
    if let Ok(found) = fs::symlink_metadata(path) {
        ensure!(found.file_type().is_socket(), "the file is not a socket; choose another path");
    }
    SockAddr::unix(path).context("a socket's path can have at most 107 bytes")
}

fn listen(path: &Path, mode: u32) -> anyhow::Result<UnixListener> {
    let address = address(path)?;
    if path.exists() {
        match std::os::unix::net::UnixStream::connect(path) {
            Ok(_) => bail!("another process listens there; stop it, or choose another path"),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                fs::remove_file(path)?
            }
            Err(error) => return Err(error.into()),
        }
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&address)?;
    // Before listening, so that nobody connects under the umask's mode.
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    socket.listen(BACKLOG)?;
    Ok(UnixListener::from_std(socket.into())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_abandoned_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        drop(UnixListener::bind(&path).unwrap());
        let socket = UnixSocket::bind(&path, 0o600).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(UnixSocket::bind(&path, 0o600).is_err());
        drop(socket);
        fs::write(&path, "data").unwrap();
        assert!(UnixSocket::bind(&path, 0o600).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"data");
    }

    #[tokio::test]
    async fn deleted_socket_is_reported_and_its_successor_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let first = UnixSocket::bind(&path, 0o600).unwrap();
        assert_eq!(first.problem(), None);
        fs::remove_file(&path).unwrap();
        assert!(first.problem().is_some());
        let second = UnixSocket::bind(&path, 0o600).unwrap();
        assert!(first.problem().is_some());
        drop(first);
        assert_eq!(second.problem(), None);
    }
}
