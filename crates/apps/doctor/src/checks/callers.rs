//! The finding about callers without a default instance.

use super::super::facts::Facts;
use super::{Finding, note};

/// A note, because any instance's admin can cause it.
pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let reports = facts.nodes.iter().filter_map(|node| node.own.as_ref());
    let callers =
        reports.map(|own| &own.callers_without_default_instance).find(|c| !c.is_empty())?;
    let text = format!(
        "these callers have no default instance, so their unqualified names work only while they \
         have a single instance: {}",
        callers.join(", ")
    );
    let hint = "`twinkeep access set-default-instances CALLER --instance INSTANCE`, or name the \
                default instance in the JWT issuer's rule; at most 20 callers are listed";
    Some(note("no-default-instance", text, hint))
}
