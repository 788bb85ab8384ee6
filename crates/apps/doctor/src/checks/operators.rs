//! Findings about too few operators for the recovery bundle.

use super::{Facts, Finding, note, warning};

/// The minimum number of operators who hold the recovery bundle.
const OPERATORS_MIN: u32 = 2;

pub(super) fn operators(facts: &Facts) -> Option<Finding> {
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
pub(super) fn bundle(facts: &Facts) -> Option<Finding> {
    let all = facts.operators.filter(|all| *all == facts.approvals_min && !facts.dev)?;
    let text = format!(
        "all {all} operators are required to decrypt the recovery bundle, recover the cluster or \
         admit a node: one lost key makes these impossible"
    );
    let hint = "keep a backup of each operator's key in a separate location, and test the backups \
                with `twinkeep recover verify-bundle`; `twinkeep operator change` adds operators";
    Some(note("bundle-no-slack", text, hint))
}
