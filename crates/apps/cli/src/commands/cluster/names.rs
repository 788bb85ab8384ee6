//! Nodes by id or by name.

use twinkeep_client::Client;
use twinkeep_core::name::NodeName;

use crate::service::status::from_leader;
use crate::ui::exit::Usage;

/// Reads a node's id or name.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let name = NodeName::parse(text.trim()).ok().filter(|name| name.as_str() != "0");
    name.map(|name| name.to_string())
        .ok_or("expected a node's id or name, as listed by `twinkeep cluster members`")
}

/// Returns the id of a node. An id need not be a member's, so that a removal can be repeated.
pub(super) async fn id(client: &Client, node: &str) -> anyhow::Result<u64> {
    if let Ok(id) = node.parse() {
        return Ok(id);
    }
    // A follower may not know yet that the name has moved to another node.
    let members = from_leader(client, false).await?.members;
    let found = members.iter().find(|member| member.name == node).map(|member| member.node_id);
    found.ok_or_else(|| {
        Usage(format!("no node is named `{node}`; see `twinkeep cluster members`")).into()
    })
}

/// As [`id`], for several nodes.
pub(super) async fn ids(client: &Client, nodes: &[String]) -> anyhow::Result<Vec<u64>> {
    futures::future::try_join_all(nodes.iter().map(|node| id(client, node))).await
}

/// Returns `4 (b2)`, or `4` for a node without a name.
pub(super) fn label(id: u64, name: &str) -> String {
    if name.is_empty() { id.to_string() } else { format!("{id} ({name})") }
}
