//! How callers find a cluster, and who they are.

use std::path::{Path, PathBuf};

use anyhow::Context;
use twinkeep_client::{Builder, Client};

use crate::plan::{Node, Plan};

/// The caller `app`, who may do everything with keys.
pub(crate) struct App {
    pub(super) plan: Plan,
    callers: PathBuf,
}

impl App {
    pub(crate) fn new(plan: Plan, callers: &Path) -> Self {
        Self { plan, callers: callers.to_owned() }
    }

    /// Begins a client that knows all data nodes.
    pub(crate) fn everywhere(&self) -> Builder {
        with_all_nodes(caller_in(&self.callers, "app"), self.plan)
    }

    /// Returns a client of one node; see [`pinned`].
    pub(crate) fn at(&self, node: Node) -> anyhow::Result<Client> {
        pinned(caller_in(&self.callers, "app"), self.plan, node)
    }
}

/// Begins a client of a caller whose files are in a folder, without endpoints.
pub(crate) fn caller_in(callers: &Path, name: &str) -> Builder {
    let file = |ending| callers.join(format!("{name}.{ending}"));
    Client::builder()
        .root_file(callers.join("endpoint-root.pem"))
        .identity_files(file("pem"), file("key"))
}

/// Gives a client all data nodes.
pub(crate) fn with_all_nodes(builder: Builder, plan: Plan) -> Builder {
    Node::DATA.into_iter().fold(builder, |builder, node| {
        builder.endpoint_in(node.zone().to_string(), plan.client_address(node).to_string())
    })
}

/// Finishes a client that asks one node, once, and takes whatever state that has.
pub(crate) fn pinned(builder: Builder, plan: Plan, node: Node) -> anyhow::Result<Client> {
    let address = plan.client_address(node).to_string();
    let client = builder.endpoint(&address).follow_topology(false).health_probes(false).build()?;
    Ok(client.at(&address).context("an address is one")?.any_state())
}
