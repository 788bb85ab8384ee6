//! The `[dns]` section.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Config, Role};

/// Private DNS for the names of instances.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DnsConfig {
    /// UDP and TCP address to listen on, usually the IP of `node.client-address` with another port. Default: no listener.
    #[schemars(with = "Option<String>")]
    pub(crate) address: Option<SocketAddr>,
}

impl DnsConfig {
    pub(super) fn problem(&self, config: &Config) -> Option<String> {
        let taken = [
            Some(config.node.client_address),
            Some(config.node.peer_address),
            config.metrics.address,
            config.https.address,
        ];
        let problem = match self.address? {
            _ if config.node.role == Role::Witness => {
                "dns.address: a witness serves no callers; remove it"
            }
            address if taken.contains(&Some(address)) => {
                "dns.address is already used by another listener; choose another port"
            }
            _ => return None,
        };
        Some(problem.to_owned())
    }
}
