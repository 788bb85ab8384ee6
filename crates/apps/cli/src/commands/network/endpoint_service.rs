//! `twinkeep network endpoint-service …`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::{Changed, describe};
use crate::ui::names::Named as _;
use crate::ui::output::{Format, Show, columns, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Record an endpoint service. Its endpoints cannot be changed later.
    Create {
        /// Its name.
        name: String,
        /// Its endpoint in a zone, once for each of two zones, such as `a=10.1.0.7:443`.
        #[arg(long, value_name = "ZONE=HOST:PORT", value_parser = zone, required = true)]
        via: Vec<v1::ZoneEndpoint>,
        /// An instance that may connect, by id or name. Can be repeated.
        #[arg(long, value_name = "INSTANCE")]
        allow: Vec<String>,
        /// Whether it accepts new connections. An instance can connect only if it does.
        #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
        auto_accept: bool,
    },
    /// Change which instances may connect.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        /// Its name.
        name: String,
        /// An instance to allow. Can be repeated.
        #[arg(long, value_name = "INSTANCE", group = "change")]
        allow: Vec<String>,
        /// An instance to remove, which must not be connected. Can be repeated.
        #[arg(long, value_name = "INSTANCE", group = "change")]
        disallow: Vec<String>,
        /// Whether it accepts new connections.
        #[arg(long, value_name = "BOOL", group = "change")]
        auto_accept: Option<bool>,
    },
    /// List the endpoint services.
    List,
    /// Delete an endpoint service that no instance is connected to.
    Delete {
        /// Its name.
        name: String,
    },
}

fn zone(text: &str) -> Result<v1::ZoneEndpoint, &'static str> {
    let (zone, endpoint) =
        text.split_once('=').ok_or("expected ZONE=HOST:PORT, for example a=10.1.0.7:443")?;
    Ok(v1::ZoneEndpoint { zone: zone.to_owned(), endpoint: endpoint.to_owned() })
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let (verb, name, durability) = match self {
            Self::List => {
                return show(
                    format,
                    &Services {
                        endpoint_services: describe(client)
                            .await?
                            .endpoint_services
                            .into_iter()
                            .map(View::of)
                            .collect(),
                    },
                );
            }
            Self::Create { name, via, allow, auto_accept } => {
                let request = v1::CreateEndpointServiceRequest {
                    name: name.clone(),
                    endpoints: via,
                    allowed_instances: allow,
                    auto_accept,
                    ..Default::default()
                };
                ("created", name, client.create_endpoint_service(request).await?.durability)
            }
            Self::Update { name, allow, disallow, auto_accept } => {
                let request = v1::UpdateEndpointServiceRequest {
                    name: name.clone(),
                    allow_instances: allow,
                    disallow_instances: disallow,
                    auto_accept,
                    ..Default::default()
                };
                ("updated", name, client.update_endpoint_service(request).await?.durability)
            }
            Self::Delete { name } => {
                let request =
                    v1::DeleteEndpointServiceRequest { name: name.clone(), ..Default::default() };
                ("deleted", name, client.delete_endpoint_service(request).await?.durability)
            }
        };
        show(
            format,
            &Changed {
                message: format!("{verb} endpoint service {name}"),
                effect: None,
                durability: v1::Durability::name(durability),
            },
        )
    }
}

#[derive(Debug, Serialize)]
struct Services {
    endpoint_services: Vec<View>,
}

#[derive(Debug, Serialize)]
struct View {
    name: String,
    endpoints: BTreeMap<String, String>,
    auto_accept: bool,
    allowed_instances: Vec<String>,
    connected_instances: Vec<String>,
}

impl View {
    fn of(service: v1::EndpointService) -> Self {
        let v1::EndpointService {
            name,
            endpoints,
            allowed_instances,
            auto_accept,
            connected_instances,
        } = service;
        Self {
            name,
            endpoints: endpoints.into_iter().map(|one| (one.zone, one.endpoint)).collect(),
            auto_accept,
            allowed_instances,
            connected_instances,
        }
    }
}

impl Show for Services {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |view: &View| {
            let endpoints: Vec<_> = view
                .endpoints
                .iter()
                .map(|(zone, endpoint)| format!("{zone}={endpoint}"))
                .collect();
            [
                view.name.clone(),
                endpoints.join(","),
                view.auto_accept.to_string(),
                view.connected_instances.len().to_string(),
                view.allowed_instances.join(","),
            ]
        };
        columns(
            out,
            ["SERVICE", "ENDPOINTS", "AUTO-ACCEPT", "CONNECTED", "ALLOWED"],
            &self.endpoint_services.iter().map(row).collect::<Vec<_>>(),
        )
    }
}
