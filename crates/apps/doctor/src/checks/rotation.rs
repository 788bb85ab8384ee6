//! Findings about the rotation of secrets.

use twinkeep_client::v1::RotationProblem;

use super::super::facts::Facts;
use super::{Finding, Remedy, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let reports = facts.nodes.iter().filter_map(|node| node.own.as_ref());
    let newest = reports.max_by_key(|own| own.is_fresh);
    newest.iter().flat_map(|own| &own.rotation_problems).filter_map(finding).collect()
}

fn finding(problem: &RotationProblem) -> Option<Finding> {
    let RotationProblem { kind, count, instance_ids, secrets } = problem;
    let (code, summary) = match kind.as_str() {
        "failing" => ("rotation-failing", "rotation is failing"),
        "paused" => ("rotation-paused", "rotation is paused"),
        "overdue" => ("rotation-overdue", "rotation is overdue"),
        "login" => ("rotation-login", "the database login check is failing"),
        _ => return None,
    };
    let noun = if *count == 1 { "secret" } else { "secrets" };
    let which = match secrets.len() as u64 {
        0 => format!(" in {}", instance_ids.join(", ")),
        named if named < *count => format!(", including {}", secrets.join(", ")),
        _ => format!(": {}", secrets.join(", ")),
    };
    let hint =
        Remedy::from("`twinkeep secret describe NAME` shows the cause").see("runbook.md", code);
    Some(
        warning(code, format!("{summary} for {count} {noun}{which}"), hint)
            .with_instances(instance_ids),
    )
}
