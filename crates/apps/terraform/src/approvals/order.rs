//! Refuses a plan that, under a rule, would stop in a state with less protection than both the old
//! and the new configuration, or without access that both give.
//!
//! As in `resources::conflicts`, each change is recorded, and the one that is planned second fails.
//! The provider cannot see `depends_on`. It compares names, because ids may still be unknown.

use anyhow::{Result, bail};
use parking_lot::Mutex;
use twinkeep_core::policy::Glob;

use crate::connection::Session;

/// A step of the plan. `policy` identifies the resource that takes it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// A new Deny waits for approval.
    WaitingDeny {
        policy: String,
        caller: String,
    },
    /// A caller gets access, or loses a Deny.
    Opens {
        policy: String,
        caller: String,
    },
    /// A new Deny on reading the secrets with these names waits for approval.
    WaitingDenyOfSecrets(Glob),
    WritesSecret(String),
    /// The policy of this key or secret is destroyed, and has a Deny.
    DropsDeny(String),
    /// This key or secret is destroyed.
    Destroys(String),
    /// A role binding, policy or login role in the state stays.
    Keeps(String),
    Creates(String),
}

/// Each step, and whether its instance is known to have no rule.
static PLANNED: Mutex<Vec<(Step, bool)>> = Mutex::new(Vec::new());

/// A conflict is only a warning if the step that would wait `is_unruled`.
pub(super) fn record(session: &Session, step: Step, is_unruled: bool) -> Result<()> {
    let (mut planned, new) = (PLANNED.lock(), (step, is_unruled));
    if planned.contains(&new) {
        return Ok(());
    }
    for ((waiting, is_unruled), (other, _)) in
        planned.iter().flat_map(|old| [(&new, old), (old, &new)])
    {
        match check(waiting, other) {
            Err(conflict) if *is_unruled => session.warn(
                "The plan is unsafe if another instance's rule applies to it".to_owned(),
                format!("If one does, {conflict}"),
            ),
            result => result?,
        }
    }
    planned.push(new);
    Ok(())
}

/// `one` is the step that waits, or that comes with a change that waits.
fn check(one: &Step, other: &Step) -> Result<()> {
    match (one, other) {
        (Step::WaitingDeny { policy, caller }, Step::Opens { policy: opener, caller: name })
            if policy != opener
                && (Glob::new(caller).matches(name) || Glob::new(name).matches(caller)) =>
        {
            bail!(
                "the plan gives {name} access while a Deny in {policy} waits for approval. Apply \
                 that policy first with -target."
            )
        }
        (Step::WaitingDenyOfSecrets(names), Step::WritesSecret(name)) if names.matches(name) => {
            bail!(
                "the plan writes secret {name} at once, while a Deny on it waits for approval. \
                 Apply a policy that only denies kms:GetSecretValue, which needs no approval, and \
                 add the rest in the next apply. If the policy does not depend on this change, you \
                 can instead apply it first with -target."
            )
        }
        (Step::DropsDeny(target), Step::Destroys(destroyed)) if target == destroyed => bail!(
            "the plan deletes the Deny of {target} first, and {target} would stay without it \
             until its own deletion is approved. Remove the policy from the state with `terraform \
             state rm`; it is deleted together with its key or secret."
        ),
        (Step::Creates(created), Step::Keeps(kept)) if kept == created => bail!(
            "the plan creates {kept}, which is in the state. A forced replacement would destroy \
             it first, and its creation would then wait for approval. Change it in place."
        ),
        _ => Ok(()),
    }
}
