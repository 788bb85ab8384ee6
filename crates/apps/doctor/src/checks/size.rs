//! Findings about small clusters: what the size does not survive, and what a lost host would take
//! with it.

use super::super::facts::Facts;
use super::{Finding, Remedy, note, warning};

/// Describes a cluster that is in one zone by design. Two voters get the warning `no-slack`
/// instead.
pub(super) fn limit(facts: &Facts) -> Option<Finding> {
    let (code, text, action) = match facts.voters().count() {
        1 => (
            "one-node",
            "the cluster has one node: calls fail while it is down, and only a backup survives \
             the loss of its disk",
            "to survive the loss of a node, add two more",
        ),
        2 => return None,
        _ => (
            "one-zone",
            "all nodes are in one zone: calls fail while that zone is down, and only a backup \
             survives its loss",
            "to survive the loss of a zone, add a second zone and a witness",
        ),
    };
    Some(note(code, text, Remedy::from(action).see("grow.md", "")))
}

/// Reports operator keys and backups that are stored on a node's host.
pub(super) fn on_host(facts: &Facts) -> Vec<Finding> {
    let reports = || facts.nodes.iter().filter_map(|node| Some((node.id, node.own.as_ref()?)));
    let mut found = Vec::new();
    for (id, own) in reports().filter(|(_, own)| !own.operator_key_files.is_empty()) {
        let (text, action) = match own.operator_key_files.iter().any(|path| path.ends_with('/')) {
            true => (
                "has setup's recovery directory on its host, where it would be lost with the host, \
                 and where an intruder could copy it",
                "store the whole directory on another machine, because a restore needs its \
                 operator keys, recovery bundle and shares; then delete the directory on the host",
            ),
            false => (
                "has operator keys on its host, where an intruder could decrypt every backup with \
                 them",
                "store the keys on another machine, and delete them on the host",
            ),
        };
        let action = format!(
            "{action}; if that is done already, the node cannot search the path: remove \
             `doctor.operator-key-files`"
        );
        let files = format!(": {}", own.operator_key_files.join(", "));
        found.push(
            warning("operator-keys-on-host", text, action).with_detail(files).with_subject(id),
        );
    }
    if !facts.dev && reports().any(|(_, own)| own.backup_on_host) {
        let text = "backups are stored on a node's own host, and would be lost with that host";
        let action = "back up to a bucket or a network file system; if you copy the directory \
                      yourself, set `doctor.backup-copied-off-host`";
        found.push(warning("backup-on-host", text, Remedy::from(action).see("backups.md", "")));
    }
    found
}
