//! Runs the other Twinkeep programs, which are installed in the same directory as `twinkeep`.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Output, Stdio};

use anyhow::{Context as _, bail};

use crate::ui::failure::Failure;
use crate::ui::outcome::{Cause, Outcome};
use crate::ui::output::{Format, document};

/// Runs `twinkeepd` and hands on what it printed and how it ended. A document for programs has the
/// text in a field of the name `what`.
pub fn twinkeepd(
    format: Format,
    what: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> anyhow::Result<Outcome> {
    let input = if matches!(format, Format::Table) { Stdio::inherit() } else { Stdio::null() };
    run(format, what, arguments, input, |_| Ok(()))
}

/// As [`twinkeepd`], with a standard input that `write` fills.
pub fn twinkeepd_with_input(
    format: Format,
    what: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
    write: impl FnOnce(ChildStdin) -> io::Result<()>,
) -> anyhow::Result<Outcome> {
    run(format, what, arguments, Stdio::piped(), write)
}

fn run(
    format: Format,
    what: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
    input: Stdio,
    write: impl FnOnce(ChildStdin) -> io::Result<()>,
) -> anyhow::Result<Outcome> {
    let program = beside("twinkeepd")?;
    let mut command = Command::new(&program);
    command.args(arguments).stdin(input);
    if !matches!(format, Format::Table) {
        command.stdout(Stdio::piped());
    }
    let cannot = || format!("cannot run {}", program.display());
    let mut child = command.spawn().with_context(cannot)?;
    // The write fails only if the program has exited, which then reports the reason itself.
    let _ = child.stdin.take().map(write);
    let Output { status, stdout, .. } = child.wait_with_output().with_context(cannot)?;
    let text = String::from_utf8_lossy(&stdout).trim_end().to_owned();
    if !text.is_empty() {
        document(format, &BTreeMap::from([(what, text)]))?;
    }
    // Ended by a signal, it has no code.
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    if code != 0 && format.is_document() {
        let message = "twinkeepd failed; its output above has the cause";
        Failure { message, exit_code: code, ..Failure::default() }.print(format);
    }
    Ok(if code == 0 { Outcome::Done } else { Outcome::Refused(Cause::Program(code)) })
}

/// Returns the path of another Twinkeep program, in the same directory as this one.
pub fn beside(name: &str) -> anyhow::Result<PathBuf> {
    let own = env::current_exe().context("cannot find this program's own path")?;
    let program = own.with_file_name(name);
    if !program.exists() {
        bail!(
            "{} is missing; install it beside `twinkeep`, or run `make build`",
            program.display()
        );
    }
    Ok(program)
}
