//! The context file that is written next to a caller's certificate, for `--config`.

use std::path::{Path, PathBuf};

use toml_edit::{DocumentMut, Item, Table};

use super::Context;
use super::file::{Config, Endpoint, builder};
use crate::ui::output::replace;

/// A directory with a caller's `NAME.pem`, `NAME.key`, `endpoint-root.pem` and `NAME.toml`.
pub(crate) struct CallerFiles<'a> {
    pub(crate) folder: PathBuf,
    pub(crate) caller: &'a str,
}

/// What to do with the endpoints of a file that lists none of the current nodes.
#[derive(Clone, Copy)]
pub(crate) enum Unmatched {
    /// The user may have chosen them, for example a load balancer.
    Keep,
    /// They may date from before a restore at a new address.
    Replace,
}

impl CallerFiles<'_> {
    pub(crate) const ROOT: &'static str = "endpoint-root.pem";
    /// Holds the error of setup's last renewal, until a renewal succeeds.
    pub(crate) const RENEWAL_ERROR: &'static str = "renewal-error";

    pub(crate) fn path(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.caller))
    }

    /// Writes `NAME.toml` with relative paths, so that the directory can be moved. Returns `None`,
    /// and keeps the file, if it exists.
    pub(crate) fn write_context(
        &self,
        endpoints: Vec<Endpoint>,
    ) -> anyhow::Result<Option<PathBuf>> {
        let path = self.path("toml");
        if path.exists() {
            return Ok(None);
        }
        let text = format!(
            "# Use with `twinkeep --config FILE`. Paths are relative to this file.\n# To try the \
             nodes of this machine's zone first:\n# zone = \"NAME\"\n{}",
            toml::to_string(&self.config(Path::new(""), endpoints))?
        );
        replace(&path, text.as_bytes(), 0o600)?;
        Ok(Some(path))
    }

    /// Adds the `current` endpoints to `NAME.toml`, and drops the `removed` addresses. A file that
    /// was moved away is left alone.
    pub(crate) fn update_endpoints(
        &self,
        current: &[Endpoint],
        removed: &[String],
        unmatched: Unmatched,
    ) -> anyhow::Result<()> {
        let path = self.path("toml");
        let text = twinkeep_files::input::text(&path).unwrap_or_default();
        let Ok(mut file) = text.parse::<DocumentMut>() else { return Ok(()) };
        let Some(listed) = file.get_mut("endpoints").and_then(Item::as_array_of_tables_mut) else {
            return Ok(());
        };
        let is_at = |table: &Table, address: &str| {
            table.get("address").and_then(Item::as_str) == Some(address)
        };
        let missing: Vec<_> = current
            .iter()
            .filter(|one| !listed.iter().any(|table| is_at(table, &one.address)))
            .collect();
        if missing.len() == current.len() {
            match unmatched {
                Unmatched::Keep => return Ok(()),
                Unmatched::Replace => {
                    let old: Vec<_> =
                        listed.iter().filter_map(|table| table.get("address")?.as_str()).collect();
                    let path = path.display();
                    eprintln!("{path} lists no current node; replacing the endpoints {old:?}");
                    listed.clear();
                }
            }
        } else if missing.is_empty() && removed.is_empty() {
            return Ok(());
        }
        listed.retain(|table| !removed.iter().any(|address| is_at(table, address)));
        for Endpoint { zone, address } in missing {
            let zone = zone.as_deref().map(|zone| ("zone", zone));
            listed.push(zone.into_iter().chain([("address", address.as_str())]).collect());
        }
        replace(&path, file.to_string().as_bytes(), 0o600)?;
        Ok(())
    }

    pub(crate) fn client(
        &self,
        endpoints: Vec<Endpoint>,
    ) -> anyhow::Result<twinkeep_client::Client> {
        let built = builder(self.config(&self.folder, endpoints)).build();
        built.map_err(|error| super::not_built(error, &self.path("pem")))
    }

    /// Creates a client that accepts only nodes with one of these keys.
    pub(crate) fn pinned_client(
        &self,
        endpoints: Vec<Endpoint>,
        keys: Vec<[u8; 32]>,
    ) -> anyhow::Result<twinkeep_client::Client> {
        let built = builder(self.config(&self.folder, endpoints)).node_keys(keys).build();
        built.map_err(|error| super::not_built(error, &self.path("pem")))
    }

    fn config(&self, base: &Path, endpoints: Vec<Endpoint>) -> Config {
        Config {
            endpoints,
            root: Some(base.join(Self::ROOT)),
            certificate: Some(base.join(format!("{}.pem", self.caller))),
            private_key: Some(base.join(format!("{}.key", self.caller))),
            ..Config::default()
        }
    }
}

impl Context {
    /// Returns the endpoints that commands call.
    pub(crate) fn endpoints(&self) -> anyhow::Result<Vec<Endpoint>> {
        Ok(self.overlaid(self.load(self.context.as_deref())?.1).endpoints)
    }
}
