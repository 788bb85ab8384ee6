//! Findings about zones that are out of sync, drained, or preferred without the leader.

use super::{Facts, Finding, Mode, Node, Remedy, warning};

pub(super) fn replication(facts: &Facts) -> Option<Finding> {
    let since = match facts.mode_since.as_str() {
        "" => String::new(),
        since => format!(" since {since}"),
    };
    match &facts.mode {
        Mode::Sync | Mode::Unknown => None,
        Mode::Degraded(zone) => Some(warning(
            "degraded",
            format!(
                "writes are committed without zone {zone}{since}: new writes are stored in only \
                 one zone"
            ),
            Remedy::from(zone_remedy(facts, zone)).see("runbook.md", "zone-not-counted-on"),
        )),
        Mode::Recovering(zone) => Some(warning(
            "recovering",
            format!("zone {zone} is catching up{since}, and is not in sync yet"),
            Remedy::from("wait, and investigate if this takes minutes")
                .see("runbook.md", "zone-not-counted-on"),
        )),
    }
}

fn zone_remedy(facts: &Facts, zone: &str) -> String {
    if !facts.voters().filter(|node| node.zone == zone).all(Node::counts) {
        return "restore the zone".to_owned();
    }
    format!(
        "the zone is up, but waits for up to ten minutes if it failed repeatedly; if the cause is \
         fixed, end the wait with `twinkeep zone undrain {zone}`"
    )
}

pub(super) fn leadership(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    let leads_in = facts.leader.and_then(|leader| facts.zone_of(leader));
    if let Some(zone) = &facts.drained_zone {
        let where_to = if leads_in == Some(zone) { ", but still has the leader" } else { "" };
        let text = format!("zone {zone} is drained since {}{where_to}", facts.drained_since);
        found.push(warning(
            "zone-drained",
            text,
            format!("run `twinkeep zone undrain {zone}` once the zone's hosts are back"),
        ));
    }
    let home =
        facts.preferred_zone.as_ref().filter(|zone| facts.drained_zone.as_ref() != Some(*zone));
    if let (Some(home), Some(leads_in)) = (home, leads_in)
        && leads_in != home
    {
        let text = format!("zone {home} is preferred, but the leader is in zone {leads_in}");
        let hint = "leadership moves back once both zones have been in sync for a while; \
                    otherwise check the preferred zone for missing nodes";
        found.push(warning("preferred-not-leading", text, hint));
    }
    found
}
