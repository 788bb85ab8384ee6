//! The result of `twinkeep doctor`.

use std::io::{self, Write};

use serde::{Serialize, Serializer};
use twinkeep_cli_base::ui::output::{Show, columns, plain};

use crate::checks::causes::group_by_cause;
use crate::checks::findings;
use crate::facts::Facts;
use crate::finding::{Finding, Level};
use crate::tolerance::{Tolerance, tolerances};
use crate::verdict::Verdict;

/// The findings and the fault tolerance of a cluster.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether there is no warning.
    pub healthy: bool,
    /// The cluster's health. JSON has only whether keys can be used and whether writes work.
    #[serde(flatten, serialize_with = "service_of")]
    pub verdict: Verdict,
    /// Printed first, because the finding about it may be hidden behind its cause.
    #[serde(skip)]
    zone_out_of_sync: Option<String>,
    /// The effect of each possible loss.
    pub survives: Vec<Tolerance>,
    /// All findings, warnings first.
    pub findings: Vec<Finding>,
}

fn service_of<S: Serializer>(verdict: &Verdict, serializer: S) -> Result<S::Ok, S::Error> {
    verdict.service.serialize(serializer)
}

impl Report {
    /// Runs every check.
    pub fn of(facts: &Facts) -> Self {
        let verdict = facts.verdict();
        let mut findings = findings(facts, &verdict);
        group_by_cause(facts, &mut findings);
        for finding in &mut findings {
            if let Some(node) = facts.nodes.iter().find(|node| finding.node == Some(node.id)) {
                let (bare, named) = (format!("node {}", node.id), format!("node {}", node.label()));
                finding.text = finding.text.replacen(&bare, &named, 1);
                if finding.parts.subject.is_none() {
                    finding.parts.statement = finding.parts.statement.replacen(&bare, &named, 1);
                }
            }
        }
        let healthy = findings.iter().all(|finding| finding.level != Level::Warning);
        let is_hidden = |one: &Finding| {
            one.code == "degraded" && one.caused_by.is_some_and(|cause| cause != "zone-down")
        };
        let is_hidden = findings.iter().any(is_hidden);
        let zone_out_of_sync = facts.mode.missing().filter(|_| is_hidden).map(str::to_owned);
        Self { healthy, verdict, zone_out_of_sync, survives: tolerances(facts), findings }
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let of = |level| {
            self.findings
                .iter()
                .filter(move |finding| finding.level == level && finding.caused_by.is_none())
        };
        writeln!(out, "{}", self.verdict.service.sentence())?;
        if let Some(zone) = &self.zone_out_of_sync {
            writeln!(
                out,
                "new writes are stored in only one zone: zone {} lacks them",
                plain(zone)
            )?;
        }
        match of(Level::Warning).count() {
            0 if of(Level::Note).next().is_some() => {
                writeln!(out, "healthy: no action needed; see the notes below\n")?;
            }
            0 => writeln!(out, "healthy: no action needed\n")?,
            1 => writeln!(out, "1 warning\n")?,
            count => writeln!(out, "{count} warnings\n")?,
        }
        for finding in of(Level::Warning) {
            writeln!(out, "! {}\n  {}", plain(&finding.text), plain(&finding.hint))?;
        }
        if !self.healthy {
            writeln!(out)?;
        }
        let row = |tolerance: &Tolerance| [tolerance.loss.clone(), tolerance.sentence.clone()];
        let rows: Vec<_> = self.survives.iter().map(row).collect();
        columns(out, ["IF THIS IS LOST", "THEN"], &rows)?;
        if of(Level::Note).next().is_some() {
            writeln!(out)?;
        }
        for finding in of(Level::Note) {
            writeln!(out, "- {}\n  {}", plain(&finding.text), plain(&finding.hint))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::health::{BrokenLink, Disk, LinkFault};

    use super::*;
    use crate::checks::tests::{facts, two_two_one};
    use crate::verdict::Service;

    fn printed(facts: &Facts) -> String {
        let mut out = Vec::new();
        Report::of(facts).table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_has_the_service_of_the_verdict() {
        let json = serde_json::to_value(Report::of(&facts(two_two_one()))).unwrap();
        let mut fields: Vec<_> = json.as_object().unwrap().keys().collect();
        fields.sort();
        assert_eq!(fields, ["findings", "healthy", "keys_usable", "survives", "writes_work"]);
    }

    #[test]
    fn healthy_cluster_is_reported_with_the_failures_it_tolerates() {
        let text = printed(&facts(two_two_one()));
        assert!(
            text.starts_with("keys can be used, and writes work\nhealthy: no action needed; "),
            "{text}"
        );
        assert!(text.contains("below\n\nIF THIS IS LOST"), "{text}");
        assert!(text.contains("\n- without zone a, no further failure can be tolerated"), "{text}");
        for loss in
            ["any one node ", "zone a ", "zone b ", "the witness ", "zone a and the witness "]
        {
            assert!(text.lines().any(|line| line.starts_with(loss)), "{loss} is not in\n{text}");
        }
    }

    #[test]
    fn warning_comes_first_with_its_hint_and_sets_the_exit_code() {
        let mut nodes = two_two_one();
        nodes[3].is_up = Some(false);
        nodes[3].own = None;
        let facts = facts(nodes);
        assert!(!Report::of(&facts).healthy);
        let text = printed(&facts);
        assert!(text.contains("1 warning\n\n! node 4 is unreachable"), "{text}");
        assert!(text.contains("twinkeep cluster remove 4 --yes"), "{text}");
    }

    #[test]
    fn lost_zone_is_one_warning_and_programs_still_get_its_consequences() {
        let mut facts = facts(two_two_one());
        facts.mode = crate::facts::Mode::Degraded("b".to_owned());
        facts.nodes[2].name = "b1".to_owned();
        for node in &mut facts.nodes[2..4] {
            (node.is_up, node.own) = (Some(false), None);
        }
        let text = printed(&facts);
        assert!(
            text.contains("work\n1 warning\n\n! zone b is unreachable: nodes 3 (b1), 4"),
            "{text}"
        );
        assert!(text.contains("stored in only one zone") && text.contains("3 of 5"), "{text}");
        let all = Report::of(&facts).findings;
        let caused = all.iter().filter(|one| one.caused_by == Some("zone-down"));
        let codes: Vec<_> = caused.map(|one| one.code).collect();
        assert_eq!(codes, ["dead-voter", "dead-voter", "no-slack", "degraded"]);
    }

    fn broken(from: u64, to: u64) -> BrokenLink {
        BrokenLink { from, to, is_mutual: true, fault: LinkFault::Down }
    }

    #[test]
    fn link_that_a_failover_needs_is_the_only_warning_and_changes_the_table() {
        let mut facts = facts(two_two_one());
        facts.survey.links = vec![broken(3, 5), broken(4, 5)];
        let text = printed(&facts);
        let expected = "1 warning\n\n! the link between nodes 3 and 5 is down; the link between \
                        nodes 4 and 5 is down\n";
        assert!(text.contains(expected), "{text}");
        let writes: Vec<_> = Report::of(&facts).survives.iter().map(|one| one.changes).collect();
        assert_eq!(writes[..4], [true, false, true, true], "any node, zones a and b, the witness");
    }

    #[test]
    fn link_of_the_witness_hides_no_stale_node() {
        let mut facts = facts(two_two_one());
        facts.survey.links = vec![broken(5, 3)];
        facts.nodes[2].own.as_mut().unwrap().is_fresh = false;
        assert!(printed(&facts).contains("! node 3 has had no leader contact"));
    }

    #[test]
    fn hung_zone_is_named_by_its_nodes_and_cannot_serve_alone() {
        let mut facts = facts(two_two_one());
        facts.mode = crate::facts::Mode::Degraded("b".to_owned());
        facts.survey.disks = [(3, Disk::Hung), (4, Disk::Hung)].into();
        let own = facts.nodes[2].own.as_mut().unwrap();
        (own.is_fresh, own.audit_problem) = (false, "the disk is not responding".to_owned());
        let text = printed(&facts);
        assert!(text.contains("zone b lacks them\n2 warnings\n\n! node 3 has a disk"), "{text}");
        let zone_a = &Report::of(&facts).survives[1];
        assert_eq!((zone_a.changes, zone_a.keys), (false, false));
    }

    #[test]
    fn leader_without_a_working_majority_is_an_outage() {
        let mut facts = facts(two_two_one());
        facts.survey.are_writes_blocked = true;
        let report = Report::of(&facts);
        assert_eq!(report.verdict.service, Service { keys_usable: true, writes_work: false });
        assert_eq!((report.healthy, report.findings[0].code), (false, "no-leader"));
    }

    #[test]
    fn unsealed_learner_does_not_make_writes_work() {
        let mut facts = facts(two_two_one());
        facts.nodes[3].is_voter = false;
        facts.nodes[..3].iter_mut().for_each(|node| node.own.as_mut().unwrap().is_sealed = true);
        assert_eq!(
            Report::of(&facts).verdict.service,
            Service { keys_usable: true, writes_work: false }
        );
    }

    #[test]
    fn zone_on_probation_is_explained_and_not_relied_on() {
        let mut facts = facts(two_two_one());
        facts.mode = crate::facts::Mode::Degraded("a".to_owned());
        assert!(printed(&facts).contains("`twinkeep zone undrain a`"));
        for node in &mut facts.nodes[2..4] {
            (node.is_up, node.own) = (Some(false), None);
        }
        let table = Report::of(&facts).survives;
        let row = table.iter().find(|row| row.loss == "zone a and the witness").unwrap();
        assert!(!row.durable, "zone a has taken over, and zone b lacks the newest writes");
    }

    #[test]
    fn small_size_is_one_note_and_two_voters_are_a_warning() {
        for (count, code, healthy) in
            [(1, "one-node", true), (2, "no-slack", false), (3, "one-zone", true)]
        {
            // A development cluster has no finding about backups.
            let mut facts = Facts { is_single_zone: true, dev: true, ..facts(two_two_one()) };
            facts.nodes.truncate(count);
            facts.nodes.iter_mut().for_each(|node| node.zone = "a".to_owned());
            let report = Report::of(&facts);
            let codes: Vec<_> = report.findings.iter().map(|one| one.code).collect();
            assert_eq!((codes, report.healthy), (vec![code], healthy));
        }
    }

    #[test]
    fn members_that_cannot_be_removed_lead_to_a_recovery() {
        let mut nodes = two_two_one();
        for node in &mut nodes[2..] {
            node.is_up = Some(false);
            node.own = None;
        }
        let text = printed(&facts(nodes));
        assert!(text.contains("`twinkeep recover plan`"), "{text}");
        assert!(!text.contains("twinkeep cluster remove"), "{text}");
    }
}
