//! Replaces the standard printing macros, which panic if a write fails.
//!
//! As in the CLI, a reader that has gone neither stops a command nor changes its exit code. Any
//! other failure of standard output lets the command finish its work, and then fails it.

use std::fmt;
use std::io::{self, Write as _};
use std::sync::OnceLock;

/// The first failure of standard output.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

macro_rules! print {
    ($($argument:tt)+) => { $crate::output::write(format_args!($($argument)+)) };
}

macro_rules! println {
    ($($argument:tt)+) => { print!("{}\n", format_args!($($argument)+)) };
}

macro_rules! eprintln {
    ($($argument:tt)+) => { $crate::output::write_message(format_args!($($argument)+)) };
}

/// Writes to standard output, unless an earlier write has failed.
pub(crate) fn write(text: fmt::Arguments<'_>) {
    let mut out = io::stdout().lock();
    if FAILURE.get().is_none()
        && let Err(error) = out.write_fmt(text).and_then(|()| out.flush())
    {
        FAILURE.get_or_init(|| error);
    }
}

/// Writes a line to standard error, if possible.
pub(crate) fn write_message(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Fails if output was lost for another reason than a closed pipe.
pub(crate) fn check() -> anyhow::Result<()> {
    match FAILURE.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        Some(error) => anyhow::bail!("cannot write to standard output: {error}"),
        None => Ok(()),
    }
}
