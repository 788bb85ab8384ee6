//! `twinkeep agent`.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_agent::Config;

use crate::ui::output::{Format, said};

/// Run beside an application: zone failover for HTTP clients, secret files, and Kubernetes KMS.
///
/// The agent reads its cluster and credential from FILE, not from a context or the cluster flags.
/// SIGHUP reloads its certificates. See docs/reference/agent.md.
#[derive(Debug, clap::Args)]
pub(crate) struct Agent {
    /// The agent's configuration, in TOML.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Only check the configuration and the files that it names, without calling a node.
    #[arg(long)]
    check: bool,
}

impl Agent {
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<()> {
        let config = Config::read(&self.file)?;
        if self.check {
            twinkeep_agent::check(&config)?;
            return said(format, "the configuration is valid");
        }
        twinkeep_log::start(|| ()).context("cannot start the log relay thread")?;
        twinkeep_agent::run(&config).await
    }
}
