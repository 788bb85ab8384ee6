//! Judges what a host reports, and gives a new host its configuration and key.

use std::net::IpAddr;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::v1;
use twinkeep_files::text::from_toml;
use twinkeep_orders::order::requested_key;

use super::cluster_file::ClusterFile;
use super::config_change::ConfigChange;
use super::drop_in;
use super::host::{Host, Results};
use super::plan::{Facts, Goal};
use super::settings::{self, Settings};

/// A host that was inspected.
pub(super) struct Prepared<'a> {
    pub(super) host: Host<'a>,
    pub(super) ip: IpAddr,
    /// Whether its key can be read without creating or changing anything.
    pub(super) has_key: bool,
    /// Empty until the key is read.
    pub(super) csr_pem: String,
    pub(super) key_digest: Option<[u8; 32]>,
    /// Whether its data directory belongs to the cluster, and whether it did before this run.
    pub(super) in_cluster: bool,
    pub(super) had_joined: bool,
    /// Whether it has the configuration of the cluster file.
    is_configured: bool,
    /// What the cluster file changes on a node that has joined.
    pub(super) change: Option<ConfigChange>,
    /// Its settings once that change is made.
    pub(super) settings: Settings,
    /// Whether the same change was made on the host.
    pub(super) is_unrecorded: bool,
    /// Whether an interrupted run has begun a change, and may have left it stopped.
    pub(super) is_restarting: bool,
}

/// Returns the hosts, starting with the one that initializes the cluster.
pub(super) fn hosts(cluster: &ClusterFile) -> Vec<Host<'_>> {
    let mut hosts: Vec<_> = cluster.nodes.values().map(|node| Host { cluster, node }).collect();
    hosts.sort_by_key(|host| (host.node.learner, !host.node.is_data()));
    hosts
}

impl<'a> Prepared<'a> {
    /// Reads the results of `inspect` on the next host, and refuses a host that does not suit.
    pub(super) fn of(
        goal: &Goal<'_>,
        facts: &Facts<'_>,
        host: Host<'a>,
        found: &Results,
    ) -> anyhow::Result<Self> {
        let Host { cluster, node } = host;
        let ip = resolved_ip(host, found)?;
        let config = cluster.node_config(node)?;
        let (on_host, generated) = (found.get("config"), found.get("generated"));
        let id =
            found.get("identity").map(cluster_id).transpose().with_context(|| host.to_string())?;
        let mut change = None;
        if let Some(id) = &id {
            let (is_first, is_restoring) =
                (facts.nodes.is_empty(), goal.is_restoring(&facts.files));
            let is_ours = match &facts.files.cluster_id {
                Some(expected) => expected == id,
                None if is_restoring => is_first && found.get("restored").is_some(),
                None => is_first && facts.files.is_initializing,
            };
            ensure!(
                is_ours || !is_restoring,
                "{host} still has a node of cluster {id}. To reuse the host, stop that node and \
                 move its data directory away"
            );
            ensure!(
                is_ours,
                "{host} already belongs to cluster {id}, which was not bootstrapped into {}; \
                 check the host, or pass that cluster's directory as --out",
                shown(goal.out)
            );
            change = ConfigChange::find(
                host,
                on_host.unwrap_or_default(),
                generated.unwrap_or_default(),
            )
            .with_context(|| host.to_string())?;
            if let Some(change) = &change {
                drop_in::generate(host, &change.new_text)?;
            }
        } else {
            let (theirs, ours) = (found.require("version")?, env!("CARGO_PKG_VERSION"));
            ensure!(
                theirs == ours,
                "{host} has Twinkeep {theirs}; install {ours}, as on this machine"
            );
            let path = cluster.host_file(node, "twinkeepd.toml");
            check_replaceable(found, &config, &path).with_context(|| host.to_string())?;
            drop_in::generate(host, &config)?;
        }
        let (in_cluster, is_changing) = (id.is_some(), found.get("restarting").is_some());
        let is_configured = on_host == Some(&config) && !is_changing;
        let kept = on_host.filter(|_| in_cluster).unwrap_or(&config);
        let settings = settings::parse(change.as_ref().map_or(kept, |change| &change.new_text))?;
        Ok(Self {
            host,
            ip,
            settings,
            has_key: in_cluster || (is_configured && found.get("key").is_some()),
            csr_pem: String::new(),
            key_digest: None,
            in_cluster,
            had_joined: in_cluster,
            is_configured,
            is_unrecorded: in_cluster
                && change.is_none()
                && cluster.hosts.reconfigure
                && generated != Some(&config),
            change,
            is_restarting: in_cluster && is_changing,
        })
    }

    pub(super) fn is(&self, member: &v1::Member) -> bool {
        self.key_digest.is_some_and(|key| member.spki_sha256[..] == key)
    }

    pub(super) fn find_in<'m>(&self, members: &'m [v1::Member]) -> Option<&'m v1::Member> {
        members.iter().find(|member| self.is(member) && member.standing() != v1::Standing::Removed)
    }

    /// Returns the change if SIGHUP applies it.
    pub(super) fn reload(&self) -> Option<&ConfigChange> {
        let can_reload = self.host.cluster.hosts.reload().is_some();
        self.change.as_ref().filter(|change| can_reload && change.is_reloadable())
    }

    /// Returns the change if it needs a restart.
    pub(super) fn restart(&self) -> Option<&ConfigChange> {
        self.change.as_ref().filter(|_| self.reload().is_none())
    }

    pub(super) async fn identify(&mut self) -> anyhow::Result<()> {
        self.csr_pem = self.host.run("identify", &[]).await?.require("request")?.to_owned();
        let key = requested_key(&self.csr_pem).with_context(|| self.host.to_string())?;
        self.key_digest = Some(key.sha256());
        Ok(())
    }

    pub(super) async fn validate(&self) -> anyhow::Result<()> {
        let Some(change) = &self.change else { return Ok(()) };
        self.host.run("validate", &[&change.new_text]).await.map(drop)
    }

    pub(super) async fn configure(&self) -> anyhow::Result<()> {
        let (host, config) = (self.host, self.host.cluster.node_config(self.host.node)?);
        if !self.is_configured {
            say!("{host}: writing the configuration");
            host.run("configure", &[&config]).await?;
        } else if !self.has_key {
            host.run("identify", &[]).await?;
        }
        install_drop_in(host, &config).await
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

fn resolved_ip(host: Host<'_>, found: &Results) -> anyhow::Result<IpAddr> {
    let (cidr, address) = (host.cluster.cidr(&host.node.zone), &host.node.address);
    let words = found.get("addresses").unwrap_or(address).split_whitespace();
    let mut ips: Vec<IpAddr> = words.filter_map(|word| word.parse().ok()).collect();
    ips.dedup();
    ips.iter().copied().find(|ip| cidr.contains(ip)).with_context(|| {
        format!(
            "{host} resolves {address} to {ips:?}, not to an address in {cidr}; check DNS and its \
             /etc/hosts"
        )
    })
}

/// Refuses two nodes with the same key.
pub(super) fn check_keys(nodes: &[Prepared<'_>]) -> anyhow::Result<()> {
    for (index, Prepared { host, key_digest, .. }) in nodes.iter().enumerate() {
        let mut earlier = nodes[..index].iter().filter(|other| other.key_digest.is_some());
        if let Some(other) = earlier.find(|other| other.key_digest == *key_digest) {
            bail!(
                "{host} has the same key as {}; each node needs its own data directory, not a copy",
                other.host
            );
        }
    }
    Ok(())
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
