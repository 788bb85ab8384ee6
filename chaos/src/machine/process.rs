//! One run of the `twinkeepd` process, which is unsealed after each start.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::{CLOCK, CONFIG, DATA};
use crate::plan::Node;
use crate::testbed;
use crate::wire::output;

/// Where the image has the `twinkeepd` of another build, if it was given one.
pub(crate) const OTHER_BUILD: &str = "/opt/other/twinkeepd";
/// Time for a node to exit on request, as under systemd, and the poll interval.
const EXIT_MAX: Duration = Duration::from_secs(60);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Pause between attempts to unseal.
const UNSEAL_PAUSE: Duration = Duration::from_millis(100);

/// Which `twinkeepd`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Build {
    Own,
    Other,
}

/// An unrequested exit, or a failure during a requested one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Exit {
    /// The exit code or signal, as text.
    pub(crate) status: String,
    /// The node's last log line.
    pub(crate) said: String,
}

pub(super) struct Process {
    child: Child,
    log: PathBuf,
    unsealer: Option<JoinHandle<()>>,
}

impl Process {
    pub(super) fn start(node: Node, build: Build) -> anyhow::Result<Self> {
        let log = testbed::log_of(node);
        let mut messages = File::options().create(true).append(true).open(&log)?;
        writeln!(messages, "testbed: the node is started ({build:?} build)")?;
        let program = match build {
            Build::Own => "twinkeepd",
            Build::Other => OTHER_BUILD,
        };
        let child = Command::new(program)
            .args(["run", "--config", CONFIG])
            .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
            .env("FAKETIME_TIMESTAMP_FILE", CLOCK)
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .stdin(Stdio::null())
            .stderr(messages)
            .spawn()
            .with_context(|| format!("cannot start {program}"))?;
        let mut process = Self { child, log, unsealer: None };
        if node != Node::W {
            process.unseal();
        }
        Ok(process)
    }

    /// Starts to offer shares in the background, unless that is in progress.
    pub(super) fn unseal(&mut self) {
        if self.unsealer.as_ref().is_none_or(JoinHandle::is_finished) {
            let pid = self.child.id();
            self.unsealer = Some(std::thread::spawn(move || unseal(pid)));
        }
    }

    pub(super) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Returns the exit status, if the process has exited.
    pub(super) fn exit_status(&mut self) -> anyhow::Result<Option<Exit>> {
        Ok(self.child.try_wait()?.map(|status| self.describe(status)))
    }

    /// Signals the process and waits for it. Reports an unexpected exit status, or a timeout.
    pub(super) fn end(mut self, signal: Signal) -> anyhow::Result<Option<Exit>> {
        self.signal(signal)?;
        let began = Instant::now();
        while self.child.try_wait()?.is_none() && began.elapsed() < EXIT_MAX {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
        self.child.kill()?;
        let status = self.child.wait()?;
        // A process that has just started has no signal handler yet.
        let is_as_asked = status.success() || status.signal() == Some(signal.as_raw());
        Ok((!is_as_asked).then(|| self.describe(status)))
    }

    fn describe(&self, status: ExitStatus) -> Exit {
        let messages = fs::read(&self.log).unwrap_or_default();
        let messages = String::from_utf8_lossy(&messages);
        // Other threads may have logged after the fatal error.
        let own = messages.lines().rev().take_while(|line| !line.starts_with("testbed: "));
        let reason = own.clone().find(|line| line.starts_with("twinkeepd: "));
        let said = reason.or(own.clone().next()).unwrap_or_default().to_owned();
        Exit { status: status.to_string(), said }
    }
}

/// Submits shares until the node is unsealed or has exited.
fn unseal(pid: u32) {
    // A zombie process has no command line.
    let is_gone = || fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty();
    let socket = format!("{DATA}/admin.sock");
    for share in std::iter::repeat_with(testbed::share_files).flatten() {
        let mut command = Command::new("twinkeep");
        let said = output(command.args(["unseal", "--socket", &socket, "--from"]).arg(share));
        if is_gone() || said.as_ref().is_ok_and(|said| said.trim() == "unsealed") {
            return;
        }
        if said.is_err() {
            std::thread::sleep(UNSEAL_PAUSE);
        }
    }
}
