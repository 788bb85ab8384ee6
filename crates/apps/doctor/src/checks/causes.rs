//! Links findings to their cause, so that people see one warning for one failure.

use twinkeep_core::health::Disk;

use super::super::facts::{Facts, Mode, Node};
use super::{Finding, Remedy, warning};

/// The findings which say that writes are unavailable.
const OUTAGES: [&str; 3] = ["no-majority", "all-sealed", "no-leader"];

/// Adds a finding for each lost zone, and marks the consequences of lost zones and voters, and of
/// partial failures.
pub(crate) fn group_by_cause(facts: &Facts, findings: &mut Vec<Finding>) {
    for zone in facts.data_zones() {
        let nodes: Vec<_> = facts.nodes.iter().filter(|node| node.zone == zone).collect();
        // Without a leader, no node reports another as down.
        if facts.is_single_zone || nodes.iter().any(|node| node.counts()) {
            continue;
        }
        let has_voters = nodes.iter().any(|node| node.is_voter);
        mark(findings, "zone-down", |finding| match finding.code {
            "dead-voter" | "node-silent" | "node-unknown" | "node-behind" => {
                nodes.iter().any(|node| finding.node == Some(node.id))
            }
            "degraded" => facts.mode.missing() == Some(zone),
            "preferred-not-leading" => facts.preferred_zone.as_deref() == Some(zone),
            "no-slack" | "zone-needed" => has_voters,
            _ => false,
        });
        let at = findings.iter().take_while(|finding| OUTAGES.contains(&finding.code)).count();
        findings.insert(at, zone_down(facts, zone, &nodes));
    }
    if findings.iter().any(|finding| finding.code == "dead-voter") {
        mark(findings, "dead-voter", |finding| matches!(finding.code, "no-slack" | "zone-needed"));
    }
    let survey = &facts.survey;
    let is_slow = |node| survey.disks.contains_key(&node) || survey.lagging.contains(&node);
    mark_effects(facts, findings, "node-slow", is_slow);
    // A link of the witness explains none of these, and the witness could invent one.
    let witnesses = || facts.nodes.iter().filter(|node| node.is_witness);
    let links = || survey.links.iter().filter(|link| !witnesses().any(|w| link.touches(w.id)));
    mark_effects(facts, findings, "link-broken", |node| links().any(|link| link.touches(node)));
    if !survey.links.is_empty() {
        mark(findings, "link-broken", |finding| finding.code == "zone-needed");
    }
}

/// Marks what follows from a partial failure of the nodes that it `affects`.
fn mark_effects(
    facts: &Facts,
    findings: &mut [Finding],
    cause: &'static str,
    affects: impl Fn(u64) -> bool,
) {
    let affected = || facts.nodes.iter().filter(|node| affects(node.id));
    let is_affected = |zone: Option<&str>| affected().any(|node| Some(&*node.zone) == zone);
    let hangs = |node| facts.survey.disks.get(&node) == Some(&Disk::Hung);
    mark(findings, cause, |finding| match finding.code {
        "state-old" | "node-behind" => finding.node.is_some_and(&affects),
        "slow-disk" | "node-deaf" => cause == "node-slow" && finding.node.is_some_and(&affects),
        "audit-out" => finding.node.is_some_and(|node| cause == "node-slow" && hangs(node)),
        "degraded" | "recovering" => is_affected(facts.mode.missing()),
        "preferred-not-leading" => is_affected(facts.preferred_zone.as_deref()),
        "zone-needed" => affected().any(|node| node.is_voter),
        _ => false,
    });
}

fn mark(findings: &mut [Finding], cause: &'static str, follows: impl Fn(&Finding) -> bool) {
    for finding in findings.iter_mut().filter(|finding| follows(finding)) {
        finding.caused_by.get_or_insert(cause);
    }
}

fn zone_down(facts: &Facts, zone: &str, nodes: &[&Node]) -> Finding {
    let (all, up, majority) = (facts.voters().count(), facts.voters_up(), facts.majority());
    let labels: Vec<_> = nodes.iter().map(|node| node.label()).collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    let mut text = format!("zone {zone} is unreachable: {noun} {}", labels.join(", "));
    if up < majority {
        let action = "restart the zone's nodes; if a majority is permanently lost, run `twinkeep \
                      recover plan`";
        return warning(
            "zone-down",
            text,
            Remedy::from(action).see("incidents.md", "loss of a zone and the witness"),
        );
    }
    text += &format!(". Only {up} of {all} voters are up, and writes need {majority}");
    if matches!(&facts.mode, Mode::Degraded(missing) if missing == zone) {
        text += ". New writes are stored in only one zone";
    }
    let action = "restart the zone's nodes, and keep all other nodes running meanwhile";
    warning("zone-down", text, Remedy::from(action).see("runbook.md", "zone-down"))
}
