//! The nodes that a restore replaces. One that still runs may acknowledge writes that the restored
//! cluster never gets.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::ensure;

use super::super::point::Point;
use super::former_nodes;

const CONNECT_MAX: Duration = Duration::from_secs(3);

/// Returns the addresses of the members of every incarnation that was read, except those at a
/// `reused` IP. Fails if one of them accepts a connection.
pub(super) fn check_stopped(point: &Point<'_>, reused: &[IpAddr]) -> anyhow::Result<Vec<String>> {
    let mut addresses = BTreeSet::new();
    for state in point.others.iter().map(|other| &other.state).chain([&point.state]) {
        for node in former_nodes(state)? {
            addresses.extend([node.placement.client_address, node.placement.peer_address]);
        }
    }
    addresses.retain(|address| !reused.contains(&address.ip()));
    let probe = |address: SocketAddr| {
        thread::spawn(move || TcpStream::connect_timeout(&address, CONNECT_MAX).map(|_| address))
    };
    let probes: Vec<_> = addresses.iter().copied().map(probe).collect();
    let open = probes.into_iter().filter_map(|probe| Some(probe.join().ok()?.ok()?.to_string()));
    let open: Vec<_> = open.collect();
    ensure!(
        open.is_empty(),
        "nothing was restored: an old node still responds at {}. Stop it permanently. If another \
         service now has that address, pass --reused-address IP",
        open.join(", ")
    );
    Ok(addresses.iter().map(ToString::to_string).collect())
}
