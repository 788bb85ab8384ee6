//! Resolves the command line's arguments to input and output paths.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::bail;

use super::names::{Direction, shown};
use crate::ui::output::Format;

/// Files and folders, and where their outputs go.
#[derive(Debug, clap::Args)]
pub(crate) struct FilePaths {
    /// Files or directories. Reads standard input if omitted or `-`.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Output file, or `-` for standard output. Only for a single input file.
    #[arg(short = 'o', long = "out", value_name = "FILE")]
    out: Option<PathBuf>,
    /// Output directory, created if missing; the input's directory structure is preserved. By
    /// default, outputs are written next to their inputs.
    #[arg(long, value_name = "FOLDER", conflicts_with = "out")]
    into: Option<PathBuf>,
    /// Overwrite existing files.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    special: Special,
}

/// What happens to the entries of a directory that are neither files nor directories.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct Special {
    /// Leave out the symbolic links, sockets, pipes and devices in directories, instead of failing.
    #[arg(long)]
    skip_special: bool,
}

/// The input of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// Standard input.
    Stdin,
    /// A file.
    File {
        /// Its path.
        path: PathBuf,
        /// Whether a symbolic link is followed: if somebody named it, not if it was found in a
        /// folder.
        followed: bool,
    },
}

/// The output of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    /// Standard output.
    Stdout,
    /// A file.
    File(PathBuf),
}

impl Source {
    /// How messages call it.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Stdin => "standard input".to_owned(),
            Self::File { path, .. } => shown(path),
        }
    }
}

impl Target {
    /// How messages call it.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Stdout => "standard output".to_owned(),
            Self::File(path) => shown(path),
        }
    }

    /// Returns how to report on the work. No YAML is added to content that goes to standard output.
    pub(super) fn report_format(&self, format: Format) -> Format {
        if format == Format::Yaml && *self == Self::Stdout { Format::Table } else { format }
    }

    /// Refuses what cannot go to standard output, before anything is read.
    pub(super) fn check(&self, direction: Direction, json: bool) -> anyhow::Result<()> {
        if *self != Self::Stdout {
            return Ok(());
        }
        if json {
            bail!("JSON output reports the operation and key, not the content: add `-o FILE`");
        }
        if direction == Direction::Encrypt && io::stdout().is_terminal() {
            bail!(
                "an encrypted file is binary: add `-o FILE`, or `--base64` for a short ciphertext \
                 as text"
            );
        }
        Ok(())
    }
}

impl FilePaths {
    /// Files and folders whose files are replaced.
    pub(super) fn in_place(files: Vec<PathBuf>, special: Special) -> Self {
        Self { files, out: None, into: None, force: true, special }
    }

    /// Whether links and special files in directories are left out on purpose.
    pub(super) fn skips_special(&self) -> bool {
        self.special.skip_special
    }

    /// What was named.
    pub(super) fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Where outputs go, if not beside their inputs.
    pub(super) fn folder(&self) -> Option<&Path> {
        self.into.as_deref()
    }

    /// Whether files may be replaced.
    pub(super) fn force(&self) -> bool {
        self.force
    }

    /// Returns the one input and its output where there is one: standard input, or a single file
    /// with an output of its own. `None` for files and folders that are gone through.
    pub(super) fn only(&self, direction: Direction) -> anyhow::Result<Option<(Source, Target)>> {
        let dash = |path: &Path| path.as_os_str() == "-";
        match self.files.as_slice() {
            [] => self.piped().map(Some),
            [path] if dash(path) => self.piped().map(Some),
            [path] if !path.is_dir() && self.into.is_none() => Ok(self.single(path, direction)),
            files if files.iter().any(|path| dash(path)) => {
                bail!("`-` (standard input) cannot be combined with other inputs")
            }
            _ if self.out.is_some() => {
                bail!(
                    "`-o` takes one input file; use `--into FOLDER` for several files or a \
                     directory"
                )
            }
            _ => Ok(None),
        }
    }

    /// Returns the one input and its output for a bare ciphertext, which makes no name: standard
    /// output unless `-o` says otherwise.
    pub(super) fn raw_ciphertext(&self) -> anyhow::Result<(Source, Target)> {
        let source = match self.files.as_slice() {
            [] => Source::Stdin,
            [path] if path.as_os_str() == "-" => Source::Stdin,
            [path] if self.into.is_none() => Source::File { path: path.clone(), followed: true },
            _ => bail!("`--raw` and `--base64` take one file or standard input, and `-o`"),
        };
        Ok((source, self.out().unwrap_or(Target::Stdout)))
    }

    fn piped(&self) -> anyhow::Result<(Source, Target)> {
        if self.into.is_some() {
            bail!("standard input has no file name to use in a directory: use `-o FILE`");
        }
        Ok((Source::Stdin, self.out().unwrap_or(Target::Stdout)))
    }

    fn single(&self, path: &Path, direction: Direction) -> Option<(Source, Target)> {
        let source = Source::File { path: path.to_owned(), followed: true };
        let target = match (self.out(), direction, direction.target(path)) {
            (Some(out), ..) => out,
            // A name of the user's own choice says nothing about the name to write to.
            (None, Direction::Decrypt, None) => Target::Stdout,
            (None, _, Some(target)) => Target::File(target),
            (None, Direction::Encrypt | Direction::Rewrap, None) => return None,
        };
        Some((source, target))
    }

    fn out(&self) -> Option<Target> {
        self.out.as_ref().map(|path| match path.as_os_str() == "-" {
            true => Target::Stdout,
            false => Target::File(path.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(files: &[&str], out: Option<&str>, into: Option<&str>) -> FilePaths {
        FilePaths {
            files: files.iter().map(PathBuf::from).collect(),
            out: out.map(PathBuf::from),
            into: into.map(PathBuf::from),
            force: false,
            special: Special::default(),
        }
    }

    fn file(path: &str) -> Source {
        Source::File { path: path.into(), followed: true }
    }

    #[test]
    fn single_output_path_comes_from_the_input_name_or_a_flag() {
        use Direction::{Decrypt, Encrypt};
        let to = |path: &str| Target::File(path.into());
        for (files, out, direction, source, target) in [
            (&[][..], None, Encrypt, Source::Stdin, Target::Stdout),
            (&["-"], Some("x"), Encrypt, Source::Stdin, to("x")),
            (&["a"], None, Encrypt, file("a"), to("a.twinkeep")),
            (&["a"], Some("x"), Encrypt, file("a"), to("x")),
            (&["a"], Some("-"), Encrypt, file("a"), Target::Stdout),
            (&["a.twinkeep"], None, Decrypt, file("a.twinkeep"), to("a")),
            (&["message.enc"], None, Decrypt, file("message.enc"), Target::Stdout),
            (&["message.enc"], Some("x"), Decrypt, file("message.enc"), to("x")),
        ] {
            let only = paths(files, out, None).only(direction).unwrap();
            assert_eq!(only, Some((source, target)), "{files:?} {out:?}");
        }
    }

    #[test]
    fn several_files_and_folders_have_no_single_output() {
        let refused = |files: &[&str], out, into| {
            paths(files, out, into).only(Direction::Encrypt).unwrap_err().to_string()
        };
        assert!(refused(&["a", "b"], Some("x"), None).contains("--into"));
        assert!(refused(&["/"], Some("x"), None).contains("--into"));
        assert!(refused(&["a", "-"], None, None).contains("cannot be combined"));
        assert!(refused(&[], None, Some("x")).contains("-o FILE"));
        for files in [&["a", "b"][..], &["/"]] {
            assert_eq!(paths(files, None, None).only(Direction::Encrypt).unwrap(), None);
        }
    }
}
