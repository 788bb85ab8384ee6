//! Endpoints and credentials for the workload's clients.

use std::path::{Path, PathBuf};

use anyhow::Context;
use twinkeep_client::{Builder, Client};

use crate::plan::{Node, Plan};

/// The caller `app`, which has every permission on keys.
pub(crate) struct App {
    pub(super) plan: Plan,
    callers: PathBuf,
}

impl App {
    pub(crate) fn new(plan: Plan, callers: &Path) -> Self {
        Self { plan, callers: callers.to_owned() }
    }

    /// Returns a builder for a client of all data nodes.
    pub(crate) fn everywhere(&self) -> Builder {
        with_all_nodes(caller_in(&self.callers, "app"), self.plan)
    }

    /// Returns a client of one node; see [`pinned`].
    pub(crate) fn at(&self, node: Node) -> anyhow::Result<Client> {
        pinned(caller_in(&self.callers, "app"), self.plan, node)
    }
}

/// Returns a builder with a caller's files from a directory, without endpoints.
pub(crate) fn caller_in(callers: &Path, name: &str) -> Builder {
    let file = |ending| callers.join(format!("{name}.{ending}"));
    Client::builder()
        .root_file(callers.join("endpoint-root.pem"))
        .identity_files(file("pem"), file("key"))
}

/// Adds all data nodes as endpoints.
pub(crate) fn with_all_nodes(builder: Builder, plan: Plan) -> Builder {
    Node::DATA.into_iter().fold(builder, |builder, node| {
        builder.endpoint_in(node.zone().to_string(), plan.client_address(node).to_string())
    })
}

/// Builds a client that makes one attempt at one node, and accepts any state.
pub(crate) fn pinned(builder: Builder, plan: Plan, node: Node) -> anyhow::Result<Client> {
    let address = plan.client_address(node).to_string();
    let client = builder.endpoint(&address).follow_topology(false).health_probes(false).build()?;
    Ok(client.at(&address).context("the address is valid")?.any_state())
}
