//! Carries offboardings over. A later reinstatement is only listed, because it gives access.

use std::collections::BTreeMap;

use twinkeep_core::credential::Offboarding;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Record as _;
use twinkeep_core::state::{Fault, Write};

use super::branch::Branch;
use super::diff::Change::{Added, Changed};
use super::diff::changes;
use super::{Effect, Item};

/// Offboards each name that was last offboarded in a branch, and returns those.
pub(super) fn apply_again(
    point: &mut dyn Write,
    branches: &[Branch<'_>],
    review: &mut Vec<Item>,
) -> Result<Vec<(Item, CallerName)>, Fault> {
    let mut last = BTreeMap::<CallerName, (Offboarding, &Branch<'_>)>::new();
    for branch in branches {
        for change in changes::<Offboarding>(&*point, branch.state, Offboarding::PREFIX)? {
            let (Added(theirs) | Changed(_, theirs)) = change else { continue };
            if last.get(&theirs.name).is_none_or(|(it, _)| it.changed_ms() < theirs.changed_ms()) {
                last.insert(theirs.name.clone(), (theirs, branch));
            }
        }
    }
    let mut applied = Vec::new();
    for (name, (theirs, branch)) in last {
        let ours = Offboarding::load(&*point, &name)?;
        if ours.as_ref().is_some_and(|ours| ours.changed_ms() > theirs.changed_ms()) {
            continue;
        }
        let is_blocked = ours.is_some_and(|ours| ours.reinstated_ms.is_none());
        let shown = theirs.subject.as_ref().map(|(issuer, sub)| format!("{sub:?} of {issuer}"));
        let item = Item::new("offboarding", &shown.unwrap_or_else(|| name.to_string()));
        let is_listed = theirs.is_listed();
        if is_blocked && theirs.reinstated_ms.is_some() {
            let detail = "reinstated after the point, and still offboarded";
            review.extend(is_listed.then(|| item.with(Effect::Other, detail, branch)));
            continue;
        }
        theirs.save(point)?;
        if is_listed && !is_blocked && theirs.reinstated_ms.is_none() {
            applied.push((item.with(Effect::Access, "offboarded", branch), name));
        }
    }
    Ok(applied)
}
