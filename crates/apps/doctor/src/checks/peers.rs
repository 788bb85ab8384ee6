//! Reads what the nodes have measured of each other.

use super::{Facts, Machine, Node, NodeReport};
use crate::facts::Peer;

/// Older measurements of a peer are ignored as stale.
pub(super) const PEER_SAMPLE_AGE_MAX_MS: u64 = 5_000;

/// Returns a node's machine status and the report that it comes from: the node's own, or for a
/// witness that of the peer with the most recent contact.
pub(super) fn machine_of<'a>(
    facts: &'a Facts,
    node: &'a Node,
) -> Option<(&'a Machine, &'a NodeReport)> {
    if let Some(own) = &node.own {
        return Some((&own.machine, own));
    }
    let tellers = facts.nodes.iter().filter_map(|other| other.own.as_ref());
    let readings = tellers.flat_map(|teller| teller.peers.iter().map(move |peer| (peer, teller)));
    let node_findings = readings
        .filter(|(peer, _)| peer.node == node.id && peer.read_ago_ms <= PEER_SAMPLE_AGE_MAX_MS);
    let (peer, teller) = node_findings.min_by_key(|(peer, _)| peer.read_ago_ms)?;
    Some((peer.machine.as_ref()?, teller))
}

/// Returns for each pair of nodes the smallest of what either read of the other: one reading may
/// have met a pause.
pub(super) fn pairs(facts: &Facts, read: impl Fn(&Peer) -> u64) -> Vec<(u64, u64, u64)> {
    let mut pairs = std::collections::BTreeMap::new();
    for node in &facts.nodes {
        let peers = node.own.iter().flat_map(|own| &own.peers);
        for peer in peers.filter(|peer| peer.read_ago_ms <= PEER_SAMPLE_AGE_MAX_MS) {
            let pair = (node.id.min(peer.node), node.id.max(peer.node));
            let least = pairs.entry(pair).or_insert(u64::MAX);
            *least = read(peer).min(*least);
        }
    }
    pairs.into_iter().map(|((one, other), least)| (one, other, least)).collect()
}
