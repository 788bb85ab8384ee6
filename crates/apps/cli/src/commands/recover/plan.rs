//! `twinkeep recover plan`.

use std::io;

use twinkeep_core::recovery::RecoveryOrder;
use twinkeep_ops::recovery;

use crate::context::Context;
use crate::system::backup::keep_copy;
use crate::ui::duration;
use crate::ui::output::{Format, Show as _, Sink, show};

/// The surviving zones.
#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    /// The surviving zone or zones. Their reachable data nodes survive; all other nodes are treated
    /// as permanently lost.
    #[arg(long = "zone", value_name = "ZONE", required = true)]
    zones: Vec<String>,
    /// Time allowed for operator approval.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(
        default_value = "4h",
        value_parser = duration::seconds_with_unit(60..=RecoveryOrder::TTL_MAX_MS / 1000 - 60)
    )]
    lifetime: u64,
    #[command(flatten)]
    sink: Sink,
}

impl Plan {
    /// Surveys the nodes, checks that a recovery is needed, and writes the order.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (text, mut planned) =
            recovery::plan(&context.client()?, &self.zones, self.lifetime).await?;
        let format = context.format();
        // `recover undo` and `recover export` need an order that was already applied.
        self.sink.path().map(keep_copy).transpose()?;
        if self.sink.is_file() || !format.is_document() {
            self.sink.write(text.as_bytes(), false)?;
        }
        planned.order = (!self.sink.is_file() && format.is_document()).then_some(text);
        match format {
            // Standard output has the order itself.
            Format::Table => Ok(planned.table(&mut io::stderr())?),
            _ => show(format, &planned),
        }
    }
}
