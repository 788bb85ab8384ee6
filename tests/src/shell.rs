//! Shell command lines against a cluster, as a user types them, and nodes that start under limits
//! or with another clock.

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::{Cluster, Node, Process, program, text};

/// Longest wait of [`eventually`] and [`until`].
const EVENTUALLY_MAX: Duration = Duration::from_secs(90);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The result of a command line.
#[derive(Debug)]
pub struct Ran {
    /// The exit code.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Cluster {
    /// Runs a bash script with `set -e -o pipefail` in the cluster's folder. `$KEY` is the first
    /// key.
    pub fn shell(&self, script: &str) -> anyhow::Result<Ran> {
        let output = self.bash(script)?.output()?;
        let code = output.status.code().with_context(|| format!("`{script}` was killed"))?;
        Ok(Ran { code, out: text(&output.stdout), err: text(&output.stderr) })
    }

    /// Runs a script that has to succeed, and returns its standard output.
    pub fn succeeds(&self, script: &str) -> anyhow::Result<String> {
        let ran = self.shell(script)?;
        ensure!(ran.code == 0, "`{script}`: {ran:?}");
        Ok(ran.out)
    }

    /// Runs a script that has to exit with `code` and print `words` on standard error.
    pub fn fails(&self, script: &str, code: i32, words: &str) -> anyhow::Result<Ran> {
        let ran = self.shell(script)?;
        ensure!(
            ran.code == code && ran.err.contains(words),
            "`{script}`: expected {code} and `{words}`: {ran:?}"
        );
        Ok(ran)
    }

    /// Creates a key with the command line, and returns its id. Gives up after three seconds.
    pub fn create_key(&self) -> anyhow::Result<String> {
        let create = "twinkeep --timeout 3 key create --output json";
        let id = self.succeeds(&format!("{create} | grep -Eo 'key-[0-9a-f]{{32}}' | sed -n 1p"))?;
        Ok(id.trim().to_owned())
    }

    /// Starts a command in the background. Dropping the result sends it SIGKILL.
    pub fn spawn_command(&self, command: &str) -> anyhow::Result<Process> {
        Ok(Process(self.bash(&format!("exec {command}"))?.stdin(Stdio::null()).spawn()?))
    }

    /// Kills a node and starts it again after a bash script, which may set limits and variables.
    /// Does not wait for it.
    pub fn restart_after(&self, node: &Node, script: &str) -> anyhow::Result<()> {
        self.kill([node])?;
        let folder = self.path(&node.name);
        let log = OpenOptions::new().append(true).open(folder.join("messages.log"))?;
        let mut command = self.bash(&format!("{script}\nexec twinkeepd run --config \"$0\""))?;
        command
            .arg(folder.join("twinkeepd.toml"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        // Dropping the cluster kills the process by this file.
        Ok(std::fs::write(folder.join("pid"), command.spawn()?.id().to_string())?)
    }

    fn bash(&self, script: &str) -> anyhow::Result<Command> {
        let programs = match &self.programs {
            Some(folder) => folder.clone(),
            None => program("twinkeep")?.with_file_name(""),
        };
        let mut command = Command::new("bash");
        command
            .args(["-e", "-o", "pipefail", "-c", script])
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?))
            .env("TWINKEEP_HOME", self.home.path())
            .env("KEY", self.first_key()?)
            .current_dir(self.home.path());
        Ok(command)
    }
}

/// Repeats a check until it succeeds, and returns its last error if it does not in time.
pub fn eventually<T>(mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match check() {
            Err(_) if began.elapsed() < EVENTUALLY_MAX => std::thread::sleep(RETRY_PAUSE),
            result => return result,
        }
    }
}

/// As [`eventually`], for an async check.
pub async fn until<T>(mut check: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match check().await {
            Err(_) if began.elapsed() < EVENTUALLY_MAX => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

/// Returns libfaketime, if it is installed.
#[must_use]
pub fn faketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    folders
        .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.exists())
}
