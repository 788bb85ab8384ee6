//! The finding that writes are unavailable.

use super::{Facts, Finding, Remedy, warning};

const NO_MAJORITY_REMEDY: &str = "start the unreachable nodes; if they are down, `twinkeep recover \
    keep-serving` on each surviving data node keeps keys usable";

pub(super) fn leader(facts: &Facts) -> Option<Finding> {
    let (all, voters_up, majority) = (facts.voters().count(), facts.voters_up(), facts.majority());
    let serves = facts.nodes.iter().any(|node| facts.completes_calls(node));
    let keys =
        if serves { "keys remain usable for their grace period" } else { "no key can be used" };
    if voters_up < majority {
        let text = format!(
            "writes are unavailable: {voters_up} of {all} voters are up, and {majority} are \
             needed; {keys}"
        );
        return Some(warning("no-majority", text, NO_MAJORITY_REMEDY));
    }
    if facts.nodes.iter().filter_map(|node| node.own.as_ref()).all(|own| own.is_sealed) {
        let text =
            "all reachable data nodes are sealed: no key can be used and writes are unavailable";
        return Some(warning(
            "all-sealed",
            text,
            Remedy::from("`twinkeep unseal`").see("incidents.md", "the seal"),
        ));
    }
    let mut running = facts.voters().filter(|node| !node.is_witness && node.counts());
    if running.all(|node| node.own.as_ref().is_some_and(|own| own.is_sealed)) {
        let text = format!("no running data voter is unsealed: {keys}, writes are blocked");
        return Some(warning("no-leader", text, "unseal or start a data node that votes"));
    }
    let is_missing = facts.leader.is_none();
    (is_missing || facts.survey.are_writes_blocked).then(|| {
        let hint = Remedy::from("check the nodes, disks and links that are named below")
            .see("runbook.md", "no-leader");
        let what = if is_missing { "no leader" } else { "no leader has a working majority" };
        warning("no-leader", format!("{what}: {keys}, writes are blocked"), hint)
    })
}
