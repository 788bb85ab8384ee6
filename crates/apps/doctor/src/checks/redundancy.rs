//! Findings about the losses that the voters do not survive, now or by their placement.

use super::{Facts, Finding, Node, note, progress, size, warning};
use crate::tolerance::{Lost, tolerances};

/// Reports zones whose loss would stop writes, and states that tolerate no further failure.
pub(super) fn slack(facts: &Facts) -> Vec<Finding> {
    let (all, voters_up, majority) = (facts.voters().count(), facts.voters_up(), facts.majority());
    if facts.leader.is_none() || voters_up < majority || !facts.nodes.iter().any(Node::serves) {
        return Vec::new();
    }
    if voters_up == majority && all > 1 {
        let text = format!(
            "no further failure can be tolerated: {voters_up} of {all} voters are up, and \
             {majority} are needed"
        );
        let hint = match voters_up == all {
            true if facts.is_single_zone => "add a third node",
            true => "admit more nodes: first a data node in another zone, then a witness",
            false => "restore the missing voters first",
        };
        return vec![warning("no-slack", text, hint)];
    }
    let mut found = Vec::new();
    let (zones, has_faults) = (facts.data_zones(), !progress::findings(facts).is_empty());
    for tolerance in tolerances(facts) {
        let Lost::Zone(zone) = &tolerance.lost else { continue };
        let is_meant = facts.majority_zone.as_ref() == Some(zone);
        if !tolerance.changes && !is_meant && zones.len() > 1 {
            let text = format!(
                "the loss of {} cannot be tolerated now: {}",
                tolerance.loss, tolerance.sentence
            );
            let serves_outside = |node: &Node| node.serves() && node.zone != *zone;
            let hint = match facts.voters().all(Node::votes) {
                true if !facts.voters().any(serves_outside) => {
                    "unseal or restore the data nodes outside this zone"
                }
                true if has_faults => "fix the links and disks outside this zone",
                true => "the zone has too many votes; add a voter or a witness outside it",
                false => "restore the missing nodes outside this zone",
            };
            found.push(warning("zone-needed", text, hint));
        } else if tolerance.changes && tolerance.slack == 0 {
            let text = format!(
                "without {}, no further failure can be tolerated: writes then need every \
                 remaining node",
                tolerance.loss
            );
            let hint = "this is inherent in the topology; after such a loss, protect the \
                        remaining nodes first";
            found.push(note("survivor-no-slack", text, hint));
        }
    }
    found
}

pub(super) fn topology(facts: &Facts) -> Vec<Finding> {
    if facts.is_single_zone {
        return size::limit(facts).into_iter().collect();
    }
    let mut found = Vec::new();
    let zones = facts.data_zones();
    if facts.voters().filter(|node| !node.is_witness).count() == 1 {
        found.push(warning(
            "one-copy",
            "only one data node votes: data stored only on that node is lost if its disk fails",
            "admit a data node in another zone",
        ));
        return found;
    }
    if facts.witness().is_none() && zones.len() > 1 {
        let text = match &facts.majority_zone {
            Some(zone) => format!(
                "two zones and no third site: manual failover for the preferred zone. If zone \
                 {zone} is lost, writes stop until an operator recovers the cluster; keys remain \
                 usable for their grace period"
            ),
            None => {
                "two zones and no third site: writes may stop if either zone is lost".to_owned()
            }
        };
        found.push(note(
            "two-places",
            text,
            "add a witness at a third site for automatic failover from either zone",
        ));
    }
    for zone in zones {
        let mut voters = facts.voters().filter(|node| node.zone == zone && !node.is_witness);
        if let (Some(only), None) = (voters.next(), voters.next()) {
            let text = format!(
                "zone {zone} has one voter, node {}: restarting it takes the zone out of sync",
                only.id
            );
            found.push(
                note("lone-voter", text, "add a second data node to the zone").with_node(only.id),
            );
        }
    }
    found
}
