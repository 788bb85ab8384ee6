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
use std::process::ExitCode;

use futures::future::BoxFuture;
use twinkeep_client::{Client, Error};

use crate::layout::Layout;
use crate::ui::output::Format;
use zone_loss::ZoneLoss;

/// Returns why a cluster is unhealthy, or `None` if it is healthy.
pub(crate) type HealthCheck = fn(&Client) -> BoxFuture<'_, Result<Option<String>, Error>>;

/// Rehearses losses on a development cluster of this machine.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Drill {
    ZoneLoss(ZoneLoss),
}

impl Drill {
    /// Returns the directory that `--home` names.
    pub(crate) fn home(&self) -> Option<&Path> {
        let Self::ZoneLoss(drill) = self;
        drill.home.as_deref()
    }

    /// Runs the drill against the cluster in `layout`.
    pub(crate) async fn run(
        self,
        layout: Layout,
        problem: HealthCheck,
        format: Format,
    ) -> anyhow::Result<ExitCode> {
        let Self::ZoneLoss(drill) = self;
        drill.run(layout, problem, format).await
    }
}
