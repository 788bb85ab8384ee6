//! Starts the admin's console in the background, on loopback.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use twinkeep_cli_base::system::console_socket;

use super::WAIT_MAX;
use super::first_use::CONTEXT;
use crate::work_dir::WorkDir;

/// Fixed, so that an ssh tunnel can be opened in advance.
pub(super) const PORT: &str = "8250";

/// Starts the console unless it is running, and returns a new sign-in link.
pub(super) async fn start(context_file: &Path, dir: &WorkDir) -> anyhow::Result<String> {
    let (socket, log) = (console_socket::of_context(CONTEXT)?, dir.path("console.log"));
    if let Ok(link) = console_socket::link(&socket).await {
        return Ok(link.url);
    }
    dir.write(&log, "")?;
    let mut child = Command::new(std::env::current_exe()?)
        .args(["console", "--port", PORT, "--context", CONTEXT, "--config"])
        .arg(context_file)
        .stdin(Stdio::null())
        // The link that it prints must not reach a file.
        .stdout(Stdio::null())
        .stderr(File::create(&log)?)
        .process_group(0)
        .spawn()?;
    let started = Instant::now();
    loop {
        if let Ok(link) = console_socket::link(&socket).await {
            return Ok(link.url);
        }
        ensure!(
            child.try_wait()?.is_none() && started.elapsed() < WAIT_MAX,
            "the node is ready, but the console did not start: {}",
            fs::read_to_string(&log)?.trim()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
