//! `twinkeep drill …`: injects failures into a local development cluster and measures their impact.

mod chart;
mod check;
mod figures;
pub(crate) mod keys;
mod marks;
mod timeline;
mod watch;
mod zone_loss;

use std::path::Path;

use futures::future::BoxFuture;
use twinkeep_cli_base::ui::outcome::Outcome;
use twinkeep_cli_base::ui::output::Format;
use twinkeep_client::{Client, Error};

use crate::layout::Layout;
pub use zone_loss::ZoneLoss;

/// Returns why a cluster is unhealthy, or `None` if it is healthy.
pub type HealthCheck = fn(&Client) -> BoxFuture<'_, Result<Option<String>, Error>>;

/// Rehearses losses on a development cluster of this machine.
#[derive(Debug, clap::Subcommand)]
pub enum Drill {
    #[expect(missing_docs, reason = "clap takes the help text from `ZoneLoss`")]
    ZoneLoss(ZoneLoss),
}

impl Drill {
    /// Returns the directory that `--home` names.
    pub fn home(&self) -> Option<&Path> {
        let Self::ZoneLoss(drill) = self;
        drill.home.as_deref()
    }

    /// Runs the drill against the cluster in `layout`.
    pub async fn run(
        self,
        layout: Layout,
        problem: HealthCheck,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let Self::ZoneLoss(drill) = self;
        drill.run(layout, problem, format).await
    }
}
