//! Chooses the node's address and the range of its zone.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, TcpListener, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use if_addrs::IfAddr;
use ipnet::IpNet;
use twinkeep_cli_base::ui::error::Usage;

use super::ask;

/// Prefixes of the interfaces that lead only to this host's containers and virtual machines.
const BRIDGES: [&str; 6] = ["docker", "br-", "virbr", "cni", "podman", "lx"];
/// gRPC, peers, metrics and HTTPS.
const PORTS: [u16; 4] = [7100, 7101, 7102, 7103];

pub(super) struct Address {
    /// An IP address or a host name.
    pub(super) host: String,
    pub(super) ip: IpAddr,
    pub(super) cidr: IpNet,
}

impl Address {
    pub(super) fn choose(given: Option<String>, cidr: Option<IpNet>) -> anyhow::Result<Self> {
        let interfaces = interfaces().context("cannot list this host's addresses")?;
        let own: Vec<_> = interfaces.iter().map(|(_, net)| net.addr().to_string()).collect();
        let usage = || {
            Usage(format!(
                "--address: give one of this host's addresses ({}), or a name that resolves to \
                 one other than loopback",
                own.join(", ")
            ))
        };
        let host = match given {
            Some(host) => host,
            None => {
                ask("Address that callers connect to", default(&interfaces))?.ok_or_else(usage)?
            }
        };
        let is_name = host.parse::<IpAddr>().is_err();
        let resolved = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
        // Debian resolves a host's own name to 127.0.1.1.
        let mut ips = resolved.map(|found| found.ip()).filter(|ip| !(is_name && ip.is_loopback()));
        let subnet = |ip: IpAddr| {
            let has_ip = |net: &IpNet| net.addr() == ip || (ip.is_loopback() && net.contains(&ip));
            Some((ip, interfaces.iter().map(|(_, net)| *net).find(has_ip)?))
        };
        let (ip, subnet) = ips.find_map(subnet).ok_or_else(usage)?;
        ensure!(
            cidr.is_some() || subnet.prefix_len() < subnet.max_prefix_len(),
            Usage(format!("--cidr: {subnet} has no room for more nodes; give the subnet's range"))
        );
        let cidr = cidr.unwrap_or(subnet).trunc();
        ensure!(cidr.contains(&ip), Usage(format!("--cidr: give a range that contains {ip}")));
        ensure!(
            cidr.prefix_len() > 0,
            Usage(format!(
                "--cidr: {cidr} leaves no addresses for another zone; give the subnet's range"
            ))
        );
        for port in PORTS {
            until_free(ip, port).with_context(|| format!("the node needs port {port} of {ip}"))?;
        }
        if ip.is_loopback() {
            say!("warning: no other host can reach {ip}, as a caller or as a node");
        }
        Ok(Self { host, ip, cidr })
    }

    pub(super) fn is_public(&self) -> bool {
        !self.ip.is_loopback() && !is_private(self.ip)
    }
}

fn interfaces() -> anyhow::Result<Vec<(String, IpNet)>> {
    let convert = |interface: if_addrs::Interface| {
        let length = match &interface.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        };
        Ok((interface.name, IpNet::new(interface.addr.ip(), length)?))
    };
    if_addrs::get_if_addrs()?.into_iter().map(convert).collect()
}

/// Returns the only private IPv4 address. A public address must be chosen explicitly.
fn default(interfaces: &[(String, IpNet)]) -> Option<String> {
    let mut candidates = interfaces
        .iter()
        .filter(|(name, _)| !BRIDGES.iter().any(|bridge| name.starts_with(bridge)))
        .map(|(_, net)| net.addr())
        .filter(|ip| ip.is_ipv4() && is_private(*ip));
    candidates.next().filter(|_| candidates.next().is_none()).map(|ip| ip.to_string())
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// A node that was just stopped unlocks its data directory before it closes its last port.
fn until_free(ip: IpAddr, port: u16) -> io::Result<()> {
    const EXIT_MAX: Duration = Duration::from_secs(5);
    let began = Instant::now();
    loop {
        match TcpListener::bind((ip, port)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && began.elapsed() < EXIT_MAX => {
                std::thread::sleep(Duration::from_millis(50));
            }
            bound => return bound.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_the_only_private_address_that_other_hosts_reach() {
        let interfaces = [
            ("lo", "127.0.0.1/8"),
            ("docker0", "172.17.0.1/16"),
            ("eth0", "203.0.113.7/24"),
            ("eth1", "10.0.1.5/24"),
            ("eth2", "10.0.2.5/24"),
        ]
        .map(|(name, net)| (name.to_owned(), net.parse().unwrap()));
        assert_eq!(default(&interfaces[..3]), None);
        assert_eq!(default(&interfaces[..4]).as_deref(), Some("10.0.1.5"));
        assert_eq!(default(&interfaces), None);
    }
}
