//! Lists a cluster's faults, and the losses that it would not survive.

use super::{Member, Observed, Outage, Service};
use crate::mode::Mode;

/// Describes each fault, the most serious first. The list is empty only for a healthy cluster.
pub(super) fn faults(
    cluster: &Observed<'_>,
    service: Service,
    outage: Option<Outage>,
) -> Vec<String> {
    let mut faults = Vec::from_iter(outage.map(|outage| describe(cluster, outage)));
    faults.extend(node_faults(cluster));
    // In an outage, these would only repeat its effects.
    if outage.is_none() {
        let survey = cluster.survey;
        faults.extend(list(cluster, "stale", |node| survey.stale.contains(&node.id)));
        faults.extend(list(cluster, "not voting yet", |node| survey.abstaining.contains(&node.id)));
        faults.extend(risks(cluster));
    }
    if !cluster.is_single_zone {
        faults.extend(replication(cluster, faults.is_empty()));
    } else if faults.is_empty() && cluster.voters().count() == 2 {
        faults.push("writes would stop without either of the two voters".to_owned());
    }
    if !service.keys_usable {
        let any = |what| cluster.members.iter().any(|node| node.reports(what));
        let needs_unseal = any(|own| own.is_sealed) && !any(|own| own.is_unconfirmed);
        let command = if needs_unseal { "unseal" } else { "doctor" };
        faults.insert(0, format!("no node can use keys: see `twinkeep {command}`"));
    }
    faults
}

/// Describes what a healthy cluster survives.
pub(super) fn without_faults(cluster: &Observed<'_>) -> String {
    match (cluster.is_single_zone, needed_by_design(cluster)) {
        (true, _) if cluster.voters().count() == 1 => {
            "a single node; it has no failover, and only a backup survives the loss of its disk"
                .to_owned()
        }
        (true, Some(zone)) => {
            format!("every node is up, and any one node may be lost, but not zone {zone}")
        }
        (false, Some(zone)) => {
            format!("every node is up; without a third site, writes stop if zone {zone} is lost")
        }
        (_, None) => "every node is up, and any one zone may be lost".to_owned(),
    }
}

fn describe(cluster: &Observed<'_>, outage: Outage) -> String {
    match outage {
        Outage::NoMajority { up, all, needed } if cluster.has_leader => {
            format!("no majority: {up} of {all} voters are up and {needed} are needed")
        }
        Outage::AllSealed | Outage::NoUnsealedVoter if cluster.has_leader => {
            "no running data voter is unsealed".to_owned()
        }
        Outage::NoWorkingMajority => "no leader has a working majority".to_owned(),
        _ => "no leader".to_owned(),
    }
}

/// Returns `what`, followed by the chosen members; `None` if there are none.
fn list(cluster: &Observed<'_>, what: &str, chosen: impl Fn(&Member) -> bool) -> Option<String> {
    let chosen = cluster.members.iter().filter(|node| chosen(node));
    let labels: Vec<_> = chosen.map(|node| &*node.label).collect();
    (!labels.is_empty()).then(|| format!("{what}: {}", labels.join(", ")))
}

fn node_faults(cluster: &Observed<'_>) -> Vec<String> {
    let survey = cluster.survey;
    let label = |id: u64| {
        let node = cluster.members.iter().find(|node| node.id == id);
        node.map_or_else(|| id.to_string(), |node| node.label.clone())
    };
    let is_down = |node: &Member| node.is_up == Some(false);
    // A bad disk is listed itself, and explains a blocked audit log or a missing response.
    let has_bad_disk = |node: &Member| survey.disks.contains_key(&node.id);
    let lists = [
        list(cluster, "silent", is_down),
        list(cluster, "slow disk or link", |n| survey.lagging.contains(&n.id) && !is_down(n)),
        list(cluster, "disk full", |node| survey.full.contains(&node.id)),
        list(cluster, "sealed", Member::is_sealed),
        list(cluster, "disk not confirmed", |node| node.reports(|own| own.is_unconfirmed)),
        list(cluster, "serving no callers until `twinkeep cluster raise-version --socket`", |n| {
            n.reports(|own| own.needs_migration)
        }),
        list(cluster, "promotion pending", |node| node.is_promotion_pending),
        list(cluster, "audit log accepts no records", |node| {
            node.reports(|own| own.is_audit_blocked) && !has_bad_disk(node)
        }),
        list(cluster, "not responding to callers", |node| {
            !node.is_witness && node.own.is_none() && !is_down(node) && !has_bad_disk(node)
        }),
        list(cluster, "status unknown", |node| node.is_witness && node.is_up.is_none()),
    ];
    survey.faults(|_| true, label).into_iter().chain(lists.into_iter().flatten()).collect()
}

/// Returns the zone that writes need because of the cluster's layout, which is no fault.
fn needed_by_design<'a>(cluster: &'a Observed<'_>) -> Option<&'a str> {
    match cluster.is_single_zone {
        true => cluster.members.first().map(|node| &*node.zone),
        false => cluster.majority_zone,
    }
}

/// Names the zones whose loss would stop writes or the use of keys.
fn risks(cluster: &Observed<'_>) -> Vec<String> {
    let mut risks = Vec::new();
    let mut needed = cluster.zones_of(|_| true);
    needed.retain(|zone| !cluster.has_majority_without(zone));
    if needed.iter().any(|zone| Some(*zone) != needed_by_design(cluster)) {
        risks.push(format!("writes would stop without zone {}", needed.join(" or ")));
    }
    if let [only] = cluster.zones_of(Member::uses_keys)[..]
        && !needed.contains(&only)
    {
        risks.push(format!("no key could be used without zone {only}"));
    }
    risks
}

/// Describes a zone that writes do not wait for. Without any other fault, it is on probation.
fn replication(cluster: &Observed<'_>, is_only_fault: bool) -> Vec<String> {
    let since = cluster.mode_since.map(|since| format!(" since {since}")).unwrap_or_default();
    match &cluster.mode {
        Mode::Sync | Mode::Unknown => Vec::new(),
        Mode::Recovering(zone) => vec![format!("{zone} is catching up{since}")],
        Mode::Degraded(zone) => {
            let mut faults = vec![format!("writes are committed without {zone}{since}")];
            faults.extend(is_only_fault.then(|| {
                format!("the zone is up: `twinkeep zone undrain {zone}` ends its probation")
            }));
            faults
        }
    }
}
