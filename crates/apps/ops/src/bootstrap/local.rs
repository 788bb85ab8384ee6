//! Keeps a copy of a cluster file from treating this machine as its `local` node.

use std::net::{IpAddr, ToSocketAddrs as _};

use anyhow::{Context as _, ensure};

use super::cluster_file::Node;

/// Refuses a `local` node unless its address, or the IP that it listens on, is this machine's.
pub(super) fn check(node: &Node) -> anyhow::Result<()> {
    let listen = node.listen.filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
    ensure!(
        !node.local
            || is_own(&node.address)?
            || listen.map_or(Ok(false), |ip| is_own(&ip.to_string()))?,
        "nodes.{}: `local` is set, but {} is not an address of this machine. Remove `local` to \
         reach the node with hosts.shell, or correct the address. For this machine behind NAT, \
         also set `listen` to its own IP",
        node.name,
        node.address
    );
    Ok(())
}

/// Tells whether an IP address or host name leads to this machine.
pub(super) fn is_own(host: &str) -> anyhow::Result<bool> {
    let interfaces = if_addrs::get_if_addrs().context("cannot list this machine's addresses")?;
    let is_own = |ip: IpAddr| ip.is_loopback() || interfaces.iter().any(|one| one.ip() == ip);
    Ok((host, 0).to_socket_addrs().into_iter().flatten().any(|found| is_own(found.ip())))
}
