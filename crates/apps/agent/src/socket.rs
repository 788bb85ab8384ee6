//! A listening Unix socket and its file.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};

const BACKLOG: i32 = 1024;

/// Removes its file when it is dropped.
pub(crate) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at a path. Replaces a socket that nobody listens on, but no other file.
    pub(crate) fn bind(path: &Path, mode: u32) -> anyhow::Result<Self> {
        let listener =
            listen(path, mode).with_context(|| format!("cannot listen on {}", path.display()))?;
        Ok(Self { listener, path: path.to_owned() })
    }

    /// Checks a path without disturbing an agent that listens there.
    pub(crate) fn check(path: &Path) -> anyhow::Result<()> {
        address(path).map(drop)
    }

    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // The next start replaces a file that remains.
        let _ = fs::remove_file(&self.path);
    }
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
}
