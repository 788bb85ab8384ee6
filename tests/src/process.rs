//! Nodes that a test starts itself, because they may never serve: `twinkeep dev` would wait for
//! that.

use std::fs::File;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use crate::network::Network;
use crate::{Cluster, Node, program};

/// The poll interval while waiting for a process to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The process of a node or a script; it is killed when this is dropped.
#[derive(Debug)]
pub struct Process(pub(crate) Child);

impl Cluster {
    /// Starts a node without waiting for it to serve. Its output is appended to its
    /// [`Cluster::messages`].
    ///
    /// For clusters on loopback. Neither [`Cluster::kill`] nor [`Cluster::start_all`] knows of this
    /// process.
    pub fn spawn(&self, node: &Node) -> anyhow::Result<Process> {
        self.spawn_in(None, node)
    }

    /// As [`Cluster::spawn`], in the node's zone of a network, if one is given.
    pub fn spawn_in(&self, network: Option<&Network>, node: &Node) -> anyhow::Result<Process> {
        let folder = self.path(&node.name);
        let messages =
            File::options().append(true).create(true).open(folder.join("messages.log"))?;
        let twinkeepd = program("twinkeepd")?;
        let mut command = match network {
            Some(network) => network.place(&node.zone)?.command(twinkeepd),
            None => Command::new(twinkeepd),
        };
        command.args(["run", "--config"]).arg(folder.join("twinkeepd.toml"));
        Ok(Process(command.stdout(messages.try_clone()?).stderr(messages).spawn()?))
    }

    /// Starts several nodes as [`Cluster::spawn`] does.
    pub fn spawn_all(&self, nodes: &[&Node]) -> anyhow::Result<Vec<Process>> {
        nodes.iter().map(|node| self.spawn(node)).collect()
    }
}

impl Process {
    /// Waits until the node exits by itself; `None` if it is still running at the deadline.
    pub async fn ended(&mut self, deadline: Instant) -> anyhow::Result<Option<ExitStatus>> {
        loop {
            let status = self.0.try_wait()?;
            if status.is_some() || Instant::now() >= deadline {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
