//! `twinkeep migrate …`.

use twinkeep_migrate::Options;

use crate::context::Context;
use crate::service::deadline::slow_client;
use crate::ui::outcome::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Migrate {
    Vault(Options),
}

impl Migrate {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let Self::Vault(options) = self;
        options.run(context.format(), || Ok(slow_client(context, &context.client()?))).await
    }
}
