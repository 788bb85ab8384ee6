//! The finding that writes are unavailable.

use super::{Finding, Remedy, warning};
use crate::verdict::{Outage, Verdict};

const NO_MAJORITY_REMEDY: &str = "start the unreachable nodes; if they are down, `twinkeep recover \
    keep-serving` on each surviving data node keeps keys usable";

pub(super) fn finding(verdict: &Verdict) -> Option<Finding> {
    let keys = match verdict.service.keys_usable {
        true => "keys remain usable for their grace period",
        false => "no key can be used",
    };
    let blocked = |cause| format!("{cause}: {keys}, writes are blocked");
    let check = Remedy::from("check the nodes, disks and links that are named below")
        .see("runbook.md", "no-leader");
    Some(match verdict.outage? {
        Outage::NoMajority { up, all, needed } => {
            let text = format!(
                "writes are unavailable: {up} of {all} voters are up, and {needed} are needed; \
                 {keys}"
            );
            warning("no-majority", text, NO_MAJORITY_REMEDY)
        }
        Outage::AllSealed => warning(
            "all-sealed",
            "all reachable data nodes are sealed: no key can be used and writes are unavailable",
            Remedy::from("`twinkeep unseal`").see("incidents.md", "the seal"),
        ),
        Outage::NoUnsealedVoter => warning(
            "no-leader",
            blocked("no running data voter is unsealed"),
            "unseal or start a data node that votes",
        ),
        Outage::NoLeader => warning("no-leader", blocked("no leader"), check),
        Outage::NoWorkingMajority => {
            warning("no-leader", blocked("no leader has a working majority"), check)
        }
    })
}
