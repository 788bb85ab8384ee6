//! Walks files and directories in name order.
//!
//! Only the entries of the current directory and its ancestors are held in memory. A symbolic link
//! given as an argument is followed. A link found in a directory is not, since it may point
//! anywhere or form a cycle. An entry that the command should handle and cannot is a failure.

use std::collections::HashSet;
use std::fs::{self, FileType};
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use twinkeep_envelope::ciphertext::Header;
use twinkeep_envelope::file::MAGIC;
use twinkeep_sysmem::draft::is_hidden_name;

use super::names::{Direction, has_suffix, shown};
use super::paths::FilePaths;
use crate::ui::parse::decode;

/// More than the header and the shortest body of any raw ciphertext.
const HEAD_BYTES: u64 = 1024;

/// What the first bytes of a file show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    EncryptedFile,
    /// A raw ciphertext, or either kind in base64.
    RawCiphertext,
    Other,
}

/// An entry that the walk found.
#[derive(Debug)]
pub(super) enum Found {
    /// A file to take.
    File { path: PathBuf, followed: bool, target: PathBuf },
    /// An entry that cannot be processed.
    Failed(anyhow::Error),
}

/// The stack of entries to visit.
struct Pending {
    path: PathBuf,
    /// The output path if the name were unchanged.
    place: PathBuf,
    named: bool,
}

pub(super) struct Walk {
    direction: Direction,
    pending: Vec<Pending>,
    into: Option<PathBuf>,
    skips_special: bool,
    /// With `--force` nobody else notices that two inputs have one output.
    targets: Option<HashSet<PathBuf>>,
}

impl Walk {
    pub(super) fn new(paths: &FilePaths, direction: Direction) -> Self {
        let pending = paths.files().iter().rev().map(|path| Pending {
            path: path.clone(),
            place: paths.folder().map_or_else(|| path.clone(), |into| below(into, path)),
            named: true,
        });
        Self {
            direction,
            pending: pending.collect(),
            into: paths.folder().map(Path::to_owned),
            skips_special: paths.skips_special(),
            targets: paths.force().then(HashSet::new),
        }
    }

    fn visit(&mut self, pending: Pending) -> anyhow::Result<Option<Found>> {
        let Pending { path, place, named } = pending;
        let metadata = if named { fs::metadata(&path) } else { fs::symlink_metadata(&path) };
        let metadata = metadata.with_context(|| format!("{} cannot be read", shown(&path)))?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            self.enter(&path, &place)?;
            return Ok(None);
        }
        if !kind.is_file() {
            let what = kind_name(kind);
            return match named {
                true if self.direction == Direction::Rewrap => {
                    Err(anyhow!("{} is {what}; only regular files can be rewrapped", shown(&path)))
                }
                true => Err(anyhow!(
                    "{} is {what}, not a regular file: pipe it, with `-` as FILE",
                    shown(&path)
                )),
                false if self.skips_special || !self.is_loss(&path) => Ok(None),
                false => Err(anyhow!(
                    "{} is {what}, and was not {}: add `--skip-special` to leave such entries out",
                    shown(&path),
                    self.direction.done()
                )),
            };
        }
        if !named && !self.takes(&path)? {
            return Ok(None);
        }
        let target = self.direction.target(&place).ok_or_else(|| {
            anyhow!(
                "{} does not end in `.twinkeep`: decrypt it separately, with `-o FILE`",
                shown(&path)
            )
        })?;
        if self.targets.as_mut().is_some_and(|targets| !targets.insert(target.clone())) {
            if self.direction == Direction::Rewrap {
                return Ok(None);
            }
            return Err(anyhow!(
                "{} would overwrite {}, which this command just wrote",
                shown(&path),
                shown(&target)
            ));
        }
        Ok(Some(Found::File { path, followed: named, target }))
    }

    /// Tells whether a regular file that was found in a directory is an input.
    fn takes(&self, path: &Path) -> anyhow::Result<bool> {
        if path.file_name().is_some_and(is_hidden_name) {
            return Ok(false);
        }
        let content = || content(path).with_context(|| format!("{} cannot be read", shown(path)));
        Ok(match (self.direction, has_suffix(path)) {
            (Direction::Encrypt, false) | (Direction::Decrypt, true) => true,
            // A second run does not encrypt the first run's output again.
            (Direction::Encrypt, true) => !self.may_be_output(path) || content()? == Content::Other,
            (Direction::Decrypt, false) => content()? != Content::Other,
            (Direction::Rewrap, has_suffix) => match content()? {
                Content::RawCiphertext => bail!(
                    "{} is a raw ciphertext, or in base64: move it with `twinkeep crypto \
                     re-encrypt`, or decode an encrypted file first",
                    shown(path)
                ),
                content => has_suffix || content == Content::EncryptedFile,
            },
        })
    }

    /// Tells whether a file is where this command writes.
    fn may_be_output(&self, path: &Path) -> bool {
        let Some(into) = &self.into else { return true };
        let both = path.canonicalize().ok().zip(into.canonicalize().ok());
        both.is_some_and(|(path, into)| path.starts_with(into))
    }

    /// Tells whether leaving out a link or a special file may leave out an input.
    fn is_loss(&self, path: &Path) -> bool {
        if self.direction == Direction::Encrypt || has_suffix(path) {
            return true;
        }
        match fs::metadata(path) {
            Ok(found) if found.is_file() => content(path).ok() != Some(Content::Other),
            Ok(found) => found.is_dir(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    fn enter(&mut self, path: &Path, place: &Path) -> anyhow::Result<()> {
        let cannot = || format!("{} cannot be listed", shown(path));
        let mut names = Vec::new();
        for entry in fs::read_dir(path).with_context(cannot)? {
            names.push(entry.with_context(cannot)?.file_name());
        }
        names.sort_unstable_by(|one, other| other.cmp(one));
        self.pending.extend(names.into_iter().map(|name| Pending {
            path: path.join(&name),
            place: place.join(&name),
            named: false,
        }));
        Ok(())
    }
}

impl Iterator for Walk {
    type Item = Found;

    fn next(&mut self) -> Option<Found> {
        loop {
            let pending = self.pending.pop()?;
            match self.visit(pending) {
                Ok(Some(found)) => return Some(found),
                Ok(None) => {}
                Err(error) => return Some(Found::Failed(error)),
            }
        }
    }
}

/// Returns the path of a file or directory under `into`: its last component, or `into` itself for a
/// path without one, such as `.` and `..`.
fn below(into: &Path, path: &Path) -> PathBuf {
    path.file_name().map_or_else(|| into.to_owned(), |name| into.join(name))
}

fn content(path: &Path) -> io::Result<Content> {
    let mut head = Vec::new();
    fs::File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    // The head may end inside a group of four digits.
    let mut digits: Vec<_> = head.iter().copied().filter(|c| !c.is_ascii_whitespace()).collect();
    digits.truncate(digits.len() / 4 * 4);
    let decoded = decode(&digits).unwrap_or_default();
    let is_raw = Header::parse(&head).is_ok()
        || Header::parse(&decoded).is_ok()
        || decoded.starts_with(&MAGIC);
    Ok(match head.starts_with(&MAGIC) {
        true => Content::EncryptedFile,
        false if is_raw => Content::RawCiphertext,
        false => Content::Other,
    })
}

fn kind_name(kind: FileType) -> &'static str {
    match kind {
        kind if kind.is_symlink() => "a symbolic link",
        kind if kind.is_fifo() => "a pipe",
        kind if kind.is_socket() => "a socket",
        _ => "a device",
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        paths: FilePaths,
    }

    /// Files as `path > target`, failures as `! text`.
    fn walk(folder: &Path, direction: Direction, arguments: &[&str]) -> Vec<String> {
        let arguments = arguments.iter().map(|text| text.replace('@', folder.to_str().unwrap()));
        let arguments = std::iter::once("twinkeep".to_owned()).chain(arguments);
        let paths = Arguments::parse_from(arguments).paths;
        let relative = |text: String| text.replace(&format!("{}/", folder.display()), "");
        Walk::new(&paths, direction)
            .map(|found| match found {
                Found::File { path, target, .. } => {
                    relative(format!("{} > {}", path.display(), target.display()))
                }
                Found::Failed(error) => relative(format!("! {error}")),
            })
            .collect()
    }

    fn tree() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("docs/inner/empty")).unwrap();
        for name in ["one", "docs/b", "docs/a", "docs/inner/c"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        fs::write(folder.path().join("docs/old.twinkeep"), MAGIC).unwrap();
        folder
    }

    #[test]
    fn directories_are_walked_in_order_and_keep_their_structure() {
        let folder = tree();
        let beside = walk(folder.path(), Direction::Encrypt, &["@/one", "@/docs"]);
        let expected = [
            "one > one.twinkeep",
            "docs/a > docs/a.twinkeep",
            "docs/b > docs/b.twinkeep",
            "docs/inner/c > docs/inner/c.twinkeep",
        ];
        assert_eq!(beside, expected);
        let into = walk(folder.path(), Direction::Encrypt, &["@/docs", "--into", "@/out"]);
        assert_eq!(into[2], "docs/inner/c > out/docs/inner/c.twinkeep");
        assert_eq!(into[3], "docs/old.twinkeep > out/docs/old.twinkeep.twinkeep");
        let nameless =
            walk(folder.path(), Direction::Encrypt, &["@/docs/inner/..", "--into", "@/o"]);
        assert_eq!(nameless[0], "docs/inner/../a > o/a.twinkeep");
        let back = walk(folder.path(), Direction::Decrypt, &["@/docs", "--into", "@/out"]);
        assert_eq!(back, ["docs/old.twinkeep > out/docs/old"]);
    }

    #[test]
    fn nested_symlinks_and_special_files_fail_unless_they_are_left_out() {
        let folder = tree();
        symlink("/etc", folder.path().join("docs/etc")).unwrap();
        symlink("../docs", folder.path().join("docs/loop")).unwrap();
        symlink("../one", folder.path().join("docs/link")).unwrap();
        let _socket = UnixListener::bind(folder.path().join("docs/socket")).unwrap();
        let found = walk(folder.path(), Direction::Encrypt, &["@/docs"]);
        let left: Vec<_> = found.iter().filter_map(|found| found.split_once(',')).collect();
        assert_eq!(
            Vec::from_iter(left.iter().map(|(start, _)| *start)),
            [
                "! docs/etc is a symbolic link",
                "! docs/link is a symbolic link",
                "! docs/loop is a symbolic link",
                "! docs/socket is a socket",
            ]
        );
        assert_eq!(found.len(), left.len() + 3);
        assert_eq!(walk(folder.path(), Direction::Encrypt, &["@/docs", "--skip-special"]).len(), 3);
        // Only the links to directories may hide an encrypted file.
        assert_eq!(walk(folder.path(), Direction::Rewrap, &["@/docs"]).len(), 2 + 1);
        // A symlink that is named explicitly is followed.
        let named = walk(folder.path(), Direction::Encrypt, &["@/docs/link", "@/docs/socket"]);
        assert_eq!(named[0], "docs/link > docs/link.twinkeep");
        assert!(named[1].starts_with("! docs/socket is a socket"), "{named:?}");
    }

    #[test]
    fn header_decides_what_is_encrypted() {
        let folder = tree();
        fs::write(folder.path().join("docs/hello.enc"), MAGIC).unwrap();
        let found = walk(folder.path(), Direction::Rewrap, &["@/docs"]);
        assert_eq!(found[0], "docs/hello.enc > docs/hello.enc");
        assert_eq!(found.len(), 2, "{found:?}");
        let found = walk(folder.path(), Direction::Decrypt, &["@/docs"]);
        assert!(found[0].starts_with("! docs/hello.enc does not end in"), "{found:?}");

        fs::write(folder.path().join("docs/old.twinkeep"), "plaintext").unwrap();
        let found = walk(folder.path(), Direction::Encrypt, &["@/docs"]);
        assert_eq!(found[4], "docs/old.twinkeep > docs/old.twinkeep.twinkeep");
    }

    #[test]
    fn bad_input_does_not_stop_the_walk() {
        let folder = tree();
        let found = walk(folder.path(), Direction::Decrypt, &["@/no", "@/one", "@/docs"]);
        assert!(found[0].starts_with("! no cannot be read"), "{found:?}");
        assert!(found[1].starts_with("! one does not end in"), "{found:?}");
        assert_eq!(found[2], "docs/old.twinkeep > docs/old");
    }

    #[test]
    fn two_inputs_never_become_one_output() {
        let folder = tree();
        fs::write(folder.path().join("docs/one"), "another").unwrap();
        let arguments = ["@/one", "@/docs/one", "--into", "@/out", "--force"];
        let found = walk(folder.path(), Direction::Encrypt, &arguments);
        assert_eq!(found[0], "one > out/one.twinkeep");
        assert!(found[1].contains("which this command just wrote"), "{found:?}");
    }
}
