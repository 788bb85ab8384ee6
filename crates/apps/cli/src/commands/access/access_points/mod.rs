//! `twinkeep access-point …`: access for applications that use Alibaba Cloud's instance API.

mod client_keys;
mod network_rules;
mod points;
mod policies;

use super::outcome;
use crate::context::Context;
use crate::ui::exit::Usage;

/// Manages access points.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum AccessPoint {
    #[command(flatten)]
    Points(points::Command),
    #[command(flatten)]
    Policies(policies::Command),
    #[command(flatten)]
    NetworkRules(network_rules::Command),
    #[command(flatten)]
    ClientKeys(client_keys::Command),
}

impl AccessPoint {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        match self {
            Self::Points(command) => command.run(&client, format).await,
            Self::Policies(command) => command.run(&client, format).await,
            Self::NetworkRules(command) => command.run(&client, format).await,
            Self::ClientKeys(command) => command.run(&client, format).await,
        }
    }
}

/// Returns the names of the fields whose options were given.
fn updated<const N: usize>(fields: [(&str, bool); N]) -> Result<Vec<String>, Usage> {
    let given: Vec<_> = fields
        .iter()
        .filter(|(_, is_given)| *is_given)
        .map(|(name, _)| (*name).to_owned())
        .collect();
    if given.is_empty() {
        return Err(Usage(
            "nothing to update; give at least one option, such as --description".to_owned(),
        ));
    }
    Ok(given)
}

/// Formats a list as a table cell.
fn cell(items: &[String]) -> String {
    if items.is_empty() { "-".to_owned() } else { items.join(",") }
}
