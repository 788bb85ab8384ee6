//! The commands for network rules.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::outcome::{Deleted, outcome};
use super::{cell, updated};
use crate::ui::output::{Format, Show, columns, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a list of source addresses that policies can require.
    #[command(mut_arg("sources", |arg| arg.required(true)))]
    #[command(name = "create-network-rule")]
    Create {
        #[command(flatten)]
        fields: Fields,
    },
    /// Change a network rule. Each option that is given replaces the current value.
    #[command(name = "update-network-rule")]
    Update {
        #[command(flatten)]
        fields: Fields,
    },
    /// Delete a network rule that no policy has.
    #[command(name = "delete-network-rule")]
    Delete {
        /// Its name.
        name: String,
    },
    /// List network rules.
    #[command(name = "list-network-rules")]
    List {
        /// Only this one.
        name: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Fields {
    /// Its name.
    name: String,
    /// An IP address or CIDR. Repeat for up to 64.
    #[arg(long = "source", value_name = "CIDR", value_delimiter = ',')]
    sources: Vec<String>,
    /// What it is for.
    #[arg(long)]
    description: Option<String>,
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let (update_fields, fields) = match self {
            Self::Create { fields } => (Vec::new(), fields),
            Self::Update { fields } => {
                let given = [
                    ("description", fields.description.is_some()),
                    ("source_cidrs", !fields.sources.is_empty()),
                ];
                (updated(given)?, fields)
            }
            Self::Delete { name } => {
                let request =
                    v1::DeleteNetworkRuleRequest { name: name.clone(), ..Default::default() };
                let response = client.delete_network_rule(request).await?;
                return show(format, outcome!(response, Deleted { deleted: name }));
            }
            Self::List { name } => {
                let request = v1::ListNetworkRulesRequest {
                    name: name.unwrap_or_default(),
                    ..Default::default()
                };
                return show(format, &Listed::of(client.all_network_rules(request).await?));
            }
        };
        let request = v1::PutNetworkRuleRequest {
            network_rule: Some(v1::NetworkRule {
                name: fields.name,
                description: fields.description.unwrap_or_default(),
                source_cidrs: fields.sources,
            }),
            create_only: update_fields.is_empty(),
            update_fields,
            ..Default::default()
        };
        let response = client.put_network_rule(request).await?;
        show(format, outcome!(response, Listed::of(response.network_rule)))
    }
}

#[derive(Serialize)]
struct View {
    name: String,
    source_cidrs: Vec<String>,
    description: String,
}

#[derive(Serialize)]
struct Listed {
    network_rules: Vec<View>,
}

impl Listed {
    fn of(items: impl IntoIterator<Item = v1::NetworkRule>) -> Self {
        let view = |item: v1::NetworkRule| View {
            name: item.name,
            source_cidrs: item.source_cidrs,
            description: item.description,
        };
        Self { network_rules: items.into_iter().map(view).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row =
            |view: &View| [view.name.clone(), cell(&view.source_cidrs), view.description.clone()];
        let rows: Vec<_> = self.network_rules.iter().map(row).collect();
        columns(out, ["NETWORK RULE", "SOURCES", "DESCRIPTION"], &rows)
    }
}
