//! Findings about links, disks and voters that fail while their nodes are running.

use twinkeep_core::health::{Disk, Survey};

use super::{Facts, Finding, Remedy, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Survey { disks, lagging, .. } = &facts.survey;
    let disks = disks.iter().map(|(node, disk)| match disk {
        Disk::Hung => (node, "has a disk that hangs, so it cannot store writes or serve calls"),
        _ => (node, "has a slow disk, which delays writes and elections"),
    });
    let is_up = |id: &&u64| facts.nodes.iter().any(|node| node.id == **id && node.counts());
    let lagging = lagging.iter().filter(is_up).map(|node| (node, "does not keep up with writes"));
    let slow = disks.chain(lagging).map(|(node, text)| {
        let remedy = Remedy::from("check its disk, CPU and network").see("runbook.md", "node-slow");
        warning("node-slow", text, remedy).with_subject(*node)
    });
    links(facts).into_iter().chain(slow).collect()
}

/// Returns one finding for all links, since one firewall rule or switch usually breaks several.
fn links(facts: &Facts) -> Option<Finding> {
    let only_links = Survey { links: facts.survey.links.clone(), ..Survey::default() };
    let faults = only_links.faults(|_| true, |node| facts.label(node));
    let action = "check the firewall rules for the peer port, packet loss and the MTU between \
                  these hosts";
    let remedy = Remedy::from(action).see("runbook.md", "link-broken");
    (!faults.is_empty()).then(|| warning("link-broken", faults.join("; "), remedy))
}
