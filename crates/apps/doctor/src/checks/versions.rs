//! Findings about software versions and the cluster version.

use super::{Facts, Finding, warning};

pub(super) fn migration(facts: &Facts) -> Option<Finding> {
    facts.nodes.iter().any(|node| facts.needs_migration(node)).then(|| {
        let version = facts.cluster_version;
        let text = format!("nodes of this release serve no callers at cluster version {version}");
        let hint = "if older nodes still serve, roll the upgraded ones back. Otherwise run \
                    `twinkeep cluster raise-version --socket DATA_DIR/admin.sock` on one node";
        warning("migration-required", text, hint)
    })
}

pub(super) fn versions(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut versions = std::collections::BTreeMap::<&str, std::collections::BTreeSet<u64>>::new();
    for node in &facts.nodes {
        let Some(own) = &node.own else { continue };
        versions.entry(&own.version).or_default().insert(node.id);
        // A witness tells its peers alone.
        for peer in &own.peers {
            let is_silent = facts.nodes.iter().any(|n| n.id == peer.node && n.own.is_none());
            if is_silent && !peer.version.is_empty() {
                versions.entry(&peer.version).or_default().insert(peer.node);
            }
        }
    }
    if versions.len() > 1 {
        let each = versions.iter().map(|(version, nodes)| {
            let nodes: Vec<_> = nodes.iter().map(u64::to_string).collect();
            format!("{version} on {}", nodes.join(", "))
        });
        let text = format!("nodes run different software: {}", each.collect::<Vec<_>>().join("; "));
        found.push(warning("versions-differ", text, "finish the upgrade, one node at a time"));
    }
    let understood =
        facts.nodes.iter().filter_map(|n| n.own.as_ref()).map(|own| own.cluster_version_max).min();
    let present = facts.cluster_version;
    if let Some(newest) = understood.filter(|newest| *newest > present && versions.len() == 1) {
        let text =
            format!("the cluster version is {present}, but every reachable node supports {newest}");
        found.push(warning(
            "version-behind",
            text,
            "run `twinkeep cluster raise-version --yes` to enable the newer features",
        ));
    }
    found
}
