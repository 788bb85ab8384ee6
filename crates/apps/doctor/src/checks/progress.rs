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
    links(facts).into_iter().chain(slow).chain(delayed_erasure(facts)).collect()
}

fn delayed_erasure(facts: &Facts) -> Option<Finding> {
    let awaited = facts.nodes.iter().find_map(|node| node.own.as_ref()?.erasure_waits_for)?;
    let text = format!(
        "deleted key material stays in the leader's files while node {} catches up, for up to an \
         hour",
        facts.label(awaited)
    );
    let remedy = Remedy::from("wait, or stop that node to erase it within minutes");
    Some(warning("erasure-delayed", text, remedy.see("runbook.md", "node-behind")))
}

/// Returns one finding for all links, since one firewall rule or switch usually breaks several.
fn links(facts: &Facts) -> Option<Finding> {
    let only_links = Survey { links: facts.survey.links.clone(), ..Survey::default() };
    let faults = only_links.faults(|_| true, |node| facts.label(node));
    let network = "check the firewall rules for the peer port, packet loss and the MTU between \
                   these hosts";
    let links = &facts.survey.links;
    let is_common = |node: &u64| links.len() > 1 && links.iter().all(|link| link.touches(*node));
    // To its peers, a paused process looks like a host that is cut off.
    let action = match facts.nodes.iter().map(|node| node.id).find(is_common) {
        Some(node) => format!(
            "check whether node {} is or was paused or short of CPU; otherwise {network}",
            facts.label(node)
        ),
        None => network.to_owned(),
    };
    let remedy = Remedy::from(action).see("runbook.md", "link-broken");
    (!faults.is_empty()).then(|| warning("link-broken", faults.join("; "), remedy))
}

#[cfg(test)]
mod tests {
    use twinkeep_core::health::{BrokenLink, LinkFault};

    use super::super::tests::healthy;
    use super::*;

    #[test]
    fn node_at_the_end_of_every_broken_link_may_be_paused() {
        let remedy = |ends: &[(u64, u64)]| {
            let link =
                |&(from, to)| BrokenLink { from, to, is_mutual: false, fault: LinkFault::Down };
            let mut facts = healthy();
            facts.survey.links = ends.iter().map(link).collect();
            format!("{:?}", links(&facts).unwrap())
        };
        assert!(remedy(&[(1, 3), (2, 3)]).contains("check whether node 3"));
        assert!(!remedy(&[(1, 3), (2, 4)]).contains("paused"));
        assert!(!remedy(&[(1, 3)]).contains("paused"));
    }
}
