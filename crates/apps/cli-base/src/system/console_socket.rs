//! The Unix socket through which a personal console's owner gets links and stops it. A request is
//! one byte.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use twinkeep_files::socket_path::SocketPath;

use crate::ui::output::{Show, shown};

const LINK: u8 = b'L';
const STOP: u8 = b'S';
const RESPONSE_BYTES_MAX: u64 = 1024;
const TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the default control socket of a named context's console.
pub fn of_context(name: &str) -> anyhow::Result<PathBuf> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    let home = home.context("$HOME is not set; pass --socket")?;
    Ok(Path::new(&home).join(format!(".cache/twinkeep/console-{name}.sock")))
}

/// A sign-in link.
#[derive(Serialize)]
pub struct Link {
    /// The URL, with a one-time code for a personal console.
    pub url: String,
}

impl Show for Link {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "Sign in to the console:\n\n  {}\n", self.url)?;
        if self.url.contains('#') {
            writeln!(
                out,
                "The link works once, within ten minutes. `twinkeep console link` prints another."
            )?;
        }
        Ok(())
    }
}

fn is_own(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|peer| peer.uid() == rustix::process::geteuid().as_raw())
}

async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(SocketPath::new(path)?.as_path()).await
}

async fn ask(path: &Path, request: u8) -> anyhow::Result<String> {
    let stream = connect(path).await;
    let mut stream = stream.with_context(|| {
        format!("no console responds at {}; start one with `twinkeep console`", shown(path))
    })?;
    ensure!(is_own(&stream), "the console at {} belongs to another user", shown(path));
    stream.write_u8(request).await?;
    let mut response = String::new();
    timeout(TIME_MAX, stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response))
        .await
        .context("the console does not respond")??;
    Ok(response)
}

/// Requests a new sign-in link from the console at `path`.
pub async fn link(path: &Path) -> anyhow::Result<Link> {
    Ok(Link { url: ask(path, LINK).await? })
}

/// Stops the console at `path`.
pub async fn stop(path: &Path) -> anyhow::Result<()> {
    ask(path, STOP).await.map(drop)
}

/// Removes its file when it is dropped.
pub struct Socket {
    listener: UnixListener,
    path: PathBuf,
}

impl Socket {
    /// Creates the socket with mode 0600, unless another console listens there.
    pub async fn bind(path: PathBuf) -> anyhow::Result<Self> {
        ensure!(
            connect(&path).await.is_err(),
            "a console is already running; use `twinkeep console link` or `twinkeep console \
             stop`, or give this one its own --socket"
        );
        let bind = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            if fs::symlink_metadata(&path).is_ok_and(|file| file.file_type().is_socket()) {
                fs::remove_file(&path)?;
            }
            let listener = UnixListener::bind(SocketPath::new(&path)?.as_path())?;
            fs::set_permissions(&path, Permissions::from_mode(0o600)).map(|()| listener)
        };
        let listener = bind()
            .with_context(|| format!("cannot create {}; choose another --socket", shown(&path)))?;
        Ok(Self { listener, path })
    }

    /// Serves sign-in links from `link`, and returns on a stop request.
    pub async fn serve(self, link: impl Fn() -> String) {
        loop {
            let Some((mut stream, _)) =
                self.listener.accept().await.ok().filter(|(stream, _)| is_own(stream))
            else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            match timeout(TIME_MAX, stream.read_u8()).await {
                Ok(Ok(LINK)) => drop(stream.write_all(link().as_bytes()).await),
                // The file must be gone before `stop` returns.
                Ok(Ok(STOP)) => return drop(self),
                _ => {}
            }
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        fs::remove_file(&self.path).ok();
    }
}
