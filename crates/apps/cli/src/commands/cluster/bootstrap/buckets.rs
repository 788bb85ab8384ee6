//! Keeps a change of the nodes or their allow-lists from stopping the backup or audit delivery.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use twinkeep_client::{Client, v1};
use twinkeep_delivery::BucketUrl;
use twinkeep_outbound::AllowList;

use super::host::Host;
use super::prepare::Prepared;
use super::reconfigure::{at, pending};
use crate::commands::cluster::snapshot::schedule::TEST_CALL;
use crate::service::status::from_leader;

/// Refuses to take a bucket that is in use off a data node's allow-list.
pub(super) async fn check_allowed(
    ops: &Client,
    nodes: &[Prepared<'_>],
    status: &v1::GetStatusResponse,
) -> anyhow::Result<()> {
    for (node, change) in pending(nodes) {
        let host = node.host;
        if !host.node.is_data() || change.disallowed().is_empty() {
            continue;
        }
        let destinations = ops.diagnose(Default::default()).await?.audit_destinations;
        let enabled = destinations.iter().filter(|one| one.disabled_unix_ms == 0);
        let audit = enabled.map(|one| (&one.bucket, "deliver audit records", "that destination"));
        let backup =
            status.snapshot_schedule.iter().map(|one| (&one.bucket, "back up", "the backup"));
        let [old, new] = change.allow_lists();
        for (bucket, action, user) in backup.chain(audit) {
            let target = Target::resolve(host, bucket.parse()?).await?;
            ensure!(
                target.is_on(&new) || !target.is_on(&old),
                "[outbound]: {host} could no longer {action} to {bucket}; keep the entry, or \
                 first move or disable {user}"
            );
        }
    }
    Ok(())
}

/// Refuses to promote a node that would stop the backup when it becomes the leader. An outage that
/// also affects the leader must not delay the replacement of a node. `next` is tested instead of
/// the current location.
pub(super) async fn check_new_voters(
    ops: &Client,
    nodes: &[Prepared<'_>],
    next: Option<&v1::SetSnapshotScheduleRequest>,
) -> anyhow::Result<()> {
    let status = from_leader(ops, false).await?;
    let Some(schedule) = status.snapshot_schedule.filter(|schedule| !schedule.paused) else {
        return Ok(());
    };
    let leader = status.members.iter().find(|member| member.node_id == status.leader_node_id);
    let place = leader.and_then(|member| member.placement.as_ref());
    let Some(leader) = place.and_then(|place| ops.at(&place.client_address)) else { return Ok(()) };
    for node in nodes.iter().filter(|node| node.host.node.is_data() && !node.host.node.learner) {
        let (host, member) = (node.host, node.find_in(&status.members));
        if member.is_some_and(|member| member.standing() == v1::Standing::Learner)
            && let Err(error) = test_backup(&at(ops, host)?, next).await
            && error.reason() == Some(v1::ErrorReason::BucketRejected)
            && (next.is_some() || test_backup(&leader, None).await.is_ok())
        {
            let restart = match node.change {
                Some(_) => {
                    "\nIts new settings are not applied yet: set `learner = true` on it for one \
                     run of bootstrap with --apply-changes"
                }
                None => "",
            };
            bail!(
                "{host} cannot back up to {}, so no node was promoted: {error}\nAll data nodes \
                 need the same bucket or shared file system. Allow and mount it on this host, or \
                 move the backup with `twinkeep backup schedule set --bucket URL`{restart}",
                next.map_or(&schedule.bucket, |next| &next.bucket)
            );
        }
    }
    Ok(())
}

async fn test_backup(
    node: &Client,
    next: Option<&v1::SetSnapshotScheduleRequest>,
) -> Result<(), twinkeep_client::Error> {
    let request =
        v1::SetSnapshotScheduleRequest { validate_only: true, ..next.cloned().unwrap_or_default() };
    node.with_deadline(TEST_CALL).set_snapshot_schedule(request).await.map(drop)
}

/// What a node must reach to use a bucket.
enum Target {
    Directory(PathBuf),
    Server { name: String, port: u16, ips: Vec<IpAddr> },
}

impl Target {
    /// Resolves a server's name on the node's host, whose DNS can differ from this machine's.
    async fn resolve(host: Host<'_>, bucket: BucketUrl) -> anyhow::Result<Self> {
        let endpoint: http::Uri = match bucket {
            BucketUrl::Directory(path) => return Ok(Self::Directory(path)),
            BucketUrl::Remote(remote) => remote.endpoint().parse()?,
        };
        let name = endpoint.host().context("the endpoint has no host")?.trim_matches(['[', ']']);
        let default_port = if endpoint.scheme_str() == Some("https") { 443 } else { 80 };
        let found = host.run("inspect", &[name]).await?;
        let words = found.get("addresses").unwrap_or_default().split_whitespace().chain([name]);
        Ok(Self::Server {
            name: name.to_owned(),
            port: endpoint.port_u16().unwrap_or(default_port),
            ips: words.filter_map(|word| word.parse().ok()).collect(),
        })
    }

    fn is_on(&self, list: &AllowList) -> bool {
        match self {
            Self::Directory(path) => list.directories.iter().any(|entry| path.starts_with(entry)),
            Self::Server { name, port, ips } if ips.is_empty() => {
                list.check_name(name, *port).is_ok()
            }
            Self::Server { name, port, ips } => ips
                .iter()
                .any(|ip| list.check_address(name, SocketAddr::new(*ip, *port), true).is_ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_needs_its_name_or_if_private_its_address_on_the_list() {
        for (ip, rule, expected) in [
            ("203.0.113.7", "*.example.com:443", true),
            ("203.0.113.7", "10.0.0.0/8:443", false),
            ("10.0.0.5", "10.0.0.0/8:443", true),
            ("10.0.0.5", "10.0.0.5:9000", false),
            ("10.0.0.5", "s3.example.com:443", false),
            ("unresolved", "s3.example.com:443", true),
            ("unresolved", "other.example.com:443", false),
        ] {
            let ips = Vec::from_iter(ip.parse::<IpAddr>().ok());
            let target = Target::Server { name: "s3.example.com".to_owned(), port: 443, ips };
            let list = AllowList { rules: vec![rule.parse().unwrap()], ..AllowList::default() };
            assert_eq!(target.is_on(&list), expected, "{ip}, {rule}");
        }
    }
}
