//! `twinkeep cluster set-timing`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::timing::TimingProfile;

use crate::ui::output::{Format, Show, show};

/// Sets the timing profile.
#[derive(Debug, clap::Args)]
pub(crate) struct SetTiming {
    /// `default` for round trips of up to 30 ms between nodes, or `wide-area` for a witness up to
    /// 200 ms away, with slower failover.
    profile: TimingProfile,
    /// Set the profile even if a node is too far away for it, or the freshness lease is too short.
    #[arg(long)]
    force: bool,
}

impl SetTiming {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let (profile, force) = (self.profile.to_string(), self.force);
        let request = v1::SetTimingProfileRequest { profile, force, ..Default::default() };
        let response = client.set_timing_profile(request).await?;
        show(format, &Changed { from: response.previous_profile, to: response.profile })
    }
}

#[derive(Debug, Serialize)]
struct Changed {
    from: String,
    to: String,
}

impl Show for Changed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { from, to } = self;
        if from == to {
            writeln!(out, "the timing profile is already {to}")?;
        } else {
            writeln!(out, "the timing profile is now {to}, changed from {from}")?;
            writeln!(out, "restart the nodes one at a time, including the witness")?;
        }
        writeln!(out, "`twinkeep doctor` lists the nodes that still need a restart")
    }
}
