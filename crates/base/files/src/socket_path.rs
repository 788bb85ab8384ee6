//! Unix socket paths of any length.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// Longest path that fits `sockaddr_un` on Linux.
const SUN_PATH_MAX: usize = 107;

/// A path to a socket that `bind` and `connect` accept, for as long as this value lives.
#[derive(Debug)]
pub struct SocketPath {
    path: PathBuf,
    _directory: Option<File>,
}

impl SocketPath {
    /// Returns a short path as it is, and reaches a long one through a descriptor of its directory.
    ///
    /// # Errors
    /// When the directory of a long path cannot be opened.
    pub fn new(path: &Path) -> io::Result<Self> {
        match path.parent().zip(path.file_name()) {
            Some((parent, name)) if path.as_os_str().len() > SUN_PATH_MAX => {
                let directory = File::open(parent)?;
                let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string());
                Ok(Self { path: short.join(name), _directory: Some(directory) })
            }
            _ => Ok(Self { path: path.to_owned(), _directory: None }),
        }
    }

    /// Returns the path to pass to `bind` or `connect`.
    #[must_use]
    pub fn as_path(&self) -> &Path {
        &self.path
    }
}
