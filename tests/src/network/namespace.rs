//! One network namespace.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::runtime::{Builder, Runtime};

/// Where `ip netns` keeps them.
pub(super) const FOLDER: &str = "/run/netns";

/// A namespace that this program created. Its owner removes it.
#[derive(Debug)]
pub struct Namespace {
    name: String,
}

impl Namespace {
    /// Creates a namespace, and brings up its loopback interface so that its processes can reach
    /// each other.
    pub(super) fn make(name: String) -> anyhow::Result<Self> {
        ip(&["netns", "add", &name])?;
        let namespace = Self { name };
        namespace.ip(&["link", "set", "dev", "lo", "up"])?;
        Ok(namespace)
    }

    /// Refers to a namespace that another run has left behind.
    pub(super) fn left_behind(name: String) -> Self {
        Self { name }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn path(&self) -> PathBuf {
        PathBuf::from(FOLDER).join(&self.name)
    }

    /// Runs `ip` in the namespace.
    pub(super) fn ip(&self, arguments: &[&str]) -> anyhow::Result<()> {
        ip(&[&["-n", &self.name], arguments].concat()).map(drop)
    }

    /// Returns a command that runs a program in the namespace. The spawned pid is that of the
    /// program.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path().display())).arg("--").arg(program);
        command
    }

    /// Moves the calling thread into it. Threads and processes that it starts later follow, others
    /// do not.
    pub fn enter(&self) -> anyhow::Result<()> {
        let path = self.path();
        let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
            .with_context(|| format!("cannot enter the network namespace {}", self.name))
    }

    /// Creates a runtime whose threads run in the namespace.
    pub fn runtime(&self) -> anyhow::Result<Runtime> {
        let here = Self { name: self.name.clone() };
        let enter = move || {
            // A thread outside the namespace would bypass the packet filters, and prove nothing.
            here.enter().expect("the namespace exists as long as the network");
        };
        let mut builder = Builder::new_multi_thread();
        Ok(builder.worker_threads(1).on_thread_start(enter).enable_all().build()?)
    }

    /// Kills the namespace's processes, except this one.
    fn end_processes(&self) -> anyhow::Result<()> {
        let own = rustix::process::getpid();
        let listed = ip(&["netns", "pids", &self.name])?;
        let ids = listed.lines().filter_map(|line| line.trim().parse().ok());
        for process in ids.filter_map(Pid::from_raw).filter(|process| *process != own) {
            // It may have exited meanwhile.
            let _ = kill_process(process, Signal::KILL);
        }
        Ok(())
    }

    /// Kills the namespace's processes and removes it.
    pub(super) fn remove(&self) -> anyhow::Result<()> {
        self.end_processes()?;
        ip(&["netns", "del", &self.name]).map(drop)
    }
}

fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    output_of(Command::new("ip").args(arguments))
}

/// Runs a command and returns its standard output.
pub(super) fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_os_string();
    let output = command.output().with_context(|| {
        format!("cannot run {}: `scripts/setup test` installs it", program.display())
    })?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", complaint.trim());
    Ok(String::from_utf8(output.stdout)?)
}
