//! Tests that run other projects' clients and servers do so in namespaces that have only loopback.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, ensure};

const INSIDE: &str = "TWINKEEP_TEST_ISOLATED";

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.args([
        "--net",
        "--mount",
        "sh",
        "-c",
        "PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && exec \"$@\"",
        "sh",
    ]);
    command
}

/// Tells whether this module has put the process into a namespace.
#[must_use]
pub fn is_in_private_network() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Replaces this process with the same command in its own namespaces. Returns if it is there
/// already, or is not root, or cannot create them.
pub fn restart_in_private_network() -> anyhow::Result<()> {
    let is_possible = || unshare().arg("true").output().is_ok_and(|output| output.status.success());
    if is_in_private_network() || !rustix::process::geteuid().is_root() || !is_possible() {
        return Ok(());
    }
    let program = std::env::current_exe()?;
    Err(unshare().arg(program).args(std::env::args_os().skip(1)).env(INSIDE, "1").exec().into())
}

/// Runs the calling test again in its own network and mount namespaces, where this returns `true`
/// and it goes on. Outside, this returns `false` once that run has passed, or has been skipped for
/// lack of namespaces or `tools`.
pub fn in_private_network(tools: &[&str]) -> anyhow::Result<bool> {
    if is_in_private_network() {
        return Ok(true);
    }
    let check = format!("for tool in {}; do command -v $tool || exit; done", tools.join(" "));
    if !unshare().args(["sh", "-c", &check]).output().is_ok_and(|output| output.status.success()) {
        println!("skipped: needs network namespaces, ip, {}", tools.join(", "));
        return Ok(false);
    }
    let test = std::thread::current().name().context("the test has no name")?.to_owned();
    let output = unshare()
        .arg(std::env::current_exe()?)
        .args(["--exact", &test, "--nocapture"])
        .env(INSIDE, "1")
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    print!("{printed}");
    ensure!(
        output.status.success() && printed.contains(" 1 passed"),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(false)
}
