//! Signals an application after its files have changed.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};
use serde::Deserialize;
use twinkeep_files::input;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Notify {
    pub(super) pid_file: PathBuf,
    signal: SignalName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum SignalName {
    #[serde(alias = "SIGHUP")]
    Hup,
    #[serde(alias = "SIGUSR1")]
    Usr1,
    #[serde(alias = "SIGUSR2")]
    Usr2,
    #[serde(alias = "SIGTERM")]
    Term,
}

impl Notify {
    /// Returns `false` if the application is not running. It reads the new files when it starts.
    pub(super) fn send(&self) -> anyhow::Result<bool> {
        let text = match input::text(&self.pid_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            text => text?,
        };
        let pid = parse_pid(&text).context("the first line must be the id of another process")?;
        let signal = match self.signal {
            SignalName::Hup => Signal::HUP,
            SignalName::Usr1 => Signal::USR1,
            SignalName::Usr2 => Signal::USR2,
            SignalName::Term => Signal::TERM,
        };
        match kill_process(pid, signal) {
            Ok(()) => Ok(true),
            Err(Errno::SRCH) => Ok(false),
            Err(error) => Err(error).context("the agent must run as the application's user"),
        }
    }
}

/// Refuses zero and negative numbers, which would signal many processes.
fn parse_pid(text: &str) -> Option<Pid> {
    let number = text.lines().next()?.trim().parse::<i32>().ok().filter(|number| *number > 0)?;
    Pid::from_raw(number).filter(|pid| *pid != getpid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_file_names_one_other_process() {
        assert_eq!(parse_pid(" 99999999\r\n/var/lib/postgresql\n"), Pid::from_raw(99_999_999));
        for bad in ["", "0", "-1", "-77", "4294967295", "12 13", &std::process::id().to_string()] {
            assert_eq!(parse_pid(bad), None, "{bad}");
        }
    }
}
