//! Names of encrypted files: the original name plus `.twinkeep`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use crate::system::draft::{DRAFT_PREFIX, DRAFT_SUFFIX};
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

    /// Whether a file that was found in a folder is for this direction. What is encrypted is not
    /// encrypted again: a second run finds nothing to do, and does no harm.
    pub(super) fn accepts(self, name: &OsStr) -> bool {
        let encrypted = name.as_bytes().ends_with(SUFFIX);
        let draft = name.as_bytes().starts_with(DRAFT_PREFIX.as_bytes())
            && name.as_bytes().ends_with(DRAFT_SUFFIX.as_bytes());
        match self {
            Self::Encrypt => !encrypted && !draft,
            Self::Decrypt | Self::Rewrap => encrypted,
        }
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
            Self::Decrypt | Self::Rewrap => "found no files ending in `.twinkeep`",
        }
    }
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

    #[test]
    fn directory_entries_are_filtered_by_direction() {
        let accepts = |direction: Direction, name| direction.accepts(OsStr::new(name));
        assert!(accepts(Direction::Encrypt, "report.pdf"));
        assert!(!accepts(Direction::Encrypt, "report.pdf.twinkeep"));
        assert!(!accepts(Direction::Encrypt, ".twinkeep-Ab12.tmp"));
        assert!(accepts(Direction::Decrypt, "report.pdf.twinkeep"));
        assert!(!accepts(Direction::Decrypt, "report.pdf"));
    }
}
