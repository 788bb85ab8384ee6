//! Keeps a command that writes what it has read from reading at a node that is behind.

use std::time::Duration;

use twinkeep_client::Client;

/// How long each node has to show its state.
const NODE_LIMIT: Duration = Duration::from_secs(2);

/// Makes later calls wait for the newest state that any node shows.
pub(crate) async fn require(client: &Client) {
    let ask = |node: Client| async move {
        node.with_deadline(NODE_LIMIT).get_caller_identity(Default::default()).await
    };
    // Behind a load balancer, no node may be reachable at its own address.
    let responses = client.at_every_node(ask).await.unwrap_or_default();
    for response in responses.into_iter().filter_map(|(_, response)| response.ok()) {
        client.require_state_index(response.state_index);
    }
}
