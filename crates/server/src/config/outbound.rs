//! The `[outbound]` section.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use twinkeep_outbound::AllowList;

/// The allow-list for outbound connections to destinations that callers configure.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct OutboundConfig {
    /// Hosts of buckets, key managers' proxies, databases and JWT key servers, with their port:
    /// `s3.example.com:443`, `*.example.com:443`, `10.0.5.7:9000` or `10.0.5.0/24:9000`. A name
    /// allows only public addresses; list private ones by address. Default: none.
    pub(crate) allow: Vec<String>,
    /// Directories under which `file://` buckets may be. All data nodes must share them. Default:
    /// none.
    pub(crate) directories: Vec<PathBuf>,
}

impl OutboundConfig {
    pub(crate) fn list(&self) -> anyhow::Result<AllowList> {
        let rules = self
            .allow
            .iter()
            .map(|rule| rule.parse().with_context(|| format!("outbound.allow: {rule:?}")));
        for directory in &self.directories {
            ensure!(
                directory.is_absolute(),
                "outbound.directories: {directory:?} must be an absolute path"
            );
        }
        Ok(AllowList {
            rules: rules.collect::<anyhow::Result<_>>()?,
            directories: self.directories.clone(),
        })
    }
}
