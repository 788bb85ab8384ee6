//! Manages one testbed's containers, networks and volume with docker-compose.

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail, ensure};

use crate::plan::Plan;
use crate::testbed;
use crate::wire::output;

const FILE: &str = include_str!("../../../deploy/testbed/docker-compose.yml");

/// A docker-compose project.
pub(crate) struct Compose {
    project: String,
    plan: Plan,
}

impl Compose {
    /// Returns the testbed for manual use: the one that `$TWINKEEP_TESTBED` names, or this
    /// machine's default.
    pub(crate) fn manual_testbed() -> Self {
        Self::named(
            std::env::var("TWINKEEP_TESTBED").unwrap_or_else(|_| "twinkeep-testbed".to_owned()),
        )
    }

    pub(crate) fn named(project: String) -> Self {
        Self { project, plan: Plan::new(0) }
    }

    /// Creates the testbed in the first free slot from `first_slot`, and waits until the cluster is
    /// initialized.
    pub(crate) fn up(&mut self, first_slot: u8) -> anyhow::Result<Plan> {
        let image =
            std::env::var("TWINKEEP_IMAGE").unwrap_or_else(|_| "twinkeep-testbed".to_owned());
        // Compose would try to pull a missing image.
        output(Command::new("docker").args(["image", "inspect", &image])).context(
            "there is no image for a testbed: `make testbed-up` and `make chaos` build it",
        )?;
        // Containers that are left from before a host restart have lost their disks.
        self.down()?;
        eprintln!("testbed: starting seven containers and initializing a cluster");
        for step in 0..Plan::SLOTS {
            self.plan = Plan::new(first_slot.wrapping_add(step));
            match self.compose(&["up", "--detach"]) {
                Ok(()) => {
                    output(&mut self.in_client_container(["inside", "ready"].map(String::from)))?;
                    return Ok(self.plan);
                }
                // Docker assigns an address range to only one network.
                Err(error) if error.to_string().contains("overlaps") => self.down()?,
                Err(error) => return Err(error),
            }
        }
        bail!("all of 10.66.0.0/16 is taken: see `docker network ls`")
    }

    pub(crate) fn down(&self) -> anyhow::Result<()> {
        self.compose(&["down", "--volumes", "--timeout", "0"])
    }

    pub(crate) fn is_up(&self) -> bool {
        let state = output(Command::new("docker").args([
            "inspect",
            "--format={{.State.Running}}",
            &self.clients(),
        ]));
        state.is_ok_and(|state| state.trim() == "true")
    }

    /// Runs this program in the clients' container with this process's standard streams, and
    /// returns its exit code.
    pub(crate) fn forward(
        &self,
        arguments: impl IntoIterator<Item = String>,
    ) -> anyhow::Result<ExitCode> {
        ensure!(self.is_up(), "no testbed is up: `make testbed-up` starts one");
        let mut command = Command::new("docker");
        command.args(["exec", "--interactive"]);
        command.args(
            (std::io::stdin().is_terminal() && std::io::stdout().is_terminal()).then_some("--tty"),
        );
        let status =
            command.args([&self.clients(), "twinkeep-testbed"]).args(arguments).status()?;
        Ok(status
            .code()
            .and_then(|code| u8::try_from(code).ok())
            .map_or(ExitCode::FAILURE, ExitCode::from))
    }

    /// Returns the command that runs this program in the clients' container.
    pub(super) fn in_client_container(
        &self,
        arguments: impl IntoIterator<Item = String>,
    ) -> Command {
        let mut command = Command::new("docker");
        command.args(["exec", &self.clients(), "twinkeep-testbed"]).args(arguments);
        command
    }

    /// Copies a file or directory from the volume to a directory of the host.
    pub(super) fn fetch(&self, name: &str, folder: &Path) -> anyhow::Result<()> {
        let from = format!("{}:{}", self.clients(), testbed::path(name).display());
        // Docker would read a relative path with a colon as a container's path.
        output(Command::new("docker").args(["cp", &from]).arg(folder.canonicalize()?)).map(drop)
    }

    fn clients(&self) -> String {
        format!("{}-clients", self.project)
    }

    fn compose(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let has_plugin = output(Command::new("docker").args(["compose", "version"])).is_ok();
        let mut command = Command::new(if has_plugin { "docker" } else { "docker-compose" });
        command.args(has_plugin.then_some("compose"));
        command.args(["--project-name", &self.project, "--file", "-"]).args(arguments);
        command.env("TWINKEEP_TESTBED", &self.project).envs(self.plan.variables());
        let child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child =
            child.context("a testbed needs Docker with `docker compose` or `docker-compose`")?;
        child.stdin.take().context("it was piped")?.write_all(FILE.as_bytes())?;
        let ended = child.wait_with_output()?;
        ensure!(
            ended.status.success(),
            "docker-compose: {}",
            String::from_utf8_lossy(&ended.stderr).trim()
        );
        Ok(())
    }
}
