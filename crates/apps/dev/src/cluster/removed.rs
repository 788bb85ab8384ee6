//! Detects members that were removed from a development cluster, and drops them from its layout.
//!
//! `twinkeep cluster remove` changes the cluster's membership, but not the layout file. When
//! restarted, a removed node logs one line and exits. A node counts as removed only if it has
//! exited and no serving node lists it. Both conditions are needed: a lagging node may not list a
//! member that has just joined, but that member is still running.

use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use twinkeep_client::v1;

use super::{process, up, witness};
use crate::layout::{DevNode, Layout};

/// Longest time until those who serve again have applied what a removed node has.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Longest time for a removed node to notice and to end.
const EXIT_MAX: Duration = Duration::from_secs(15);
/// How long to wait for a node before printing a notice.
const NOTICE_AFTER: Duration = Duration::from_secs(3);

/// Waits until each of the `started` nodes serves, is a running witness, or turns out to have been
/// removed. Returns the removed ones.
pub(super) async fn wait(layout: &Layout, started: &[DevNode]) -> anyhow::Result<Vec<DevNode>> {
    let (mut serving, mut failed) = (Vec::new(), Vec::new());
    for node in started.iter().filter(|node| !node.witness) {
        match wait_with_notice(layout, node).await {
            Ok(()) => serving.push(node.clone()),
            Err(error) => failed.push((node.name.clone(), error)),
        }
    }
    if let Some(node) = serving.first() {
        up::check_not_refused(layout, node).await?;
    }
    for node in started.iter().filter(|node| node.witness) {
        if let Err(error) = witness::wait_until_started(layout, node).await {
            failed.push((node.name.clone(), error));
        }
    }
    let began = Instant::now();
    loop {
        let unlisted = unlisted(layout, started, &serving).await;
        let is_unlisted = |name: &str| unlisted.iter().any(|node| node.name == name);
        match failed.iter().position(|(name, _)| !is_unlisted(name)) {
            None => return Ok(unlisted),
            Some(place) if began.elapsed() > CATCH_UP_MAX => {
                return Err(failed.swap_remove(place).1);
            }
            Some(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Takes those out of the layout that end. The caller holds the cluster's lock.
pub(super) async fn retire(layout: &mut Layout, unlisted: Vec<DevNode>) -> anyhow::Result<()> {
    let started = Instant::now();
    for node in unlisted {
        if process::running(layout, &node).is_some() {
            up::progress(&format!(
                "node {} is not listed as a member: waiting up to {} s for it to exit",
                node.name,
                EXIT_MAX.as_secs()
            ));
        }
        while process::running(layout, &node).is_some() && started.elapsed() < EXIT_MAX {
            sleep(Duration::from_millis(50)).await;
        }
        if process::running(layout, &node).is_some() {
            continue;
        }
        layout.retire(&node.name)?;
        up::progress(&format!(
            "node {} was removed from the cluster and is no longer started. If a forced recovery \
             excluded it, `twinkeep recover export` lists the changes that only this node has; \
             otherwise its directory {} can be deleted",
            node.name,
            layout.folder(&node).display()
        ));
    }
    Ok(())
}

/// Waits until a node serves, and says so when that takes long: a removed one needs more than ten
/// seconds to give up.
async fn wait_with_notice(layout: &Layout, node: &DevNode) -> anyhow::Result<()> {
    let mut serving = pin!(up::wait_until_serving(layout, node));
    if let Ok(outcome) = timeout(NOTICE_AFTER, &mut serving).await {
        return outcome;
    }
    up::progress(&format!("waiting for node {} to start serving", node.name));
    serving.await
}

/// Returns those of `nodes` that no serving node lists as a member. Returns none if no node
/// responds.
async fn unlisted(layout: &Layout, nodes: &[DevNode], serving: &[DevNode]) -> Vec<DevNode> {
    let mut members = Vec::new();
    for node in serving {
        let Ok(client) = up::client_of(layout, up::ADMIN, [node], &node.zone) else { continue };
        if let Ok(response) = client.list_members(v1::ListMembersRequest::default()).await {
            members.extend(response.members);
        }
    }
    let known = |node: &&DevNode| !members.is_empty() && !is_listed(node, &members);
    nodes.iter().filter(known).cloned().collect()
}

fn is_listed(node: &DevNode, members: &[v1::Member]) -> bool {
    let address = node.peer_address.to_string();
    let removed = i32::from(v1::Standing::Removed);
    members
        .iter()
        .filter(|member| member.standing != removed)
        .any(|member| member.placement.as_ref().is_some_and(|place| place.peer_address == address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_listed_by_its_address_unless_removed() {
        let node = DevNode {
            name: "b2".to_owned(),
            zone: "b".to_owned(),
            witness: false,
            client_address: "127.0.2.2:7100".parse().unwrap(),
            peer_address: "127.0.2.2:7101".parse().unwrap(),
            metrics_address: "127.0.2.2:7102".parse().unwrap(),
            https_address: None,
            dns_address: None,
        };
        let member = |address: &str, standing: v1::Standing| v1::Member {
            placement: Some(v1::Placement {
                peer_address: address.to_owned(),
                ..Default::default()
            }),
            standing: standing.into(),
            ..Default::default()
        };
        let (own, other) = ("127.0.2.2:7101", "127.0.2.1:7101");
        let (removed, voter) = (v1::Standing::Removed, v1::Standing::Voter);
        assert!(!is_listed(&node, &[member(own, removed), member(other, voter)]));
        assert!(is_listed(&node, &[member(own, removed), member(own, voter)]));
        assert!(!is_listed(&node, &[]));
    }
}
