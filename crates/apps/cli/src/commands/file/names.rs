//! Names of encrypted files: the original name plus `.twinkeep`.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

pub(super) use crate::ui::output::shown;

/// The suffix of an encrypted file's name.
const SUFFIX: &[u8] = b".twinkeep";

/// The operation on a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// From `report.pdf` to `report.pdf.twinkeep`.
    Encrypt,
    /// And back.
    Decrypt,
    /// From an encrypted file to a new one in its place.
    Rewrap,
}

impl Direction {
    /// Returns the output's path for an input's; `None` if the name is not one for this direction.
    pub(super) fn target(self, path: &Path) -> Option<PathBuf> {
        let name = path.file_name()?.as_bytes();
        let name = match self {
            Self::Encrypt => [name, SUFFIX].concat(),
            Self::Rewrap => name.to_vec(),
            Self::Decrypt => {
                name.strip_suffix(SUFFIX).filter(|rest| is_name(rest)).map(<[u8]>::to_vec)?
            }
        };
        Some(path.with_file_name(OsString::from_vec(name)))
    }

    /// What has been done to a file.
    pub(super) fn done(self) -> &'static str {
        match self {
            Self::Encrypt => "encrypted",
            Self::Decrypt => "decrypted",
            Self::Rewrap => "rewrapped",
        }
    }

    /// What is looked for in folders.
    pub(super) fn expects(self) -> &'static str {
        match self {
            Self::Encrypt => "found no unencrypted regular files",
            Self::Decrypt | Self::Rewrap => "found no encrypted files",
        }
    }
}

/// Tells whether a path has the suffix of an encrypted file.
pub(super) fn has_suffix(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(SUFFIX)
}

/// The name without its suffix must not be empty, `.` or `..`.
fn is_name(rest: &[u8]) -> bool {
    !rest.is_empty() && rest != b"." && rest != b".."
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(direction: Direction, path: &str) -> Option<String> {
        direction.target(Path::new(path)).map(|path| path.to_str().unwrap().to_owned())
    }

    #[test]
    fn names_round_trip() {
        for path in ["report.pdf", "/a/b.c/report", "../x", ".hidden", "x.twinkeep"] {
            let there = target(Direction::Encrypt, path).unwrap();
            assert_eq!(there, format!("{path}.twinkeep"));
            assert_eq!(target(Direction::Decrypt, &there).as_deref(), Some(path));
        }
    }

    #[test]
    fn empty_or_directory_output_name_is_refused() {
        for path in ["message.enc", ".twinkeep", "a/..twinkeep", "...twinkeep", "/", "a/.."] {
            assert_eq!(target(Direction::Decrypt, path), None, "{path}");
        }
        assert_eq!(target(Direction::Encrypt, "a/.."), None);
    }
}
