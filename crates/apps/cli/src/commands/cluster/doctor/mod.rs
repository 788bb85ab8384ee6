//! `twinkeep doctor`: reports which failures the cluster tolerates now, and which problems need
//! action.
//!
//! [`collect`] queries every node, and [`twinkeep_doctor`] evaluates the result.

mod collect;
mod overview;

use anyhow::bail;
use twinkeep_doctor::Report;

use super::status::Status;
use crate::context::Context;
use crate::ui::outcome::Outcome;
use crate::ui::output::show;
pub(crate) use overview::overview;

/// Check the cluster's health and print findings with remedies.
///
/// Queries every node. Exits with 0 if no action is needed and with 1 on any warning; notes
/// describe the configured setup. Warns about: dead voters, sealed nodes, zones that are out of
/// sync or drained, a preferred zone without the leader, clock skew, disks and links too slow for
/// the Raft timeouts, full disks, expiring certificates, mixed software versions, and unavailable
/// HSMs.
#[derive(Debug, clap::Args)]
pub(crate) struct Doctor {}

impl Doctor {
    /// Prints the report. The exit code is 1 if it has a warning.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        if context.pinned().is_some() {
            bail!("`doctor` queries every node; omit `--endpoint`, or pass several");
        }
        let (client, endpoints) = context.connect()?;
        let status = Status::with_endpoints(&client, false, &endpoints).await?;
        let (facts, _) =
            collect::facts(&client, &status, context.certificate_file()?.as_deref()).await?;
        let report = Report::of(&facts);
        show(context.format(), &report)?;
        Ok(Outcome::done_or_failed(report.healthy))
    }
}
