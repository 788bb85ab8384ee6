//! `twinkeep dev console`: the web console in the background, as a caller with every role.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::system::console_socket::{self, Link};
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::v1::{self, Role};

use super::up::{ADMIN, allow_secrets, client, new_caller};
use crate::layout::{CONSOLE_SOCKET, Layout};

const CALLER: &str = "console";
const START_MAX: Duration = Duration::from_secs(20);

/// Starts the console unless it runs, and returns a new link.
pub(super) async fn start(layout: &Layout) -> anyhow::Result<Link> {
    let (socket, log) = (layout.path(CONSOLE_SOCKET), layout.path("console.log"));
    if let Ok(link) = console_socket::link(&socket).await {
        return Ok(link);
    }
    // Its certificate is missing or has expired.
    if client(layout, CALLER).is_err() {
        let admin = client(layout, ADMIN)?;
        allow_secrets(&admin, CALLER).await?;
        for ending in ["key", "pem"] {
            std::fs::remove_file(layout.path(&format!("callers/{CALLER}.{ending}"))).ok();
        }
        let roles = [Role::Admin, Role::Operator, Role::KeyAdmin, Role::KeyUser, Role::Auditor];
        let grants = roles.map(|role| v1::Grant { role: role.into(), ..Default::default() });
        new_caller(layout, &admin, CALLER, grants.into()).await?;
    }
    let mut child = Command::new(std::env::current_exe()?)
        .args(["console", "--context", "dev", "--as", CALLER])
        .env("TWINKEEP_HOME", layout.path(""))
        .env_remove("TWINKEEP_CONFIG")
        // A console that is left running must not offer the user's real clusters.
        .env("XDG_CONFIG_HOME", layout.path(""))
        .stdin(Stdio::null())
        // The link that it prints must not reach a file.
        .stdout(Stdio::null())
        .stderr(File::create(&log)?)
        .process_group(0)
        .spawn()
        .context("cannot start the console")?;
    let started = Instant::now();
    loop {
        if let Ok(link) = console_socket::link(&socket).await {
            return Ok(link);
        }
        ensure!(
            child.try_wait()?.is_none() && started.elapsed() < START_MAX,
            "the console did not start; see {}",
            shown(&log)
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Stops the console if it runs.
pub(super) async fn stop(layout: &Layout) {
    console_socket::stop(&layout.path(CONSOLE_SOCKET)).await.ok();
}
