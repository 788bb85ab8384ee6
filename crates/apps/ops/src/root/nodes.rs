//! Finds out which data nodes hold the staged root key, and which have applied the switch.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use twinkeep_client::{Client, v1};
use twinkeep_core::root::RootOrder;
use twinkeep_core::topology::NodeRole;
use twinkeep_orders::root_order;

/// How long each node has to respond.
const NODE_LIMIT: Duration = Duration::from_secs(3);

/// The result of asking every data node once.
#[derive(Default)]
pub(super) struct Survey {
    /// A client of a node that holds the key, and the handout that it returned.
    pub(super) holder: Option<(Client, String)>,
    /// The other nodes by id, each with the reason.
    pub(super) lacking: BTreeMap<u64, String>,
    /// Whether one of those did not respond, and so may hold the key.
    pub(super) is_incomplete: bool,
}

impl Survey {
    pub(super) async fn of(client: &Client, members: &[v1::Member], key: &v1::RootKeyId) -> Self {
        let data = members.iter().filter(|member| member.role() == v1::NodeRole::Data);
        let asked = data.map(|member| async move { (member.node_id, ask(client, member).await) });
        let is_held = |staged: &v1::StagedRoot| {
            staged.root_key.as_ref() == Some(key) && !staged.handout.is_empty()
        };
        let mut survey = Self::default();
        for (node, result) in join_all(asked.collect::<Vec<_>>()).await {
            match result.map(|(client, root)| (client, root.staged.filter(is_held))) {
                Ok((client, Some(staged))) => {
                    survey.holder = survey.holder.take().or(Some((client, staged.handout)));
                }
                Ok((_, None)) => {
                    let why = "it is sealed, or has not received the key";
                    survey.lacking.insert(node, why.to_owned());
                }
                Err(why) => {
                    survey.is_incomplete = true;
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

/// Returns the data nodes that keep a ceremony from being complete, because they do not show its
/// switch. After a compromise, each of them may accept the stolen credentials. Otherwise only a
/// whole zone counts, which would need the old shares if the other zone were lost.
pub(super) async fn not_switched(
    client: &Client,
    members: &[v1::Member],
    order: &RootOrder,
) -> Vec<u64> {
    let digest = root_order::digest(order);
    let is_switch = |rotation: &v1::RootRotation| rotation.order_sha256[..] == digest[..];
    let data = members.iter().filter(|member| member.role() == v1::NodeRole::Data);
    let ordered =
        data.clone().filter(|now| order.members.iter().any(|one| one.node.get() == now.node_id));
    let asked = ordered.map(|member| async move { (member.node_id, ask(client, member).await) });
    let mut nodes = Vec::new();
    for (node, result) in join_all(asked.collect::<Vec<_>>()).await {
        if !result.is_ok_and(|(_, root)| root.rotations.iter().any(is_switch)) {
            nodes.push(node);
        }
    }
    if order.compromised.is_some() {
        return nodes;
    }
    let zone = |member: &v1::Member| member.placement.as_ref().map(|place| place.zone.clone());
    let (behind, others): (Vec<_>, Vec<_>) = data.partition(|one| nodes.contains(&one.node_id));
    let is_alone = |one: &&v1::Member| others.iter().all(|other| zone(other) != zone(one));
    behind.into_iter().filter(is_alone).map(|one| one.node_id).collect()
}

/// Returns a client of one node, and that node's description of the root key.
async fn ask(
    client: &Client,
    member: &v1::Member,
) -> Result<(Client, v1::DescribeRootResponse), String> {
    let node = member.placement.as_ref().and_then(|place| client.at(&place.client_address));
    let node = node.ok_or("it has no valid address")?;
    let request = v1::DescribeRootRequest::default();
    let described = node.with_deadline(NODE_LIMIT).describe_root(request).await;
    Ok((node, described.map_err(|error| error.to_string())?))
}
