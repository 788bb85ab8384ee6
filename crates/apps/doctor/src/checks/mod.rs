//! Derives findings from the collected [`Facts`]. No I/O.

mod audit;
mod backups;
mod callers;
pub(crate) mod causes;
mod dependencies;
mod expiring;
mod external;
mod hsms;
mod jobs;
pub(crate) mod key_policies;
mod progress;
mod root_age;
mod root_ceremony;
mod rotation;
mod settings;
mod shared_backup;
mod size;
mod timing;

use twinkeep_cli_base::ui::output::{plain, time};
use twinkeep_client::v1;

use super::facts::{Certificate, Facts, Machine, Mode, Node, NodeReport};
use super::finding::{Finding, Level, Remedy, note, warning};
use super::tolerance::{Lost, tolerances};

/// Clock skew above this is reported.
const CLOCK_SKEW_WARNING_MS: u64 = 1_000;
/// Above this skew a clock is not trusted: under a leader with such a clock, the cluster time stops
/// advancing.
const CLOCK_SKEW_MAX_MS: u64 = 5_000;
/// The minimum number of sync samples for a meaningful p99.
const P99_SAMPLES_MIN: u64 = 100;
/// A disk with less free space, in percent, is reported. Matches the alert `disk-fills`.
const FREE_PERCENT_MIN: u64 = 10;
/// A node that lags by more log entries is reported. Matches the alert `node-behind`.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// The minimum number of operators who hold the recovery bundle.
const OPERATORS_MIN: u32 = 2;

/// Older measurements of a peer are ignored as stale.
const PEER_SAMPLE_AGE_MAX_MS: u64 = 5_000;

const DAY_S: u64 = 24 * 3600;

/// Returns all findings, warnings first.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut all = Vec::from_iter(migration(facts));
    // Until then, the remedies for a needed zone and for mixed releases would be wrong.
    let is_migrated = all.is_empty();
    all.extend(leader(facts));
    all.extend(progress::findings(facts));
    all.extend(facts.nodes.iter().flat_map(|node| node_findings(facts, node)));
    all.extend(hsms::findings(facts));
    all.extend(external::findings(facts));
    all.extend(dependencies::findings(facts));
    all.extend(audit::findings(facts));
    all.extend(backups::finding(facts));
    all.extend(backups::log_findings(facts));
    all.extend(size::on_host(facts));
    all.extend(slack(facts).into_iter().filter(|_| is_migrated));
    all.extend(replication(facts));
    all.extend(leadership(facts));
    all.extend(topology(facts));
    all.extend(clocks(facts));
    all.extend(cluster_clock(facts));
    all.extend(deletions_held(facts));
    all.extend(secret_keys(facts));
    all.extend(instances(facts));
    all.extend(callers::finding(facts));
    all.extend(key_policies::findings(facts));
    all.extend(rotation::findings(facts));
    all.extend(jobs::findings(facts));
    all.extend(timing::findings(facts));
    all.extend(settings::findings(facts));
    all.extend(versions(facts).into_iter().filter(|_| is_migrated));
    all.extend(facts.certificates.iter().filter_map(|c| certificate(c, None, facts.now_unix)));
    all.extend(expiring::findings(facts));
    all.extend(root_age::finding(facts));
    all.extend(root_ceremony::findings(facts));
    all.extend(operators(facts).or_else(|| bundle(facts)));
    all.sort_by_key(|finding| finding.level);
    all
}

const NO_MAJORITY_REMEDY: &str = "start the unreachable nodes; if they are down, `twinkeep recover \
    keep-serving` on each surviving data node keeps keys usable";

fn leader(facts: &Facts) -> Option<Finding> {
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

fn node_findings(facts: &Facts, node: &Node) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(unreachable_node(facts, node));
    let sent = node.snapshot_percent.filter(|_| node.is_up == Some(true));
    let behind = node.behind.filter(|behind| *behind > LAG_ENTRIES_MAX);
    let lag = sent.map(|percent| format!("is receiving a snapshot: {percent}%"));
    if let Some(text) = lag.or(behind.map(|count| format!("is {count} committed entries behind"))) {
        found.push(
            warning("node-behind", text, Remedy::page("runbook.md", "node-behind"))
                .with_subject(node.id),
        );
    }
    found.extend(node.own.iter().flat_map(|own| state_findings(node.id, own)));
    if let Some((machine, teller)) = machine_of(facts, node) {
        found.extend(disk_findings(node.id, machine, teller));
        let certificates = machine.certificates.iter();
        found.extend(certificates.filter_map(|c| certificate(c, Some(node.id), facts.now_unix)));
    }
    found
}

/// Returns a node's machine status and the report that it comes from: the node's own, or for a
/// witness that of the peer with the most recent contact.
fn machine_of<'a>(facts: &'a Facts, node: &'a Node) -> Option<(&'a Machine, &'a NodeReport)> {
    if let Some(own) = &node.own {
        return Some((&own.machine, own));
    }
    let tellers = facts.nodes.iter().filter_map(|other| other.own.as_ref());
    let readings = tellers.flat_map(|teller| teller.peers.iter().map(move |peer| (peer, teller)));
    let node_findings = readings
        .filter(|(peer, _)| peer.node == node.id && peer.read_ago_ms <= PEER_SAMPLE_AGE_MAX_MS);
    let (peer, teller) = node_findings.min_by_key(|(peer, _)| peer.read_ago_ms)?;
    Some((peer.machine.as_ref()?, teller))
}

fn unreachable_node(facts: &Facts, node: &Node) -> Option<Finding> {
    let id = node.id;
    if node.is_up.is_none() {
        let text = format!("no reachable node knows the status of node {id}");
        let hint = "check that the node is running on its host, and start it if not";
        return Some(warning("node-unknown", text, hint).with_node(id));
    }
    if node.is_up == Some(true) {
        let is_deaf = !node.is_witness && node.own.is_none();
        return is_deaf.then(|| {
            let text = "is reachable by its peers but does not respond to callers";
            warning(
                "node-deaf",
                text,
                format!("check the logs: `journalctl -u twinkeepd` on node {id}"),
            )
            .with_subject(id)
        });
    }
    let heard = facts.nodes.iter().filter_map(|other| other.own.as_ref());
    let reading = heard.flat_map(|own| &own.peers).filter(|peer| peer.node == id);
    let since = reading.map(|peer| peer.read_ago_ms / 1000).min();
    let since = since.map(|s| format!(", last seen {s} s ago")).unwrap_or_default();
    let (all, voters_up) = (facts.voters().count(), facts.voters_up());
    let remedy = match voters_up < facts.majority() {
        // Without a majority, the membership cannot change.
        true => Remedy::from(
            "restart the node; if a majority is permanently lost, recover the cluster from the \
             remaining nodes with `twinkeep recover plan`",
        )
        .see("incidents.md", "loss of a zone and the witness"),
        false => Remedy::from(format!(
            "restart the node; if it is permanently lost, run `twinkeep cluster remove {id} \
             --yes` and admit a replacement"
        )),
    };
    if !node.is_voter {
        let text = format!("node {id}, a serving learner, is unreachable{since}");
        return Some(warning("node-silent", text, remedy).with_node(id));
    }
    let text =
        format!("is unreachable{since}, and is still a voter: {voters_up} of {all} voters are up");
    Some(warning("dead-voter", text, remedy).with_subject(id))
}

fn state_findings(id: u64, own: &NodeReport) -> Vec<Finding> {
    let mut found = Vec::new();
    if own.is_sealed {
        let cause = if own.seal.sealed_by_operator { " by an operator" } else { "" };
        let text = format!("is sealed{cause}: it cannot use keys or become leader");
        let hint = match own.seal.needs.as_str() {
            "" => "`twinkeep unseal`".to_owned(),
            needs => format!("`twinkeep unseal`, with {}", plain(needs)),
        };
        found.push(warning("node-sealed", text, hint).with_subject(id));
    }
    if !own.seal.problem.is_empty() {
        let text = format!("auto-unseal on node {id}");
        found.push(
            warning("auto-unseal-failed", text, Remedy::page("auto-unseal.md", "troubleshooting"))
                .with_detail(format!(": {}", plain(&own.seal.problem)))
                .with_node(id),
        );
    }
    if !own.is_disk_confirmed {
        let text = "cannot use keys: since it started, no peer has confirmed that its disk was \
                    not rolled back";
        let hint = Remedy::from(
            "start other nodes; if they are lost and the disk was not restored from a copy, run \
             `twinkeep recover override` on the node's host",
        )
        .see("incidents.md", "loss of a zone and the witness");
        found.push(warning("disk-unconfirmed", text, hint).with_subject(id));
    }
    if own.keep_serving_s > 0 {
        let text = format!(
            "uses keys without a quorum for {} more minutes, by an operator's override: it misses \
             revocations if the other voters are running",
            own.keep_serving_s.div_ceil(60)
        );
        let hint =
            Remedy::from("restore the quorum, or repeat `twinkeep recover keep-serving` in time")
                .see("incidents.md", "loss of a zone and the witness");
        found.push(warning("kept-serving", text, hint).with_subject(id));
    }
    if !own.takes_part {
        let text = "does not vote: since it started, it has not reached enough peers, or none \
                    that stayed up throughout";
        let hint = Remedy::from(
            "start the other zone; if that zone is lost and the cluster was not recovered without \
             this node, run `twinkeep recover override` on the node's host",
        )
        .see("incidents.md", "loss of a zone and the witness");
        found.push(warning("takes-no-part", text, hint).with_subject(id));
    }
    if !own.audit_problem.is_empty() {
        let text = format!(
            "refuses calls because its audit log accepts no records: {}",
            own.audit_problem
        );
        found.push(
            warning(
                "audit-out",
                text,
                "free or repair the node's disk, and restart the node if it does not resume",
            )
            .with_subject(id),
        );
    }
    if own.audit_segments_lost > 0 {
        let text = format!(
            "audit segments of node {id} were deleted or truncated, and their records are lost"
        );
        let remedy = "find out who did it; `twinkeep audit verify` on the node shows the gap. To \
                      clear this warning, delete audit.gaps in the node's data directory and \
                      restart the node";
        found.push(warning("audit-gap", text, remedy).with_node(id));
    }
    if !own.is_fresh {
        let text = "has had no leader contact for longer than the freshness lease, so it does not \
                    see newly disabled keys";
        found.push(
            warning("state-old", text, Remedy::page("runbook.md", "state-old")).with_subject(id),
        );
    }
    found
}

/// Judges a disk by the timers of any node: the heartbeat interval is the same on all.
fn disk_findings(id: u64, machine: &Machine, timers: &NodeReport) -> Vec<Finding> {
    let mut found = Vec::new();
    let sync_max_us = 2 * timers.heartbeat_ms * 1000;
    if machine.log_syncs >= P99_SAMPLES_MIN && machine.log_sync_p99_us > sync_max_us {
        let (p99, max) = (machine.log_sync_p99_us / 1000, sync_max_us / 1000);
        let text = format!(
            "the disk of node {id} is slow, which delays writes: p99 log sync latency is {p99} ms \
             or more, over the limit of {max} ms"
        );
        found.push(
            warning(
                "slow-disk",
                text,
                Remedy::from("put the Raft log on a dedicated disk")
                    .see("runbook.md", "log-sync-slow"),
            )
            .with_node(id),
        );
    }
    let (size, free) = machine.disk;
    if size > 0 && free < size / 100 * FREE_PERCENT_MIN {
        let text = format!(
            "the disk of node {id} is filling up: {} of {} MiB are free",
            free >> 20,
            size >> 20
        );
        found.push(
            warning("disk-fills", text, Remedy::page("runbook.md", "disk-fills")).with_node(id),
        );
    }
    found
}

/// Reports zones whose loss would stop writes, and states that tolerate no further failure.
fn slack(facts: &Facts) -> Vec<Finding> {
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

fn replication(facts: &Facts) -> Option<Finding> {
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

fn leadership(facts: &Facts) -> Vec<Finding> {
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

fn topology(facts: &Facts) -> Vec<Finding> {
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

fn clocks(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for (one, other, apart_ms) in pairs(facts, |peer| peer.clock_ahead_ms.unsigned_abs()) {
        if apart_ms <= CLOCK_SKEW_WARNING_MS {
            continue;
        }
        let seconds = apart_ms / 1000;
        let bound = CLOCK_SKEW_MAX_MS / 1000;
        let effect = match apart_ms > CLOCK_SKEW_MAX_MS {
            true => format!(
                "more than {bound} s: a leader with a wrong clock stalls the cluster time, so \
                 nothing expires and no scheduled task runs"
            ),
            false => format!("and at {bound} s the cluster time may stall"),
        };
        let text = format!("the clocks of nodes {one} and {other} are {seconds} s apart, {effect}");
        found.push(warning(
            "clocks-apart",
            text,
            "synchronize both hosts with the same time servers (chrony)",
        ));
    }
    let paused = facts.nodes.iter().filter(|n| n.own.as_ref().is_some_and(|own| own.may_be_paused));
    let paused: Vec<_> = paused.map(|node| node.id.to_string()).collect();
    if !paused.is_empty() {
        let text = format!(
            "nodes that cannot detect when their VM is paused: {}. A paused VM may use a key \
             based on state older than its freshness lease, until its wall clock is corrected",
            paused.join(", ")
        );
        let hint = "do not suspend or migrate these VMs while revocations must be guaranteed";
        found.push(note("pauses-unknown", text, hint));
    }
    found
}

/// Reports a replicated clock that is ahead of every data node's wall clock.
fn cluster_clock(facts: &Facts) -> Option<Finding> {
    let current =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).filter(|own| own.is_fresh);
    let ahead_ms =
        current.map(|own| own.cluster_clock_ahead_ms).min().filter(|ms| *ms > CLOCK_SKEW_MAX_MS)?;
    let text = format!(
        "the cluster time is {} s ahead of the nodes' clocks, which must have been stepped back. \
         Writes succeed, but are dated in the future; nothing expires, and admissions may be \
         refused",
        ahead_ms / 1000
    );
    Some(warning(
        "cluster-clock-ahead",
        text,
        "if the nodes' clocks are correct now, `twinkeep cluster set-clock --yes`",
    ))
}

fn deletions_held(facts: &Facts) -> Option<Finding> {
    let mut current =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).filter(|own| own.is_fresh);
    let cause = current.find_map(|own| own.deletions_held.as_ref())?;
    let text = format!("scheduled key deletions are paused after a {cause}");
    Some(warning("deletions-held", text, "review them with `twinkeep cluster confirm-deletions`"))
}

fn secret_keys(facts: &Facts) -> Vec<Finding> {
    let own =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).max_by_key(|own| own.is_fresh);
    let finding = |key: &v1::HeldKey| {
        let (id, due) = (&key.key_id, time(key.due_unix_ms));
        if key.expiry {
            let text = format!("secrets use {id}, whose material expires at {due}");
            let hint = format!(
                "import it again with `twinkeep key import FILE --into {id}`, or move them with \
                 `twinkeep secret re-encrypt`"
            );
            return warning("secret-key-expires", text, hint);
        }
        let text = format!("{id} was due for destruction at {due}, but secrets still use it");
        let hint = Remedy::from(format!("`twinkeep key describe {id}` names them"))
            .see("runbook.md", "key-held-by-secrets");
        warning("key-held-by-secrets", text, hint)
    };
    own.iter().flat_map(|own| &own.secret_keys_due).map(finding).collect()
}

fn instances(facts: &Facts) -> Vec<Finding> {
    let own =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).max_by_key(|own| own.is_fresh);
    let warnings = own.iter().flat_map(|own| &own.instance_warnings);
    warnings.map(|found| instance(found, facts.now_unix).with_instances([&found.name])).collect()
}

fn instance(found: &v1::InstanceWarning, now_unix: u64) -> Finding {
    let v1::InstanceWarning { name, expires_unix_ms, quota, used, limit } = found;
    if !quota.is_empty() {
        let level = if used * 10 >= limit * 9 { warning } else { note };
        let text = format!("instance {name} uses {used} of its quota of {limit} {quota}");
        let raise = format!("raise it with `twinkeep instance upgrade {name} --{quota} N`");
        return level("quota-high", text, raise);
    }
    let end = time(*expires_unix_ms);
    let renew = format!("run `twinkeep instance renew {name} --months N`");
    if expires_unix_ms / 1000 <= now_unix {
        let text = format!("instance {name} expired at {end} and refuses calls");
        return warning("instance-expired", text, renew);
    }
    warning("instance-expires", format!("instance {name} expires at {end}"), renew)
}

/// Returns for each pair of nodes the smallest of what either read of the other: one reading may
/// have met a pause.
fn pairs(facts: &Facts, read: impl Fn(&super::facts::Peer) -> u64) -> Vec<(u64, u64, u64)> {
    let mut pairs = std::collections::BTreeMap::new();
    for node in &facts.nodes {
        let peers = node.own.iter().flat_map(|own| &own.peers);
        for peer in peers.filter(|peer| peer.read_ago_ms <= PEER_SAMPLE_AGE_MAX_MS) {
            let pair = (node.id.min(peer.node), node.id.max(peer.node));
            let least = pairs.entry(pair).or_insert(u64::MAX);
            *least = read(peer).min(*least);
        }
    }
    pairs.into_iter().map(|((one, other), least)| (one, other, least)).collect()
}

fn migration(facts: &Facts) -> Option<Finding> {
    facts.nodes.iter().any(|node| facts.needs_migration(node)).then(|| {
        let version = facts.cluster_version;
        let text = format!("nodes of this release serve no callers at cluster version {version}");
        let hint = "if older nodes still serve, roll the upgraded ones back. Otherwise run \
                    `twinkeep cluster raise-version --socket DATA_DIR/admin.sock` on one node";
        warning("migration-required", text, hint)
    })
}

fn versions(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut versions = std::collections::BTreeMap::<&str, std::collections::BTreeSet<u64>>::new();
    for node in &facts.nodes {
        let Some(own) = &node.own else { continue };
        versions.entry(&own.version).or_default().insert(node.id);
        // A witness tells its peers alone.
        for peer in &own.peers {
            let is_silent = facts.nodes.iter().any(|n| n.id == peer.node && n.own.is_none());
            if is_silent && !peer.version.is_empty() {
                versions.entry(&peer.version).or_default().insert(peer.node);
            }
        }
    }
    if versions.len() > 1 {
        let each = versions.iter().map(|(version, nodes)| {
            let nodes: Vec<_> = nodes.iter().map(u64::to_string).collect();
            format!("{version} on {}", nodes.join(", "))
        });
        let text = format!("nodes run different software: {}", each.collect::<Vec<_>>().join("; "));
        found.push(warning("versions-differ", text, "finish the upgrade, one node at a time"));
    }
    let understood =
        facts.nodes.iter().filter_map(|n| n.own.as_ref()).map(|own| own.cluster_version_max).min();
    let present = facts.cluster_version;
    if let Some(newest) = understood.filter(|newest| *newest > present && versions.len() == 1) {
        let text =
            format!("the cluster version is {present}, but every reachable node supports {newest}");
        found.push(warning(
            "version-behind",
            text,
            "run `twinkeep cluster raise-version --yes` to enable the newer features",
        ));
    }
    found
}

fn certificate(certificate: &Certificate, node: Option<u64>, now_unix: u64) -> Option<Finding> {
    let Certificate { whose, not_after_unix, notice_days, hint, instance } = certificate;
    let left = not_after_unix.saturating_sub(now_unix);
    if left >= notice_days * DAY_S {
        return None;
    }
    let of = node.map(|id| format!(" of node {id}")).unwrap_or_default();
    let end = time(not_after_unix * 1000);
    let text = match left {
        0 => format!("{whose}{of} has expired: {end}"),
        left => format!("{whose}{of} expires in {} days: {end}", left / DAY_S),
    };
    Some(warning("certificate-ends", text, hint.clone()).with_node(node).with_instances(instance))
}

fn operators(facts: &Facts) -> Option<Finding> {
    let operators = facts.operators.filter(|operators| *operators < OPERATORS_MIN)?;
    let text = format!(
        "the cluster has {operators} operator: if that operator's key is lost, the recovery \
         bundle cannot be decrypted"
    );
    let hint = "add an operator with `twinkeep operator change`";
    Some(match facts.dev {
        true => note("few-operators", text, hint),
        false => warning("few-operators", text, hint),
    })
}

/// A note and not a warning: a cluster with two operators has no other choice.
fn bundle(facts: &Facts) -> Option<Finding> {
    let all = facts.operators.filter(|all| *all == facts.approvals_min && !facts.dev)?;
    let text = format!(
        "all {all} operators are required to decrypt the recovery bundle, recover the cluster or \
         admit a node: one lost key makes these impossible"
    );
    let hint = "keep a backup of each operator's key in a separate location, and test the backups \
                with `twinkeep recover verify-bundle`; `twinkeep operator change` adds operators";
    Some(note("bundle-no-slack", text, hint))
}

#[cfg(test)]
pub(super) mod tests;
