//! The commands for access points.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::outcome::{Deleted, outcome};
use super::{cell, updated};
use crate::ui::output::{Format, Show, columns, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create an access point. It is the caller of the same name.
    Create {
        #[command(flatten)]
        fields: Fields,
    },
    /// Change an access point. Each option that is given replaces the current value.
    Update {
        #[command(flatten)]
        fields: Fields,
        /// Detach all policies.
        #[arg(long, conflicts_with = "policies")]
        no_policies: bool,
    },
    /// Delete an access point and its client keys.
    Delete {
        /// Its name.
        name: String,
    },
    /// List access points.
    List {
        /// Only this one.
        name: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Fields {
    /// Its name.
    name: String,
    /// A policy from `create-policy`. Repeat for up to 3.
    #[arg(long = "policy", value_name = "NAME", value_delimiter = ',')]
    policies: Vec<String>,
    /// What it is for.
    #[arg(long)]
    description: Option<String>,
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let (update_fields, fields) = match self {
            Self::Create { fields } => (Vec::new(), fields),
            Self::Update { fields, no_policies } => {
                let given = [
                    ("description", fields.description.is_some()),
                    ("policies", no_policies || !fields.policies.is_empty()),
                ];
                (updated(given)?, fields)
            }
            Self::Delete { name } => {
                let request =
                    v1::DeleteAccessPointRequest { name: name.clone(), ..Default::default() };
                let response = client.delete_access_point(request).await?;
                return show(format, outcome!(response, Deleted { deleted: name }));
            }
            Self::List { name } => {
                let request = v1::ListAccessPointsRequest {
                    name: name.unwrap_or_default(),
                    ..Default::default()
                };
                return show(format, &Listed::of(client.all_access_points(request).await?));
            }
        };
        let request = v1::PutAccessPointRequest {
            access_point: Some(v1::AccessPoint {
                name: fields.name,
                description: fields.description.unwrap_or_default(),
                policies: fields.policies,
            }),
            create_only: update_fields.is_empty(),
            update_fields,
            ..Default::default()
        };
        let response = client.put_access_point(request).await?;
        show(format, outcome!(response, Listed::of(response.access_point)))
    }
}

#[derive(Serialize)]
struct View {
    name: String,
    policies: Vec<String>,
    description: String,
}

#[derive(Serialize)]
struct Listed {
    access_points: Vec<View>,
}

impl Listed {
    fn of(items: impl IntoIterator<Item = v1::AccessPoint>) -> Self {
        let view = |item: v1::AccessPoint| View {
            name: item.name,
            policies: item.policies,
            description: item.description,
        };
        Self { access_points: items.into_iter().map(view).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |view: &View| [view.name.clone(), cell(&view.policies), view.description.clone()];
        let rows: Vec<_> = self.access_points.iter().map(row).collect();
        columns(out, ["ACCESS POINT", "POLICIES", "DESCRIPTION"], &rows)
    }
}
