//! A `twinkeep agent` process.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::{Process, program};

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running agent; it is killed when this is dropped.
#[derive(Debug)]
pub struct Agent {
    /// Its process.
    pub process: Process,
    log: PathBuf,
}

impl Agent {
    /// Starts an agent, and waits until it listens. Its log is next to its configuration.
    pub fn start(config: impl AsRef<Path>) -> anyhow::Result<Self> {
        let log = config.as_ref().with_extension("log");
        let mut command = Command::new(program("twinkeep")?);
        command.arg("agent").arg(config.as_ref()).env("TWINKEEP_LOG", "info,twinkeep_agent=debug");
        let mut agent =
            Self { process: Process(command.stderr(File::create(&log)?).spawn()?), log };
        let deadline = Instant::now() + START_TIMEOUT;
        while !agent.log().contains("the agent is running") {
            let is_starting = agent.process.0.try_wait()?.is_none() && Instant::now() < deadline;
            ensure!(is_starting, "the agent did not start: {}", agent.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(agent)
    }

    /// Returns its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// Returns its log so far.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the address that a key such as `proxy.listen` is bound to. Configure port 0.
    pub fn address(&self, key: &str) -> anyhow::Result<SocketAddr> {
        let (log, prefix) = (self.log(), format!("key={key} address="));
        let found = log.lines().find_map(|line| line.split_once(&prefix));
        Ok(found.with_context(|| format!("the agent has no {key}"))?.1.parse()?)
    }
}
