//! The context that a sign-in creates or renews.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{bail, ensure};
use twinkeep_client::Client;
use twinkeep_client::contexts::{SIGN_IN_EXTENSION, is_sign_in};
use twinkeep_core::name::ZoneName;

use super::file::SignIn;
use crate::commands::context::edit::Edit;
use crate::context::file::{Config, File, check_name};
use crate::context::{Context, Endpoint, Source};
use crate::ui::exit::Usage;

const DEFAULT_PORT: u16 = 7100;
const ENDPOINTS_MAX: usize = 64;
const TOPOLOGY_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Target {
    pub(super) name: String,
    /// The endpoints and the root, without a credential.
    pub(super) config: Config,
    /// The file of the sign-in.
    pub(super) path: PathBuf,
    /// The contexts that exist already.
    file: File,
}

/// Reads `HOST`, `HOST:PORT` or `ZONE=HOST:PORT`.
pub(super) fn address(text: &str) -> Result<Endpoint, String> {
    let text = text.strip_prefix("https://").map_or(text, |rest| rest.trim_end_matches('/'));
    let has_port = text.contains(':') && !text.ends_with(']');
    Endpoint::parse(&if has_port { text.to_owned() } else { format!("{text}:{DEFAULT_PORT}") })
}

impl Target {
    pub(super) fn select(context: &Context, addresses: Vec<Endpoint>) -> anyhow::Result<Self> {
        let (given, config_path) = (context.given(), context.file_path()?);
        let file = File::read_if_there(&config_path)?;
        let name = match (context.selector().context, addresses.first()) {
            (Some(name), _) => name,
            (None, Some(first)) => name_of(first),
            (None, None) => match context.selected()? {
                Some(Source::Named(name)) => name,
                _ => bail!(Usage("name the cluster: `twinkeep login ADDRESS --root FILE`".into())),
            },
        };
        check_name(&name).map_err(|error| Usage(format!("{error}; pass --context NAME")))?;
        let old = file.contexts.get(&name).cloned().unwrap_or_default();
        let path = config_path.with_extension(format!("{name}.{SIGN_IN_EXTENSION}"));
        let mut endpoints = addresses;
        endpoints.extend(given.endpoints);
        let problem = if old.certificate.is_some() {
            "has a certificate; pass another name with --context"
        } else if endpoints.is_empty() && old.endpoints.is_empty() {
            "does not exist; give the cluster's address"
        } else if !(endpoints.is_empty() || old.endpoints.is_empty())
            && !overlap(&endpoints, &old.endpoints)
        {
            "has other addresses; pass another name with --context, or remove the context"
        } else if given.root.is_none() && old.root.is_none() {
            "needs the cluster's root certificate; get it from an admin, and pass --root FILE"
        } else {
            ""
        };
        ensure!(problem.is_empty(), Usage(format!("the context {name} {problem}")));
        // The known nodes let the sign-in go on while the named one is down.
        add(&mut endpoints, old.endpoints);
        let config = Config { endpoints, root: given.root.or(old.root), ..Config::default() };
        Ok(Self { name, config, path, file })
    }

    /// Returns a context of another cluster that signs in with the same client. That cluster would
    /// accept the tokens that this one receives.
    pub(super) fn other_cluster_with(&self, new: &SignIn) -> Option<&str> {
        let (name, _) = self.file.contexts.iter().find(|(_, other)| {
            let path = other.token_file.as_deref().filter(|path| is_sign_in(path));
            let is_same = |old: SignIn| old.issuer == new.issuer && old.client_id == new.client_id;
            !overlap(&other.endpoints, &self.config.endpoints)
                && path.and_then(|path| SignIn::read(path).ok()).is_some_and(is_same)
        })?;
        Some(name)
    }

    /// Adds the cluster's other nodes, so that the context survives the loss of a zone. Behind a
    /// load balancer or a DNS name, this machine may not reach them.
    pub(super) async fn add_nodes(&mut self, client: &Client) {
        let watch = async { client.watch_topology(Default::default()).await?.next().await };
        let Ok(Ok(Some(view))) = tokio::time::timeout(TOPOLOGY_WAIT, watch).await else { return };
        let nodes = view.endpoints.into_iter().take(ENDPOINTS_MAX);
        let mut nodes: Vec<_> = nodes.filter_map(|one| node(one.zone, one.address)).collect();
        if overlap(&nodes, &self.config.endpoints) {
            add(&mut nodes, std::mem::take(&mut self.config.endpoints));
            self.config.endpoints = nodes;
        }
    }

    /// Stores the context, and makes it the current one.
    pub(super) fn save(&self, context: &Context) -> anyhow::Result<()> {
        let mut edit = Edit::open(&context.file_path()?)?;
        let token_file = Some(self.path.clone());
        edit.set(&self.name, &Config { token_file, ..self.config.clone() })?;
        edit.make_current(&self.name);
        edit.save()
    }
}

/// Checks what the cluster says about a node, because other commands print the context.
fn node(zone: String, address: String) -> Option<Endpoint> {
    let is_valid = zone.parse::<ZoneName>().is_ok() && address.parse::<SocketAddr>().is_ok();
    is_valid.then_some(Endpoint { zone: Some(zone), address })
}

fn name_of(endpoint: &Endpoint) -> String {
    let host = endpoint.address.rsplit_once(':').unwrap_or_default().0;
    host.trim_matches(['[', ']']).replace(':', "_")
}

fn overlap(some: &[Endpoint], others: &[Endpoint]) -> bool {
    some.iter().any(|one| others.iter().any(|other| one.address == other.address))
}

fn add(endpoints: &mut Vec<Endpoint>, more: Vec<Endpoint>) {
    for one in more {
        if endpoints.iter().all(|known| known.address != one.address) {
            endpoints.push(one);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        context: Context,
        #[arg(value_parser = address)]
        addresses: Vec<Endpoint>,
    }

    #[test]
    fn sign_in_never_takes_the_context_of_a_certificate_or_another_cluster() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "current-context = 'prod'
            [contexts.prod]
            endpoints = [{ address = 'a:7100' }, { address = 'b:7100' }]
            root = 'root.pem'
            [contexts.admin]
            certificate = 'admin.pem'";
        std::fs::write(&file, text).unwrap();
        for (line, expected) in [
            ("", "prod a:7100 b:7100"),
            ("b --context prod", "prod b:7100 a:7100"),
            ("https://kms.example:443/ --root r", "kms.example kms.example:443"),
            ("[::1] --root r", "__1 [::1]:7100"),
            ("c", "--root FILE"),
            ("c --context prod", "has other addresses"),
            ("a --context admin", "has a certificate"),
            ("--context new", "does not exist"),
        ] {
            let words = ["twinkeep", "--config", file.path().to_str().unwrap()];
            let Line { context, addresses } =
                Line::parse_from(words.into_iter().chain(line.split_whitespace()));
            let found = match Target::select(&context, addresses) {
                Ok(Target { name, config, .. }) => {
                    config.endpoints.iter().fold(name, |all, one| format!("{all} {}", one.address))
                }
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{line}: {found}");
        }
    }

    #[test]
    fn node_needs_a_valid_zone_and_address() {
        let is_kept = |zone: &str, address: &str| node(zone.into(), address.into()).is_some();
        assert!(is_kept("a", "127.0.0.1:7100"));
        assert!(!is_kept("a\x1b[2J", "127.0.0.1:7100"));
        assert!(!is_kept("", "127.0.0.1:7100"));
        assert!(!is_kept("a", "no address"));
    }
}
