//! Finds out which data nodes hold the staged root key.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use twinkeep_client::{Client, v1};
use twinkeep_core::root::RootOrder;
use twinkeep_core::topology::NodeRole;

/// How long each node has to respond.
const NODE_LIMIT: Duration = Duration::from_secs(3);

/// The result of asking every data node once.
#[derive(Default)]
pub(super) struct Survey {
    /// A client of a node that holds the key, and the handout that it returned.
    pub(super) holder: Option<(Client, String)>,
    /// The other nodes by id, each with the reason.
    pub(super) lacking: BTreeMap<u64, String>,
}

impl Survey {
    pub(super) async fn of(client: &Client, members: &[v1::Member], key: &v1::RootKeyId) -> Self {
        let data = members.iter().filter(|member| member.role() == v1::NodeRole::Data);
        let asked =
            data.map(|member| async move { (member.node_id, ask(client, member, key).await) });
        let mut survey = Self::default();
        for (node, result) in join_all(asked.collect::<Vec<_>>()).await {
            match result {
                Ok(holder) => survey.holder = survey.holder.take().or(Some(holder)),
                Err(why) => {
                    survey.lacking.insert(node, why);
                }
            }
        }
        survey
    }

    /// Describes the nodes that lack the key, except those in `without`; `None` if there are none.
    pub(super) fn missing(&self, without: &[u64]) -> Option<String> {
        let missing = self.lacking.iter().filter(|(node, _)| !without.contains(node));
        let missing: Vec<_> = missing.map(|(node, why)| format!("node {node}: {why}")).collect();
        (!missing.is_empty()).then(|| missing.join("; "))
    }
}

/// Returns the keys of the only nodes that a ceremony calls.
pub(super) fn data_node_keys(order: &RootOrder) -> Vec<[u8; 32]> {
    let data = order.members.iter().filter(|member| member.role == NodeRole::Data);
    data.map(|member| member.spki_sha256).collect()
}

async fn ask(
    client: &Client,
    member: &v1::Member,
    key: &v1::RootKeyId,
) -> Result<(Client, String), String> {
    let node = member.placement.as_ref().and_then(|place| client.at(&place.client_address));
    let node = node.ok_or("it has no valid address")?;
    let request = v1::DescribeRootRequest::default();
    let described = node.with_deadline(NODE_LIMIT).describe_root(request).await;
    match described.map_err(|error| error.to_string())?.staged {
        Some(staged) if staged.root_key.as_ref() == Some(key) && !staged.handout.is_empty() => {
            Ok((node, staged.handout))
        }
        _ => Err("it is sealed, or has not received the key".to_owned()),
    }
}
