//! The commands for access point policies.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::Client;
use twinkeep_client::v1::{self, AccessPointPermission as Permission};

use super::outcome::{Deleted, outcome};
use super::{cell, updated};
use crate::service::instance_names;
use crate::ui::names::Named as _;
use crate::ui::output::{Format, Show, columns, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a policy that access points can have.
    #[command(mut_arg("permissions", |arg| arg.required(true)))]
    #[command(mut_arg("resources", |arg| arg.required(true)))]
    #[command(name = "create-policy")]
    Create {
        #[command(flatten)]
        fields: Fields,
        /// The instance in which it applies, by id or name.
        #[arg(long)]
        instance: String,
    },
    /// Change a policy for all its access points. Each option that is given replaces the current
    /// value.
    #[command(name = "update-policy")]
    Update {
        #[command(flatten)]
        fields: Fields,
        /// Allow calls from any address.
        #[arg(long, conflicts_with = "network_rules")]
        no_network_rules: bool,
    },
    /// Delete a policy that no access point has.
    #[command(name = "delete-policy")]
    Delete {
        /// Its name.
        name: String,
    },
    /// List access point policies.
    #[command(name = "list-policies")]
    List {
        /// Only this one.
        name: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Fields {
    /// Its name.
    name: String,
    /// `key-user` or `secret-user`. Repeat for both.
    #[arg(
        long = "permission",
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = Permission::parse
    )]
    permissions: Vec<Permission>,
    /// `key/*`, `key/KEY_ID`, `alias/PATTERN` or `secret/PATTERN`. Repeat for up to 64.
    #[arg(long = "resource", value_name = "PATTERN", value_delimiter = ',')]
    resources: Vec<String>,
    /// Allow only calls that match one of these network rules. Repeat for up to 16.
    #[arg(long = "network-rule", value_name = "NAME", value_delimiter = ',')]
    network_rules: Vec<String>,
    /// What it is for.
    #[arg(long)]
    description: Option<String>,
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let (update_fields, fields, instance) = match self {
            Self::Create { fields, instance } => (Vec::new(), fields, instance),
            Self::Update { fields, no_network_rules } => {
                let given = [
                    ("description", fields.description.is_some()),
                    ("permissions", !fields.permissions.is_empty()),
                    ("resources", !fields.resources.is_empty()),
                    ("network_rules", no_network_rules || !fields.network_rules.is_empty()),
                ];
                (updated(given)?, fields, String::new())
            }
            Self::Delete { name } => {
                let request =
                    v1::DeleteAccessPointPolicyRequest { name: name.clone(), ..Default::default() };
                let response = client.delete_access_point_policy(request).await?;
                return show(format, outcome!(response, Deleted { deleted: name }));
            }
            Self::List { name } => {
                let request = v1::ListAccessPointPoliciesRequest {
                    name: name.unwrap_or_default(),
                    ..Default::default()
                };
                let policies = client.all_access_point_policies(request).await?;
                instance_names::load(client, format).await;
                return show(format, &Listed::of(policies));
            }
        };
        let request = v1::PutAccessPointPolicyRequest {
            policy: Some(v1::AccessPointPolicy {
                name: fields.name,
                description: fields.description.unwrap_or_default(),
                instance_id: instance,
                permissions: fields.permissions.into_iter().map(i32::from).collect(),
                resources: fields.resources,
                network_rules: fields.network_rules,
            }),
            create_only: update_fields.is_empty(),
            update_fields,
            ..Default::default()
        };
        let response = client.put_access_point_policy(request).await?;
        show(format, outcome!(response, Listed::of(response.policy)))
    }
}

#[derive(Serialize)]
struct View {
    name: String,
    instance_id: String,
    permissions: Vec<&'static str>,
    resources: Vec<String>,
    network_rules: Vec<String>,
    description: String,
}

#[derive(Serialize)]
struct Listed {
    policies: Vec<View>,
}

impl Listed {
    fn of(items: impl IntoIterator<Item = v1::AccessPointPolicy>) -> Self {
        let view = |item: v1::AccessPointPolicy| View {
            name: item.name,
            instance_id: item.instance_id,
            permissions: item.permissions.into_iter().map(Permission::name).collect(),
            resources: item.resources,
            network_rules: item.network_rules,
            description: item.description,
        };
        Self { policies: items.into_iter().map(view).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |view: &View| {
            [
                view.name.clone(),
                instance_names::label(&view.instance_id),
                view.permissions.join(","),
                cell(&view.resources),
                cell(&view.network_rules),
                view.description.clone(),
            ]
        };
        let rows: Vec<_> = self.policies.iter().map(row).collect();
        columns(
            out,
            ["POLICY", "INSTANCE", "PERMISSIONS", "RESOURCES", "NETWORK RULES", "DESCRIPTION"],
            &rows,
        )
    }
}
