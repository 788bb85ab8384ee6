//! Runs `setup --renew` regularly: from a systemd timer, or from a process beside the node.

use std::fs::{self, File};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use twinkeep_cli_base::system::admin_socket;
use twinkeep_cli_base::system::programs::beside;
use twinkeep_cli_base::ui::output::{replace, shown};

use super::layout::{Layout, output_of};
use super::renewal::now_unix;

const TIMER: &str = "twinkeep-renew.timer";
/// The value of `--watch` if the node is not the parent process.
const DETACHED: u32 = 0;
/// Measured on the wall clock, like the certificates, so that a suspended host catches up.
const CHECK_INTERVAL_S: u64 = 3600;
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// How long a detached process outlasts the node, which may be restarting.
const NODE_ABSENCE_MAX: Duration = Duration::from_secs(120);

/// Makes sure that renewal runs from now on. [`Layout::exec_node`] does so for `--foreground`.
pub(super) fn install(layout: &Layout) -> anyhow::Result<()> {
    if layout.is_systemd() {
        let enabled = output_of(Command::new("systemctl").args(["enable", "--now", TIMER]));
        return enabled.map(drop).with_context(|| {
            format!("cannot enable {TIMER}; install it and its service from deploy/systemd")
        });
    }
    let command_line = watcher(layout).and_then(|id| fs::read(format!("/proc/{id}/cmdline")).ok());
    let is_running =
        command_line.is_some_and(|line| line.split(|byte| *byte == 0).any(|one| one == b"--watch"));
    if is_running || layout.is_foreground() {
        return Ok(());
    }
    let path = layout.renewal_log();
    let log = File::options().create(true).append(true).open(&path);
    let log = log.with_context(|| format!("cannot open {}", shown(&path)))?;
    spawn(layout, DETACHED, |command| command.stderr(log).process_group(0))
}

/// Starts renewal as a child of this process, which is about to become the node.
pub(super) fn start_as_child(layout: &Layout) -> anyhow::Result<()> {
    spawn(layout, std::process::id(), |command| command)
}

fn spawn(
    layout: &Layout,
    parent: u32,
    adjust: impl FnOnce(&mut Command) -> &mut Command,
) -> anyhow::Result<()> {
    let mut command = renew_command(layout)?;
    let child = adjust(command.args(["--watch", &parent.to_string()])).spawn();
    let id = child.context("cannot start the process that renews certificates")?.id();
    replace(&pid_file(layout), id.to_string().as_bytes(), 0o644)
}

/// Runs `setup --renew` every hour, until the node has exited or another process has taken over.
pub(super) async fn watch(layout: &Layout, parent: u32) -> anyhow::Result<()> {
    // Built once, because this program's own path is lost when an upgrade replaces the file.
    let mut renew = tokio::process::Command::from(renew_command(layout)?);
    renew.kill_on_drop(true);
    let checks = async {
        // The setup that starts a detached process has just checked.
        let mut checked = if parent == DETACHED { now_unix() } else { 0 };
        loop {
            if now_unix().abs_diff(checked) >= CHECK_INTERVAL_S {
                checked = now_unix();
                // The command prints its own errors.
                if let Err(error) = renew.status().await {
                    say!("cannot run `twinkeep setup --renew`: {error}");
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = until_obsolete(layout, parent) => Ok(()),
        never = checks => never,
    }
}

async fn until_obsolete(layout: &Layout, parent: u32) {
    let (started, mut seen) = (Instant::now(), Instant::now());
    let mut is_registered = false;
    loop {
        let is_current = watcher(layout) == Some(std::process::id());
        // The file is written after this process has started.
        if !is_current && (is_registered || started.elapsed() > PROBE_INTERVAL) {
            return;
        }
        is_registered |= is_current;
        if parent != DETACHED {
            if parent_id() != parent {
                return;
            }
        } else if seen.elapsed() > PROBE_INTERVAL {
            if admin_socket::connect(&layout.socket()).await.is_ok() {
                seen = Instant::now();
            } else if seen.elapsed() > NODE_ABSENCE_MAX {
                say!("the node has stopped; `twinkeep setup` starts it and renewal again");
                return;
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn renew_command(layout: &Layout) -> anyhow::Result<Command> {
    let mut command = Command::new(beside("twinkeep")?);
    command.args(["setup", "--renew"]).current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    if let Some(volume) = layout.volume() {
        command.arg("--volume").arg(volume);
    }
    Ok(command)
}

fn pid_file(layout: &Layout) -> PathBuf {
    layout.config_file("twinkeep-renew.pid")
}

fn watcher(layout: &Layout) -> Option<u32> {
    fs::read_to_string(pid_file(layout)).ok()?.parse().ok()
}
