//! Findings about external instances.

use twinkeep_client::v1::ExternalProblem;

use super::super::facts::Facts;
use super::{Finding, warning};

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut all = Vec::new();
    for node in &facts.nodes {
        for ExternalProblem { instance_id, problem } in
            node.own.iter().flat_map(|own| &own.external_problems)
        {
            let text =
                format!("node {} cannot use an endpoint of {instance_id}: {problem}", node.id);
            all.push(warning("external-proxy-down", text, "see runbook.md, external-proxy-down"));
        }
    }
    all
}
