//! Resolves nodes' host names with the system resolver. Only addresses in the node's vSwitch are
//! used.

use std::net::{SocketAddr, ToSocketAddrs as _};

use anyhow::{Context as _, ensure};
use ipnet::IpNet;
use twinkeep_core::address::HostName;
use twinkeep_core::record::NodeRecord;

/// Maximum number of addresses that are considered for one name.
const ADDRESSES_MAX: usize = 8;

/// Returns at least one address of a name. Blocks.
pub(crate) fn in_range(host: &HostName, port: u16, cidr: IpNet) -> anyhow::Result<Vec<SocketAddr>> {
    let found = (host.as_str(), port).to_socket_addrs();
    let found =
        found.with_context(|| format!("{host} does not resolve; add it to DNS or /etc/hosts"))?;
    let (mut inside, outside): (Vec<_>, Vec<_>) =
        found.partition(|address| cidr.contains(&address.ip()));
    ensure!(
        !inside.is_empty(),
        "{host} resolves to {outside:?}, outside node.cidr {cidr}; correct the name in DNS or \
         /etc/hosts"
    );
    inside.sort_unstable();
    inside.dedup();
    inside.truncate(ADDRESSES_MAX);
    Ok(inside)
}

/// Returns the peer addresses that a node's host name resolves to, if it has one. Blocks.
pub(crate) fn peer_blocking(node: &NodeRecord) -> Vec<SocketAddr> {
    let Some(host) = &node.peer_host else { return Vec::new() };
    in_range(host, node.placement.peer_address.port(), node.placement.cidr)
        .inspect_err(
            |error| tracing::debug!(node = %node.id, %error, "a peer was not found by name"),
        )
        .unwrap_or_default()
}

/// Runs [`peer_blocking`] on a thread that may block.
pub(crate) async fn peer(node: &NodeRecord) -> Vec<SocketAddr> {
    if node.peer_host.is_none() {
        return Vec::new();
    }
    let node = node.clone();
    tokio::task::spawn_blocking(move || peer_blocking(&node)).await.unwrap_or_default()
}
