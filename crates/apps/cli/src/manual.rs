//! `twinkeep completions` and `twinkeep man`: what is generated from the arguments' own
//! descriptions.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Command;
use clap_complete::Shell;

use crate::ui::output::{Format, said};

/// The exit codes, for `--help` and the manual page; the same as in the table of `main.rs`.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  file, configuration or internal service error; a failed check; a skipped part
  2  usage error, or the service rejected the request as invalid
  3  permission denied, unknown caller, or certificate rejected
  4  state conflict: not found, already exists, disabled, changed concurrently
  5  unavailable, and nothing was changed: retry
  6  outcome unknown, the operation may have been applied: check before retrying
  7  pending: accepted, but not finished or not in force everywhere: run it again
  126, 127  the command of `secret exec` cannot be run, or was not found
  128 + n  terminated by signal n, such as Ctrl-C; no partial file is left";

/// Prints completions.
#[derive(Debug, clap::Args)]
pub(crate) struct Completions {
    /// The shell. For bash, run `source <(twinkeep completions bash)`. For zsh, save as `_twinkeep`
    /// in a directory in `$fpath`. For fish, save as `~/.config/fish/completions/twinkeep.fish`.
    #[arg(value_enum)]
    shell: Shell,
}

/// Writes manual pages.
#[derive(Debug, clap::Args)]
pub(crate) struct Man {
    /// Output directory, created if missing. View the main page with `man -l FOLDER/twinkeep.1`.
    #[arg(long, value_name = "FOLDER")]
    dir: PathBuf,
}

impl Completions {
    /// Prints them.
    pub(crate) fn run(self, command: &mut Command) -> anyhow::Result<()> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, command, "twinkeep", &mut script);
        let mut out = io::stdout().lock();
        out.write_all(&script)?;
        Ok(out.flush()?)
    }
}

impl Man {
    /// Writes a page for each command.
    pub(crate) fn run(self, format: Format, command: Command) -> anyhow::Result<()> {
        let dir = &self.dir;
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        clap_mangen::generate_to(command, dir)
            .with_context(|| format!("cannot write into {}", dir.display()))?;
        said(
            format,
            format!(
                "the manual is in {}: `man -l {}`",
                dir.display(),
                dir.join("twinkeep.1").display()
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_those_of_the_documentation() {
        let table = include_str!("main.rs");
        let documented = include_str!("../../../../docs/guides/command-line.md");
        for line in EXIT_CODES.lines().skip(1) {
            let (code, meaning) = line.trim().split_once("  ").unwrap();
            let meaning = meaning.split(';').next().unwrap();
            for (name, text) in [("main.rs", table), ("docs/guides/command-line.md", documented)] {
                let row = format!("| {code} ");
                let found =
                    text.lines().find(|line| line.trim_start_matches("//! ").starts_with(&row));
                assert!(found.is_some_and(|row| row.contains(meaning)), "{name}: {code} {meaning}");
            }
        }
    }
}
