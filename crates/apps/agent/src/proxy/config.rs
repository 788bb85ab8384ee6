//! The `[proxy]` section.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustls::pki_types::DnsName;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct Config {
    pub(super) listen: Option<SocketAddr>,
    pub(crate) socket: Option<PathBuf>,
    pub(super) tls_listen: Option<SocketAddr>,
    pub(super) tls_certificate: Option<PathBuf>,
    pub(super) tls_key: Option<PathBuf>,
    pub(super) hosts: Vec<String>,
    pub(super) connections_max: u16,
    pub(super) node_port: u16,
    pub(super) node_name: Option<String>,
    pub(super) node_root: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: None,
            socket: None,
            tls_listen: None,
            tls_certificate: None,
            tls_key: None,
            hosts: Vec::new(),
            // Half of the usual open-file limit.
            connections_max: 512,
            node_port: 7103,
            node_name: None,
            node_root: None,
        }
    }
}

impl Config {
    pub(crate) fn resolve(&mut self, dir: &Path) {
        let Self { socket, tls_certificate, tls_key, node_root, .. } = self;
        let paths = [socket, tls_certificate, tls_key, node_root];
        paths.into_iter().flatten().for_each(|path| *path = dir.join(&path));
    }

    /// Returns the TCP addresses with their keys.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let keys = [("proxy.listen", self.listen), ("proxy.tls-listen", self.tls_listen)];
        keys.into_iter().filter_map(|(key, address)| Some((key, address?)))
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.listen.is_some() || self.tls_listen.is_some() || self.socket.is_some(),
            "set proxy.listen, proxy.tls-listen or proxy.socket"
        );
        // Nodes check the agent's address against VPCs and policies, so it must be the caller's.
        for (key, address) in [("listen", self.listen), ("tls-listen", self.tls_listen)] {
            ensure!(
                address.is_none_or(|address| address.ip().is_loopback()),
                "proxy.{key} must be a loopback address such as 127.0.0.1:7110; run one agent per \
                 host or pod"
            );
        }
        let has_tls = self.tls_listen.is_some();
        ensure!(
            self.tls_certificate.is_some() == has_tls && self.tls_key.is_some() == has_tls,
            "proxy.tls-listen, proxy.tls-certificate and proxy.tls-key must be set together"
        );
        for (key, names) in [("hosts", &self.hosts[..]), ("node-name", self.node_name.as_slice())] {
            ensure!(
                names.iter().all(|name| DnsName::try_from(name.as_str()).is_ok()),
                "proxy.{key} takes DNS names, without a scheme or port"
            );
        }
        ensure!(self.connections_max > 0, "proxy.connections-max must be 1 to 65535");
        ensure!(self.node_port > 0, "proxy.node-port must be the port of the nodes' https.address");
        Ok(())
    }
}
