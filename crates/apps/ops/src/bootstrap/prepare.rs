//! Checks all hosts, then gives each new one its configuration and key.

use std::net::IpAddr;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use twinkeep_client::v1;
use twinkeep_files::text::from_toml;
use twinkeep_orders::order::requested_key;

use super::cluster_file::ClusterFile;
use super::config_change::ConfigChange;
use super::host::{Host, Results};
use super::output_dir::OutputDir;
use super::{drop_in, local, settings};

/// A host with a configuration and a key.
pub(super) struct Prepared<'a> {
    pub(super) host: Host<'a>,
    pub(super) ip: IpAddr,
    pub(super) csr_pem: String,
    pub(super) key_digest: [u8; 32],
    /// Whether its data directory belongs to the cluster.
    pub(super) in_cluster: bool,
    /// What the cluster file changes on a node that has joined.
    pub(super) change: Option<ConfigChange>,
}

impl Prepared<'_> {
    pub(super) fn find_in<'m>(&self, members: &'m [v1::Member]) -> Option<&'m v1::Member> {
        members.iter().find(|member| {
            member.spki_sha256[..] == self.key_digest && member.standing() != v1::Standing::Removed
        })
    }
}

/// Reads the cluster id from a node's `identity.toml`.
pub(super) fn cluster_id(identity: &str) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Identity {
        cluster: String,
    }
    Ok(from_toml::<Identity>(identity).context("identity.toml is damaged")?.cluster)
}

/// Returns the nodes, starting with the one that initializes the cluster.
pub(super) async fn prepare<'a>(
    cluster: &'a ClusterFile,
    out: &OutputDir,
) -> anyhow::Result<Vec<Prepared<'a>>> {
    let expected = out.read(OutputDir::CLUSTER_ID)?;
    let is_initializing = out.path(OutputDir::INITIALIZING).exists();
    let is_restoring = out.path(OutputDir::RESTORING).exists();
    cluster.nodes.values().try_for_each(local::check)?;
    let mut nodes: Vec<_> = cluster.nodes.values().collect();
    nodes.sort_by_key(|node| (node.learner, !node.is_data()));
    let mut inspected = Vec::new();
    say!("checking {} host{}", nodes.len(), if nodes.len() == 1 { "" } else { "s" });
    for node in nodes {
        let host = Host { cluster, node };
        let found = host.run("inspect", node.host_name().as_slice()).await?;
        let (cidr, resolved) =
            (cluster.cidr(&node.zone), found.get("addresses").unwrap_or(&node.address));
        let mut ips: Vec<IpAddr> =
            resolved.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        ips.dedup();
        let Some(&ip) = ips.iter().find(|ip| cidr.contains(*ip)) else {
            bail!(
                "{host} resolves {} to {ips:?}, not to an address in {cidr}; check DNS and its \
                 /etc/hosts",
                node.address
            );
        };
        let (config, path) =
            (cluster.node_config(node)?, cluster.host_file(node, "twinkeepd.toml"));
        let changed = found.get("config") != Some(config.as_str());
        let id =
            found.get("identity").map(cluster_id).transpose().with_context(|| host.to_string())?;
        let mut change = None;
        if let Some(id) = &id {
            let is_ours = match &expected {
                Some(expected) => expected.trim() == id,
                None if is_restoring => inspected.is_empty() && found.get("restored").is_some(),
                None => is_initializing && inspected.is_empty(),
            };
            ensure!(
                is_ours || !is_restoring,
                "{host} still has a node of cluster {id}. To reuse the host, stop that node and \
                 move its data directory away"
            );
            ensure!(
                is_ours,
                "{host} already belongs to cluster {id}, which was not bootstrapped into {out}; \
                 check the host, or pass that cluster's directory as --out"
            );
            let (on_host, generated) = (found.get("config"), found.get("generated"));
            change = ConfigChange::find(
                host,
                on_host.unwrap_or_default(),
                generated.unwrap_or_default(),
            )
            .with_context(|| host.to_string())?;
            if found.get("restarting").is_some() {
                say!("{host}: finishing an interrupted restart");
                host.run("finish_restart", &[]).await?;
            }
            if let Some(change) = &change {
                drop_in::generate(host, &change.new_text)?;
                host.run("validate", &[&change.new_text]).await?;
            } else if cluster.hosts.reconfigure && generated != Some(config.as_str()) {
                // The same change was made on the host.
                host.run("record", &[&config]).await?;
            }
        } else {
            let (theirs, ours) = (found.require("version")?, env!("CARGO_PKG_VERSION"));
            ensure!(
                theirs == ours,
                "{host} has Twinkeep {theirs}; install {ours}, as on this machine"
            );
            check_replaceable(&found, &config, &path).with_context(|| host.to_string())?;
        }
        let drop_in = if id.is_none() { drop_in::generate(host, &config)? } else { None };
        let config = (changed && id.is_none()).then_some(config);
        inspected.push((host, ip, id.is_some(), config, drop_in, change));
    }
    if let Some(id) = expected.filter(|_| !is_restoring) {
        ensure!(
            inspected.iter().any(|(host, _, in_cluster, ..)| *in_cluster && host.node.is_data()),
            "{out} is for cluster {}, but no data node of this file belongs to it; for a new \
             cluster, choose another --out",
            id.trim()
        );
    }

    let mut prepared: Vec<Prepared<'a>> = Vec::new();
    for (host, ip, in_cluster, config, drop_in, change) in inspected {
        let results = match config {
            Some(config) => {
                say!("{host}: writing the configuration");
                host.run("configure", &[&config]).await?
            }
            None => host.run("identify", &[]).await?,
        };
        if let Some(drop_in) = drop_in {
            host.run("install_drop_in", &[&drop_in]).await?;
        }
        let csr_pem = results.require("request")?.to_owned();
        let key_digest = requested_key(&csr_pem).with_context(|| host.to_string())?.sha256();
        if let Some(other) = prepared.iter().find(|other| other.key_digest == key_digest) {
            bail!(
                "{host} has the same key as {}; each node needs its own data directory, not a copy",
                other.host
            );
        }
        prepared.push(Prepared { host, ip, csr_pem, key_digest, in_cluster, change });
    }
    Ok(prepared)
}

/// Updates the systemd drop-in for a configuration.
pub(super) async fn install_drop_in(host: Host<'_>, config: &str) -> anyhow::Result<()> {
    if let Some(drop_in) = drop_in::generate(host, config)? {
        host.run("install_drop_in", &[&drop_in]).await?;
    }
    Ok(())
}

/// Refuses to replace the configuration of another node, or to undo settings that were edited on
/// the host.
fn check_replaceable(found: &Results, config: &str, path: &str) -> anyhow::Result<()> {
    let Some(old) = found.get("config") else { return Ok(()) };
    ensure!(
        old.lines().next() == config.lines().next(),
        "{path} was not generated for this node and data directory; check the host, or move the \
         file away"
    );
    let on_host = settings::parse(old)
        .with_context(|| format!("{path} is not valid; correct it, or move it away"))?;
    // Without a copy of the generated file, every setting counts as an edit.
    let original = settings::parse(found.get("generated").unwrap_or_default()).unwrap_or_default();
    let edits = settings::edits(&on_host, &original, &settings::parse(config)?);
    ensure!(
        edits.is_empty(),
        "{path} has settings that the cluster file would undo:{edits}\nto keep them, copy them to \
         the cluster file, under [data-config] or into this node's `config`; to drop them, move \
         the host's file away"
    );
    Ok(())
}
