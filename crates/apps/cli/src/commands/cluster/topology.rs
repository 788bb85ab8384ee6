//! `twinkeep cluster topology`: the endpoints that the cluster advertises to clients.

use std::io::{self, Write};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::names::label;
use crate::context::Context;
use crate::ui::output::{Show, columns, show, show_next};

/// Shows the topology.
#[derive(Debug, clap::Args)]
pub(crate) struct Topology {
    /// Keep printing topology changes.
    #[arg(long, short)]
    follow: bool,
}

impl Topology {
    /// Shows it once, or each time that it changes.
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let request = v1::WatchTopologyRequest::default();
        let mut responses = client.any_state().watch_topology(request).await?;
        let first = responses.next().await?.context("the node sent no response")?;
        if !self.follow {
            return show(context.format(), &View::of(&first));
        }
        let mut next = Some(first);
        while let Some(response) = next {
            show_next(context.format(), &View::of(&response))?;
            next = responses.next().await?;
        }
        Ok(())
    }
}

#[derive(Debug, Serialize)]
struct View {
    leader_node_id: u64,
    endpoints: Vec<Endpoint>,
}

#[derive(Debug, Serialize)]
struct Endpoint {
    node_id: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    zone: String,
    address: String,
    reachable: bool,
    draining: bool,
}

impl View {
    fn of(response: &v1::WatchTopologyResponse) -> Self {
        let endpoint = |endpoint: &v1::Endpoint| Endpoint {
            node_id: endpoint.node_id,
            name: endpoint.name.clone(),
            zone: endpoint.zone.clone(),
            address: endpoint.address.clone(),
            reachable: endpoint.reachable,
            draining: endpoint.draining,
        };
        Self {
            leader_node_id: response.leader_node_id,
            endpoints: response.endpoints.iter().map(endpoint).collect(),
        }
    }
}

impl Show for View {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |endpoint: &Endpoint| {
            let leads = endpoint.node_id == self.leader_node_id;
            let state = match (endpoint.reachable, leads, endpoint.draining) {
                (false, ..) => "silent",
                (true, true, _) => "leads",
                (true, false, true) => "draining",
                (true, false, false) => "",
            };
            let Endpoint { node_id, name, zone, address, .. } = endpoint;
            [label(*node_id, name), zone.clone(), address.clone(), state.to_owned()]
        };
        let rows: Vec<_> = self.endpoints.iter().map(row).collect();
        columns(out, ["NODE", "ZONE", "ADDRESS", "STATE"], &rows)
    }
}
