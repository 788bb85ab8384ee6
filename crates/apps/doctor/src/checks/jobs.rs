//! Findings about the background jobs of each node.

use super::super::facts::Facts;
use super::{Finding, Remedy, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut all = Vec::new();
    for node in &facts.nodes {
        for (code, is_stalled, text) in [
            ("job-panicked", false, "has restarted background jobs after a panic"),
            ("job-stalled", true, "has background jobs that have not run for 15 minutes"),
        ] {
            let jobs = node.own.iter().flat_map(|own| &own.job_problems);
            let jobs = jobs.filter(|job| (job.stalled_seconds > 0) == is_stalled);
            let names: Vec<_> = jobs.map(|job| job.name.as_str()).collect();
            if !names.is_empty() {
                let finding = warning(code, text.to_owned(), Remedy::page("runbook.md", code));
                all.push(
                    finding.with_detail(format!(": {}", names.join(", "))).with_subject(node.id),
                );
            }
        }
    }
    all
}
