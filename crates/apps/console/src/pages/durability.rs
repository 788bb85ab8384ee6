//! Warns in the notice of a change if only one zone stores that change.

use tokio::time::timeout;
use twinkeep_client::v1;

use super::{NODE_TIME_MAX, networks};
use crate::request::Request;
use crate::view::{Block, Tone};

/// Adds the warning. `is_single_zone` tells whether one of the request's writes was acknowledged
/// with the durability `SINGLE_ZONE`.
pub(crate) async fn with_warning(r: &Request<'_>, notice: Block, is_single_zone: bool) -> Block {
    let Block::Note(Tone::Good | Tone::Warn, heading, text) = &notice else { return notice };
    let nodes = match timeout(NODE_TIME_MAX, networks::data_nodes_of_leader(r)).await {
        Ok(Some(nodes)) => nodes,
        _ => Vec::new(),
    };
    match warning(&nodes, is_single_zone) {
        Some(warning) => Block::Note(Tone::Warn, heading.clone(), format!("{text} {warning}")),
        None => notice,
    }
}

/// `nodes` is empty if the leader did not respond.
fn warning(nodes: &[v1::Endpoint], is_single_zone: bool) -> Option<String> {
    let is_up = |zone: &str| nodes.iter().any(|node| node.zone == zone && node.reachable);
    if let Some(lost) = nodes.iter().find(|node| !is_up(&node.zone)) {
        return Some(t!("pending-one-zone", zone = lost.zone));
    }
    let has_one_zone =
        nodes.first().is_some_and(|first| nodes.iter().all(|node| node.zone == first.zone));
    (is_single_zone && !has_one_zone).then(|| t!("stored-in-one-zone").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(zone: &str, reachable: bool) -> v1::Endpoint {
        v1::Endpoint { zone: zone.to_owned(), reachable, ..Default::default() }
    }

    #[test]
    fn change_is_warned_of_while_a_reachable_zone_lacks_it() {
        let both = [node("a", true), node("b", true)];
        assert_eq!(warning(&both, false), None);
        for nodes in [&both[..], &[]] {
            assert!(warning(nodes, true).unwrap().contains("only one zone"));
        }
        assert_eq!(warning(&[node("a", true), node("a", false)], true), None, "one zone by design");
        let lost = warning(&[node("a", true), node("b", false)], true).unwrap();
        assert!(lost.contains("is unreachable"), "{lost}");
    }
}
