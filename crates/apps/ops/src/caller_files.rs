//! The context file that is written next to a caller's certificate, for `--config`.

use std::path::{Path, PathBuf};

use toml_edit::{DocumentMut, Item, Table};
use twinkeep_cli_base::ui::error::{Advice, NEW_CERTIFICATE};
use twinkeep_cli_base::ui::output::{replace, time};
use twinkeep_client::contexts::{Config, Endpoint};
use twinkeep_client::{BuildError, Builder, Error};
use twinkeep_pki::credential::CredentialError;

/// A directory with a caller's `NAME.pem`, `NAME.key`, `endpoint-root.pem` and `NAME.toml`.
pub struct CallerFiles<'a> {
    /// The directory.
    pub folder: PathBuf,
    /// The caller's name.
    pub caller: &'a str,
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
    /// The file that verifies the endpoints.
    pub const ROOT: &'static str = "endpoint-root.pem";
    /// Holds the error of setup's last renewal, until a renewal succeeds.
    pub const RENEWAL_ERROR: &'static str = "renewal-error";

    /// Returns the caller's file with this extension.
    pub fn path(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.caller))
    }

    /// Writes `NAME.toml` with relative paths, so that the directory can be moved. Returns `None`,
    /// and keeps the file, if it exists.
    pub fn write_context(&self, endpoints: Vec<Endpoint>) -> anyhow::Result<Option<PathBuf>> {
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
                    say!("{path} lists no current node; replacing the endpoints {old:?}");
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
        built.map_err(|error| not_built(error, &self.path("pem")))
    }

    /// Creates a client that accepts only nodes with one of these keys.
    pub(crate) fn pinned_client(
        &self,
        endpoints: Vec<Endpoint>,
        keys: Vec<[u8; 32]>,
    ) -> anyhow::Result<twinkeep_client::Client> {
        let built = builder(self.config(&self.folder, endpoints)).node_keys(keys).build();
        built.map_err(|error| not_built(error, &self.path("pem")))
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

/// Describes the client of a command.
pub fn builder(config: Config) -> Builder {
    // The command line applies the instance, because flags can override it. A command is over
    // before the topology could tell it anything.
    let builder = Config { instance: None, ..config }.builder().follow_topology(false);
    builder.token_program(std::env::current_exe().unwrap_or_else(|_| "twinkeep".into()))
}

/// Says why there is no client. A certificate that is not valid now would be refused by every node,
/// so it ends the command as that does.
pub fn not_built(error: BuildError, certificate: &Path) -> anyhow::Error {
    use CredentialError::Validity;
    let BuildError::Identity(Validity { not_before_unix, not_after_unix, now_unix }) = error else {
        return anyhow::Error::from(error).context("cannot create a client");
    };
    let (what, hint) = match now_unix > not_after_unix {
        true => ("the caller's certificate has expired", NEW_CERTIFICATE),
        // Nobody issues certificates for later.
        false => (
            "the caller's certificate is not valid yet",
            "check this machine's clock with `date -u`",
        ),
    };
    let time = |unix: u64| time(unix.saturating_mul(1000));
    let (from, to, now) = (time(not_before_unix), time(not_after_unix), time(now_unix));
    let error = Error::Unauthenticated(
        format!(
            "{} is valid from {from} to {to}, and the current time is {now}",
            certificate.display()
        )
        .into(),
    );
    anyhow::Error::from(error).context(Advice { what, hint })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_outside_its_validity_is_reported_with_readable_times() {
        for (now_unix, what, now, hint) in [
            (1_800_000_001, "has expired", "2027-01-15T08:00:01Z", "issue-certificate"),
            (1_799_989_999, "is not valid yet", "2027-01-15T05:13:19Z", "this machine's clock"),
        ] {
            let (not_before_unix, not_after_unix) = (1_799_990_000, 1_800_000_000);
            let error = CredentialError::Validity { not_before_unix, not_after_unix, now_unix };
            let error = not_built(BuildError::Identity(error), Path::new("prod/app.pem"));
            // Nodes would say that they do not know the caller.
            assert!(matches!(error.downcast_ref(), Some(Error::Unauthenticated(_))), "{error:#}");
            let expected = format!(
                "the caller's certificate {what}: prod/app.pem is valid from 2027-01-15T05:13:20Z \
                 to 2027-01-15T08:00:00Z, and the current time is {now}"
            );
            assert_eq!(format!("{error:#}"), expected);
            let advice = error.downcast_ref::<Advice>().unwrap();
            assert!(advice.hint.contains(hint), "{}", advice.hint);
        }
        let other = not_built(BuildError::NoEndpoint, Path::new(""));
        assert!(format!("{other:#}").starts_with("cannot create a client: "), "{other:#}");
    }
}
