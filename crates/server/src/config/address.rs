//! The node's own addresses: what it advertises, what it listens on, and what its host names
//! resolve to.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twinkeep_core::address::{Addresses, HostName, HostPort, InvalidAddress};
use twinkeep_net::transport::{Listener, network};

use super::{Config, NodeConfig, Role};
use crate::identity::DataDir;
use crate::lookup;

/// The file in the data folder with what the node's names last resolved to: lines of `NAME IP`.
const RESOLVED_NAMES_FILE: &str = "resolved-names";

/// A configured `HOST:PORT`. Clones share what a name last resolved to.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Address {
    written: HostPort,
    resolved: Arc<Mutex<Option<SocketAddr>>>,
}

impl Address {
    /// Returns the host name, unless an IP address is configured.
    pub(crate) fn host(&self) -> Option<&HostName> {
        match &self.written {
            HostPort::Ip(_) => None,
            HostPort::Name(host, _) => Some(host),
        }
    }

    /// Returns the IP address and port.
    ///
    /// # Panics
    /// For a host name before [`Config::resolve`].
    pub(crate) fn socket(&self) -> SocketAddr {
        self.known().expect("host names are resolved before they are used")
    }

    /// Returns the IP address and port, unless a name is still to be resolved.
    pub(super) fn known(&self) -> Option<SocketAddr> {
        match self.written {
            HostPort::Ip(address) => Some(address),
            HostPort::Name(..) => *self.resolved.lock(),
        }
    }

    /// Resolves a name. If `is_bound`, only this machine's addresses are accepted, because DNS may
    /// still return the previous address. If the lookup fails, the name's line in `saved` is used.
    fn resolve(&self, cidr: IpNet, is_bound: bool, saved: &str) -> anyhow::Result<()> {
        let HostPort::Name(host, port) = &self.written else { return Ok(()) };
        let found = lookup::in_range(host, *port, cidr).or_else(|error| {
            let mut lines = saved.lines().filter_map(|line| line.split_once(' '));
            match lines.find(|(name, _)| *name == host.as_str()).map(|(_, ip)| ip.parse()) {
                Some(Ok(ip)) if error.is::<std::io::Error>() => {
                    Ok(vec![SocketAddr::new(ip, *port)])
                }
                _ => Err(error),
            }
        })?;
        let mut usable =
            found.iter().filter(|address| !is_bound || UdpSocket::bind((address.ip(), 0)).is_ok());
        match (usable.next(), usable.next()) {
            (Some(address), None) => *self.resolved.lock() = Some(*address),
            (Some(_), Some(_)) => bail!(
                "{host} resolves to {found:?}; give each node a name with one address in {cidr}"
            ),
            (None, _) => bail!(
                "{host} resolves to {found:?}, which this machine does not have; update DNS or, \
                 behind NAT, set node.client-listen-address and node.peer-listen-address"
            ),
        }
        Ok(())
    }
}

impl PartialEq for Address {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written || self.known().is_some_and(|own| other.known() == Some(own))
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self { written: HostPort::Ip(address), resolved: Arc::default() }
    }
}

impl TryFrom<String> for Address {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        Ok(Self { written: text.parse()?, resolved: Arc::default() })
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.written.fmt(f)
    }
}

/// The client port or the peer port.
pub(crate) struct Port<'a> {
    /// The prefix of its configuration keys.
    name: &'static str,
    advertised: &'a Address,
    listen: Option<SocketAddr>,
}

impl Port<'_> {
    fn bound(&self) -> Address {
        self.listen.map_or_else(|| self.advertised.clone(), Address::from)
    }

    /// Opens the port.
    pub(crate) async fn listen(&self) -> anyhow::Result<Box<dyn Listener>> {
        let (name, address) = (self.name, self.bound().socket());
        let error = match network().listen(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };
        match self.listen {
            Some(_) => Err(listen_error(&format!("node.{name}-listen-address"), address, &error)),
            None if error.kind() == std::io::ErrorKind::AddrNotAvailable => bail!(
                "cannot listen on node.{name}-address {address}: {error}; use this machine's \
                 address or, behind NAT, set node.{name}-listen-address"
            ),
            None => Err(listen_error(&format!("node.{name}-address"), address, &error)),
        }
    }
}

/// Explains why the node cannot listen on the address that a configuration key names.
pub(crate) fn listen_error(
    key: &str,
    address: SocketAddr,
    error: &std::io::Error,
) -> anyhow::Error {
    let hint = if error.kind() == std::io::ErrorKind::PermissionDenied && address.port() < 1024 {
        "; a port below 1024 needs CAP_NET_BIND_SERVICE. Under systemd, install the drop-in \
         privileged-ports.conf; see docs/reference/installation.md"
    } else {
        ""
    };
    anyhow::anyhow!("cannot listen on {key} {address}: {error}{hint}")
}

impl NodeConfig {
    pub(crate) fn client_port(&self) -> Port<'_> {
        Port {
            name: "client",
            advertised: &self.client_address,
            listen: self.client_listen_address,
        }
    }

    pub(crate) fn peer_port(&self) -> Port<'_> {
        Port { name: "peer", advertised: &self.peer_address, listen: self.peer_listen_address }
    }

    fn ports(&self) -> [Port<'_>; 2] {
        [self.client_port(), self.peer_port()]
    }

    /// Tells whether the node listens on a port's advertised address. A witness does not open its
    /// client port.
    fn binds(&self, port: &Port<'_>) -> bool {
        port.listen.is_none() && (self.role == Role::Data || self.peer_listen_address.is_none())
    }

    /// Returns what the node advertises.
    pub(crate) fn addresses(&self) -> Addresses {
        Addresses {
            client: self.client_address.socket(),
            peer: self.peer_address.socket(),
            peer_host: self.peer_address.host().cloned(),
        }
    }

    /// Tells whether the client or the peer port listens on an address.
    pub(super) fn listens_on(&self, address: &Address) -> bool {
        self.ports().iter().any(|port| port.bound() == *address)
    }

    /// Tells whether [`Self::resolve_unbound`] has names to resolve.
    pub(crate) fn can_move_while_running(&self) -> bool {
        self.ports().iter().any(|port| port.advertised.host().is_some() && !self.binds(port))
    }

    /// Resolves again the advertised names whose addresses the node does not listen on. Blocks.
    pub(crate) fn resolve_unbound(&self) -> anyhow::Result<()> {
        self.ports()
            .iter()
            .filter(|port| !self.binds(port))
            .try_for_each(|port| port.advertised.resolve(self.cidr, false, ""))
    }

    fn saved(&self) -> String {
        twinkeep_files::input::text(self.data_dir.join(RESOLVED_NAMES_FILE)).unwrap_or_default()
    }

    /// Saves what the advertised names resolve to, so that the node can restart while DNS is down.
    pub(crate) fn save_resolved(&self, data: &DataDir) {
        let line = |port: &Port<'_>| {
            Some(format!("{} {}\n", port.advertised.host()?, port.advertised.socket().ip()))
        };
        let lines: String = self.ports().iter().filter_map(line).collect();
        if lines != self.saved()
            && let Err(error) = data.write(RESOLVED_NAMES_FILE, lines.as_bytes())
        {
            tracing::warn!(%error, "this node will need DNS to restart");
        }
    }

    pub(super) fn address_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for Port { name, advertised, listen } in self.ports() {
            if advertised.known().is_some_and(|address| address.ip().is_unspecified()) {
                problems.push(format!(
                    "node.{name}-address is the address that others connect to; put {advertised} \
                     in node.{name}-listen-address"
                ));
            }
            if listen.is_some_and(|address| address.port() == 0) {
                problems.push(format!("node.{name}-listen-address needs a port from 1 to 65535"));
            }
        }
        if self.client_address == self.peer_address {
            problems.push("node.client-address and node.peer-address must differ".to_owned());
        } else if self.client_port().bound() == self.peer_port().bound() {
            problems.push(
                "node.client-listen-address and node.peer-listen-address must differ".to_owned(),
            );
        }
        problems
    }
}

impl Config {
    /// Checks that this machine has the IP addresses that the node listens on. Other reasons why a
    /// port cannot be opened need an operator, and are reported when the node opens it.
    pub(crate) fn check_assigned(&self) -> anyhow::Result<()> {
        let is_data = self.node.role == Role::Data;
        let ports = self.node.ports().into_iter().filter(|port| is_data || port.name == "peer");
        let ports = ports.map(|port| match port.listen {
            Some(_) => (format!("node.{}-listen-address", port.name), Some(port.bound())),
            None => (format!("node.{}-address", port.name), Some(port.bound())),
        });
        let others = [
            ("https", self.https.address.clone().filter(|_| is_data)),
            ("dns", self.dns.address.clone().filter(|_| is_data)),
            ("metrics", self.metrics.address.clone()),
        ];
        let others = others.map(|(section, address)| (format!("{section}.address"), address));
        for (key, address) in ports.chain(others) {
            let Some(mut address) = address.map(|address| address.socket()) else { continue };
            address.set_port(0);
            if UdpSocket::bind(address)
                .is_err_and(|e| e.kind() == std::io::ErrorKind::AddrNotAvailable)
            {
                bail!(
                    "{key}: this machine does not have {}; if that is permanent, use this \
                     machine's address or, behind NAT, set node.client-listen-address and \
                     node.peer-listen-address",
                    address.ip()
                );
            }
        }
        Ok(())
    }

    /// Resolves the node's host names, and checks the configuration again with their addresses.
    /// Blocks.
    pub(crate) fn resolve(&self) -> anyhow::Result<()> {
        let node = &self.node;
        let saved = node.saved();
        for port in node.ports() {
            port.advertised
                .resolve(node.cidr, node.binds(&port), &saved)
                .with_context(|| format!("node.{}-address", port.name))?;
        }
        for (section, address) in [
            ("https", &self.https.address),
            ("dns", &self.dns.address),
            ("metrics", &self.metrics.address),
        ] {
            let Some(address) = address else { continue };
            let is_loopback = address.host().is_some_and(|host| host.as_str() == "localhost");
            let range = if is_loopback { IpNet::V4(Ipv4Addr::LOCALHOST.into()) } else { node.cidr };
            address.resolve(range, true, &saved).with_context(|| format!("{section}.address"))?;
        }
        self.check()
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_files::text::from_toml;

    use super::*;

    fn config(cidr: &str, host: &str, more: &str) -> anyhow::Result<Config> {
        let config: Config = from_toml(&format!(
            "[node]\ndata-dir = 'd'\nrole = 'data'\nzone = 'a'\nvpc = 'v'\nvswitch = 's'\ncidr = \
             '{cidr}'\nclient-address = '{host}:7100'\npeer-address = '{host}:7101'\n{more}"
        ))?;
        config.check().map(|()| config)
    }

    #[test]
    fn name_must_resolve_into_the_vswitch() {
        let inside = config("127.0.0.0/24", "localhost", "").unwrap();
        inside.resolve().unwrap();
        assert_eq!(inside.placement().unwrap().peer_address.to_string(), "127.0.0.1:7101");
        let error = format!(
            "{:#}",
            config("127.0.9.0/24", "localhost", "").unwrap().resolve().unwrap_err()
        );
        assert!(
            error.starts_with("node.client-address") && error.contains("outside node.cidr"),
            "{error}"
        );
    }

    #[test]
    fn address_errors_include_a_hint() {
        for (host, more, words) in [
            ("0.0.0.0", "", "put 0.0.0.0:7101 in node.peer-listen-address"),
            ("127.0.0.300", "", "must be an IP address, or a DNS name"),
            ("localhost", "peer-listen-address = '0.0.0.0:0'", "needs a port"),
            (
                "localhost",
                "peer-listen-address = '[::]:1'\nclient-listen-address = '[::]:1'",
                "must differ",
            ),
            ("localhost", "[https]\naddress = 'localhost:7100'", "already used"),
        ] {
            let error = format!("{:#}", config("127.0.0.0/24", host, more).unwrap_err());
            assert!(error.contains(words), "{error}");
        }
    }
}
