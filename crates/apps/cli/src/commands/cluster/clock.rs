//! `twinkeep cluster set-clock`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, show, time};

/// Sets the replicated clock back.
#[derive(Debug, clap::Args)]
pub(crate) struct SetClock {
    /// Confirm that the data nodes' clocks are now correct.
    #[arg(long)]
    yes: bool,
}

impl SetClock {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        if !self.yes {
            let why = "first check that the data nodes' clocks are correct";
            return Err(Usage(format!("{why}, then run `twinkeep cluster set-clock --yes`")).into());
        }
        let set = client.set_cluster_clock(v1::SetClusterClockRequest::default()).await?;
        show(format, &ClockSet { from: time(set.from_unix_ms), to: time(set.to_unix_ms) })
    }
}

#[derive(Debug, Serialize)]
struct ClockSet {
    from: String,
    to: String,
}

impl Show for ClockSet {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { from, to } = self;
        match from == to {
            true => writeln!(out, "the cluster time, {from}, is not ahead; nothing was changed"),
            false => writeln!(out, "the cluster time was set back from {from} to {to}"),
        }
    }
}
