//! The result of `twinkeep doctor`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, columns, plain};

use crate::checks::causes::group_by_cause;
use crate::checks::findings;
use crate::facts::Facts;
use crate::finding::{Finding, Level};
use crate::tolerance::{Tolerance, tolerances};

/// The findings and the fault tolerance of a cluster.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether there is no warning.
    pub healthy: bool,
    /// The effect of each possible loss.
    pub survives: Vec<Tolerance>,
    /// All findings, warnings first.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Runs every check.
    pub fn of(facts: &Facts) -> Self {
        let mut findings = findings(facts);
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
        Self { healthy, survives: tolerances(facts), findings }
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let of = |level| {
            self.findings
                .iter()
                .filter(move |finding| finding.level == level && finding.caused_by.is_none())
        };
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
    use super::*;
    use crate::checks::tests::{facts, two_two_one};

    fn printed(facts: &Facts) -> String {
        let mut out = Vec::new();
        Report::of(facts).table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn healthy_cluster_is_reported_with_the_failures_it_tolerates() {
        let text = printed(&facts(two_two_one()));
        assert!(text.starts_with("healthy: no action needed; "), "{text}");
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
            text.starts_with("1 warning\n\n! zone b is unreachable: nodes 3 (b1), 4"),
            "{text}"
        );
        assert!(text.contains("stored in only one zone") && text.contains("3 of 5"), "{text}");
        let all = Report::of(&facts).findings;
        let caused = all.iter().filter(|one| one.caused_by == Some("zone-down"));
        let codes: Vec<_> = caused.map(|one| one.code).collect();
        assert_eq!(codes, ["dead-voter", "dead-voter", "no-slack", "degraded"]);
    }

    #[test]
    fn small_size_is_one_note_and_two_voters_are_a_warning() {
        for (count, code, healthy) in
            [(1, "one-node", true), (2, "no-slack", false), (3, "one-zone", true)]
        {
            let mut facts = Facts { is_single_zone: true, ..facts(two_two_one()) };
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
