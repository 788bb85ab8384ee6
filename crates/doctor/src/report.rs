//! The result of `twinkeep doctor`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, columns, plain};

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
        let findings = findings(facts);
        let healthy = findings.iter().all(|finding| finding.level != Level::Warning);
        Self { healthy, survives: tolerances(facts), findings }
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let of = |level| self.findings.iter().filter(move |finding| finding.level == level);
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
        assert!(text.contains("warnings\n\n! node 4 is unreachable"), "{text}");
        assert!(text.contains("twinkeep cluster remove 4 --yes"), "{text}");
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
