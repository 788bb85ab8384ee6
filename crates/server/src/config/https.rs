//! The `[https]` section.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Address, Config, Role};

/// The JSON API and health checks over HTTPS.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct HttpsConfig {
    /// Address to listen on, usually the host of `node.client-address` with another port. Default:
    /// no listener.
    #[schemars(with = "Option<String>")]
    pub(crate) address: Option<Address>,
    /// PEM file with the server's certificate chain, reloaded on SIGHUP. Default: the node's
    /// endpoint certificate.
    pub(crate) certificate_file: Option<PathBuf>,
    /// PEM file with that certificate's private key, mode 0600 or 0640.
    pub(crate) key_file: Option<PathBuf>,
    /// Maximum number of open connections; lowered if the open-file limit requires it. Default
    /// 1024.
    pub(crate) connections_max: usize,
}

impl Default for HttpsConfig {
    fn default() -> Self {
        Self { address: None, certificate_file: None, key_file: None, connections_max: 1024 }
    }
}

impl HttpsConfig {
    /// Returns the files of the operator's certificate and of its key.
    pub(crate) fn files(&self) -> Option<(PathBuf, PathBuf)> {
        self.certificate_file.clone().zip(self.key_file.clone())
    }

    pub(super) fn problem(&self, config: &Config) -> Option<String> {
        let problem = match &self.address {
            _ if self.certificate_file.is_some() != self.key_file.is_some() => {
                "https.certificate-file and https.key-file must be set together"
            }
            None if self.certificate_file.is_some() => "https.certificate-file needs https.address",
            None => return None,
            Some(_) if config.node.role == Role::Witness => {
                "https.address: a witness serves no callers; remove it"
            }
            Some(address)
                if config.node.listens_on(address) || config.metrics.address == self.address =>
            {
                "https.address is already used by [node] or [metrics]; choose another port"
            }
            Some(_) if self.connections_max == 0 => "https.connections-max must be at least 1",
            Some(_) => return None,
        };
        Some(problem.to_owned())
    }
}
