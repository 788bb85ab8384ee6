//! Adds a template's statement to a stored policy.

use twinkeep_core::policy::{Policy, ResourcePattern, Statement};
use twinkeep_pipeline::error::Invalid;
use twinkeep_pipeline::parse::policy_document::{self, Kind};

use crate::handlers::removal::covers;

/// Returns `old` with the statement of `template`. If adding cannot be what the request means, this
/// returns the template alone, which the check of removals then refuses.
pub(super) fn extended(
    old: Option<&Policy>,
    template: &Policy,
    kind: Kind,
) -> Result<Policy, Invalid> {
    // An AWS key policy is stored as it was written.
    let (Some(old), [new]) = (old.filter(|old| old.source().is_none()), template.statements())
    else {
        return Ok(template.clone());
    };
    let mut all = old.statements().to_vec();
    let is_earlier_use = |one: &Statement| {
        (&one.sid, one.effect, &one.actions) == (&new.sid, new.effect, &new.actions)
            && one.conditions.is_empty()
    };
    // A statement that may be the template's, after an edit, for one of the same callers.
    let is_related = |one: &&Statement| {
        let has_all =
            |a: &Statement, b: &Statement| b.actions.iter().all(|x| a.actions.contains(x));
        let is_alike = one.sid == new.sid
            || has_all(one, new) && has_all(new, one)
            || !one.conditions.is_empty() && (has_all(one, new) || has_all(new, one));
        let shares_caller = new.principals.is_empty()
            || new.principals.iter().any(|name| one.principals.contains(name));
        one.effect == new.effect && is_alike && shares_caller
    };
    let (plain, conditional): (Vec<_>, Vec<_>) =
        old.statements().iter().filter(is_related).partition(|one| one.conditions.is_empty());
    let is_unlimited = |one: &Statement| one.resources.contains(&ResourcePattern::ALL);
    if plain.iter().any(|one| is_unlimited(one) != is_unlimited(new)) {
        // Either the request would lift a limit on resources, or its own would have no effect.
        return Ok(template.clone());
    }
    if all.iter().any(|one| covers(one, new)) {
        return Ok(old.clone());
    }
    if !conditional.is_empty() {
        // An unconditional copy would lift the condition.
        return Ok(template.clone());
    }
    // A template has either principals or resources.
    let fits = |one: &&mut Statement| {
        is_earlier_use(one) && (one.resources == new.resources || one.principals == new.principals)
    };
    match all.iter_mut().find(fits) {
        Some(one) => {
            add_missing(&mut one.principals, &new.principals);
            add_missing(&mut one.resources, &new.resources);
        }
        None => all.push(new.clone()),
    }
    // The parser checks the limits.
    policy_document::parse(&policy_document::render(&Policy::new(all)), kind)
        .map_err(|problem| Invalid::Text { field: "template", problem })
}

fn add_missing<T: Clone + PartialEq>(list: &mut Vec<T>, more: &[T]) {
    for one in more {
        if !list.contains(one) {
            list.push(one.clone());
        }
    }
}
