//! The `[dns]` section.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Address, Config, Role};

/// Private DNS for the names of instances.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DnsConfig {
    /// UDP and TCP address to listen on, usually the host of `node.client-address` with another
    /// port. Default: no listener.
    #[schemars(with = "Option<String>")]
    pub(crate) address: Option<Address>,
}

impl DnsConfig {
    pub(super) fn problem(&self, config: &Config) -> Option<String> {
        let taken = [&config.metrics.address, &config.https.address];
        let problem = match self.address.as_ref()? {
            _ if config.node.role == Role::Witness => {
                "dns.address: a witness serves no callers; remove it"
            }
            address if config.node.listens_on(address) || taken.contains(&&self.address) => {
                "dns.address is already used by another listener; choose another port"
            }
            _ => return None,
        };
        Some(problem.to_owned())
    }
}
