//! Finds two changes of one plan that are safe only in an order that Terraform does not guarantee.
//!
//! Terraform plans one resource at a time, and starts a new provider process for each plan and each
//! apply. Both changes are recorded here, and the one that is planned second fails.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use parking_lot::Mutex;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    CreateSecret,
    /// A secret's name is taken when the apply starts, and may not be free in time.
    HoldName,
    DisableKey,
    /// A secret is re-encrypted from this key to another.
    LeaveKey,
}

static PLANNED: Mutex<BTreeSet<(Step, String)>> = Mutex::new(BTreeSet::new());

/// Records a step for the secret or key with this id.
pub(super) fn record(step: Step, id: &str) -> Result<()> {
    let mut planned = PLANNED.lock();
    planned.insert((step, id.to_owned()));
    let has = |step: Step| planned.contains(&(step, id.to_owned()));
    ensure!(
        !(has(Step::CreateSecret) && has(Step::HoldName)),
        "the plan creates secret {}, whose name is taken by a secret in the state. If only the \
         resource's address changed, add a moved block. To replace the secret and lose its \
         versions, apply recovery_window_days = 0 first.",
        id.split_once('/').map_or(id, |(_, name)| name)
    );
    ensure!(
        !(has(Step::DisableKey) && has(Step::LeaveKey)),
        "the plan disables {id} and moves a secret off it, which needs the key enabled. Move the \
         secret first and disable the key in the next apply. To disable it now, use -target."
    );
    Ok(())
}
