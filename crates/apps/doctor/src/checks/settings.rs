//! Whether the data nodes' configurations agree.

use std::collections::{BTreeMap, BTreeSet};

use super::dependencies::{self, NOT_ALLOWED};
use super::{Facts, Finding, Level};

/// The most values that one finding lists.
const VALUES_MAX: usize = 5;

/// A node's id, and its values of one key.
type Report<'a> = (u64, &'a [String]);

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    // A node that does not report a key is not compared.
    let mut by_key: BTreeMap<&str, Vec<Report<'_>>> = BTreeMap::new();
    for node in &facts.nodes {
        for setting in node.own.iter().flat_map(|own| &own.settings) {
            let reports = by_key.entry(setting.key.as_str()).or_default();
            reports.push((node.id, setting.values.as_slice()));
        }
    }
    let mut dns = by_key.get("dns.address").into_iter().flatten();
    let has_dns = dns.any(|(_, values)| !values.is_empty());
    // That finding names the entry that a node needs, and other differences show afterwards.
    let denied = dependencies::findings(facts).iter().any(|one| one.code == NOT_ALLOWED);
    let cause = |key: &str| (denied && key.starts_with("outbound.")).then_some(NOT_ALLOWED);
    let found = by_key.iter().filter_map(|(key, reports)| {
        Some(Finding { caused_by: cause(key), ..finding(key, reports, has_dns)? })
    });
    found.collect()
}

fn finding(key: &str, reports: &[Report<'_>], has_dns: bool) -> Option<Finding> {
    let difference = difference(reports)?;
    // Other settings may differ on purpose, for example between zones.
    let (level, effect) = match key {
        "https.address" if has_dns => {
            (Level::Warning, "; DNS hands out nodes that HTTPS callers cannot reach")
        }
        "outbound.allow" | "outbound.directories" => {
            (Level::Warning, "; only some nodes can use a bucket or server there")
        }
        "unseal.from-peers" => (
            Level::Warning,
            "; a node without it neither unseals its peers nor is unsealed by them",
        ),
        _ => (Level::Note, ""),
    };
    let reload = if key.starts_with("outbound.") { "send SIGHUP to" } else { "restart" };
    let text = format!("the data nodes differ in {key} ({difference}){effect}");
    let remedy = format!(
        "to make them agree, edit the cluster file and run `twinkeep cluster bootstrap`; without \
         that file, edit twinkeepd.toml, then {reload} each changed node"
    );
    Some(Finding::new(level, "config-differs", text, remedy.into()))
}

/// Describes the values that only some nodes have.
fn difference(reports: &[Report<'_>]) -> Option<String> {
    let values: BTreeSet<&String> = reports.iter().flat_map(|(_, values)| values.iter()).collect();
    let mut parts = Vec::new();
    for value in values {
        let (mut with, mut without) = (Vec::new(), Vec::new());
        for (id, own) in reports {
            let group = if own.contains(value) { &mut with } else { &mut without };
            group.push(id.to_string());
        }
        if !without.is_empty() {
            parts.push(format!("{value} on {} but not on {}", nodes(&with), nodes(&without)));
        }
    }
    if parts.len() > VALUES_MAX {
        let more = parts.split_off(VALUES_MAX).len();
        parts.push(format!("and {more} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn nodes(ids: &[String]) -> String {
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

#[cfg(test)]
mod tests {
    use twinkeep_client::v1::NodeSetting;

    use super::super::tests::{facts, two_two_one};
    use super::*;

    /// Each row has a key and the values of the first nodes, separated by commas. Other nodes
    /// report nothing.
    fn found(rows: &[(&str, &[&str])]) -> Vec<Finding> {
        let mut nodes = two_two_one();
        for (key, by_node) in rows {
            for (node, values) in nodes.iter_mut().zip(by_node.iter()) {
                let values = values.split_terminator(',').map(str::to_owned).collect();
                let setting = NodeSetting { key: (*key).to_owned(), values };
                node.own.as_mut().unwrap().settings.push(setting);
            }
        }
        findings(&facts(nodes))
    }

    #[test]
    fn older_nodes_and_the_order_of_a_list_cause_no_finding() {
        assert!(found(&[("outbound.allow", &["a:1,b:1", "b:1,a:1"])]).is_empty());
    }

    #[test]
    fn node_without_https_is_a_warning_only_if_dns_hands_it_out() {
        let https: (&str, &[&str]) = ("https.address", &["port 443", "port 443", ""]);
        let with_dns = found(&[https, ("dns.address", &["set", "set", "set"])]);
        assert_eq!((with_dns.len(), with_dns[0].level), (1, Level::Warning));
        assert!(with_dns[0].text.contains("(port 443 on nodes 1, 2 but not on node 3)"));
        assert_eq!(found(&[https, ("dns.address", &["", "", ""])])[0].level, Level::Note);
    }

    #[test]
    fn long_difference_is_shortened() {
        let text = found(&[("outbound.allow", &["a,b,c,d,e,f,g,h", "h"])]).remove(0).text;
        assert!(text.contains("e on node 1 but not on node 2; and 2 more)"), "{text}");
    }
}
