//! Fetches the cluster's status from the leader, the only node that is in contact with all others.

use std::time::Duration;

use futures::future::join_all;
use twinkeep_client::{Client, v1};

/// How long each node has for saying how it is.
pub const NODE_LIMIT: Duration = Duration::from_secs(1);

/// Returns the leader's view of the status, or else that of the responding node.
pub async fn from_leader(
    client: &Client,
    pinned: bool,
) -> Result<v1::GetStatusResponse, twinkeep_client::Error> {
    let mut seen = client.get_status(v1::GetStatusRequest::default()).await?;
    // A node that is cut off, or whose disk hangs, may be the only one without a leader.
    if !pinned && (responder_is_removed(&seen) || seen.leader_node_id == 0) {
        seen = from_data_member(client, &seen).await.unwrap_or(seen);
    }
    if pinned || seen.leader_node_id == seen.node_id || seen.leader_address.is_empty() {
        return Ok(seen);
    }
    let Some(leader) = client.at(&seen.leader_address) else { return Ok(seen) };
    let response =
        leader.with_deadline(NODE_LIMIT).get_status(v1::GetStatusRequest::default()).await;
    // A leader that has just failed or lost leadership has no better view.
    Ok(response.ok().filter(|response| response.leader_node_id == response.node_id).unwrap_or(seen))
}

/// Whether the responding node was removed. Such a node runs for a few more seconds without contact
/// to any peer.
fn responder_is_removed(seen: &v1::GetStatusResponse) -> bool {
    seen.members.iter().any(|member| member.node_id == seen.node_id && removed(member))
}

/// Returns the status as another data node sees it that is still a member, preferably one that
/// knows a leader. Returns `None` if no view is better than `seen`.
async fn from_data_member(
    client: &Client,
    seen: &v1::GetStatusResponse,
) -> Option<v1::GetStatusResponse> {
    let data = i32::from(v1::NodeRole::Data);
    let others = seen.members.iter().filter(|member| member.node_id != seen.node_id);
    let others = others.filter(|member| member.role == data && !removed(member));
    let nodes = others.filter_map(|member| client.at(&member.placement.as_ref()?.client_address));
    let ask = |node: Client| async move {
        node.with_deadline(NODE_LIMIT).get_status(v1::GetStatusRequest::default()).await.ok()
    };
    let views = join_all(nodes.map(ask)).await.into_iter().flatten();
    let best = views.max_by_key(|view| (view.leader_node_id != 0, view.term))?;
    (best.leader_node_id != 0 || responder_is_removed(seen)).then_some(best)
}

/// Returns a member's host name with its client port. A node that moved while sealed is reachable
/// only by name, because its certificate lacks the new IP address.
pub fn named_address(place: &v1::Placement) -> Option<String> {
    let (_, port) = place.client_address.rsplit_once(':')?;
    (!place.peer_host.is_empty()).then(|| format!("{}:{port}", place.peer_host))
}

/// Whether a member was removed from the cluster.
pub fn removed(member: &v1::Member) -> bool {
    member.standing == i32::from(v1::Standing::Removed)
}
