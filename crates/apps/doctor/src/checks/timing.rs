//! Whether the nodes run the cluster's timing profile, and whether the links suit it.

use twinkeep_core::timing::TimingProfile;

use super::peers::{PEER_SAMPLE_AGE_MAX_MS, pairs};
use super::{Facts, Finding, Node, note, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = slow_links(facts);
    found.extend(facts.nodes.iter().filter_map(|node| pending_restart(facts, node)));
    if facts.timing_profile == TimingProfile::WideArea {
        found.push(note(
            "wide-area-timing",
            "the timing profile is wide-area: writes pause for about 3 s when the leader's zone \
             fails",
            "if all nodes are within 30 ms of each other, `twinkeep cluster set-timing default`",
        ));
    }
    found
}

fn pending_restart(facts: &Facts, node: &Node) -> Option<Finding> {
    let (id, wanted) = (node.id, facts.timing_profile);
    let running = running_profile(facts, node).filter(|running| *running != wanted)?;
    Some(
        warning(
            "timing-restart",
            format!("still runs the {running} timing profile, but the cluster's is {wanted}"),
            "restart the node; with several, wait until each \
             is unsealed before restarting the next, and restart the leader last",
        )
        .with_subject(id),
    )
}

/// Returns the profile that a node runs. A witness is known only by its peers' reports.
fn running_profile(facts: &Facts, node: &Node) -> Option<TimingProfile> {
    if let Some(own) = &node.own {
        return Some(own.timing_profile);
    }
    let reports = facts.nodes.iter().flat_map(|other| &other.own).flat_map(|own| &own.peers);
    let recent =
        reports.filter(|peer| peer.node == node.id && peer.read_ago_ms <= PEER_SAMPLE_AGE_MAX_MS);
    recent.min_by_key(|peer| peer.read_ago_ms).map(|peer| peer.timing_profile)
}

fn slow_links(facts: &Facts) -> Vec<Finding> {
    let profile = facts.timing_profile;
    let limit = profile.round_trip_max();
    let mut remedy = "check the network between the nodes and the load on their hosts; zones \
                      should be within a few milliseconds of each other"
        .to_owned();
    if profile == TimingProfile::Default {
        remedy += "; for a distant witness, `twinkeep cluster set-timing wide-area`";
    }
    let links = pairs(facts, |peer| peer.round_trip_us).into_iter();
    let slow = links.filter(|(_, _, us)| u128::from(*us) > limit.as_micros());
    slow.map(|(one, other, us)| {
        let text = format!(
            "the link between nodes {one} and {other} is too slow for the Raft timeouts: the \
             round-trip time is {} ms, and the {profile} timing profile allows {} ms",
            us / 1000,
            limit.as_millis()
        );
        warning("slow-link", text, remedy.as_str())
    })
    .collect()
}
