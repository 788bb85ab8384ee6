//! Findings about external instances.

use twinkeep_client::v1::ExternalProblem;

use super::super::facts::Facts;
use super::{Finding, Remedy, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut all = Vec::new();
    for node in &facts.nodes {
        for ExternalProblem { instance_id, problem } in
            node.own.iter().flat_map(|own| &own.external_problems)
        {
            let text = format!("cannot use an endpoint of {instance_id}");
            all.push(
                warning(
                    "external-proxy-down",
                    text,
                    Remedy::page("runbook.md", "external-proxy-down"),
                )
                .with_detail(format!(": {problem}"))
                .with_subject(node.id)
                .with_instances([instance_id]),
            );
        }
    }
    all
}
