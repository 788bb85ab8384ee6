//! Fails plans that would lose data, or stop halfway after a destroy.

use anyhow::{Result, ensure};

use crate::Value;
use crate::connection::Session;
use crate::model::plan::{Action, Change};
use crate::resources::Resource;

/// Checks one resource's change. `replaced` are the attributes that force a replacement. There is
/// no session while the provider block has unknown values.
pub(crate) async fn check(
    resource: &dyn Resource,
    session: Option<&Session>,
    change: Change<'_>,
    replaced: &[&str],
) -> Result<()> {
    let action = Action::of(change, replaced);
    if action == Action::Replace && resource.holds_data() {
        check_known(change, replaced)?;
    }
    match action {
        Action::Create => {}
        Action::Update => resource.validate_update(change)?,
        Action::Replace | Action::Destroy => check_unprotected(change.old)?,
    }
    match session {
        Some(session) => resource.review(session, action, change).await,
        None => Ok(()),
    }
}

/// Terraform carries out a planned replacement even if the unknown value turns out to be the old
/// one.
fn check_known(change: Change<'_>, replaced: &[&str]) -> Result<()> {
    ensure!(
        replaced.iter().any(|name| !change.new[name].has_unknown()),
        "{} is known only after apply, so {} would be replaced even if the value stays the same. \
         Terraform reads a data source late if a resource that it depends on has changes. Refer \
         to that resource directly, or apply it first with -target. If the value does change, the \
         next plan shows the replacement.",
        replaced.join(" or "),
        change.old["id"].as_str()
    );
    Ok(())
}

/// Terraform destroys dependents first, so the cluster's own refusal would come too late.
fn check_unprotected(prior: &Value) -> Result<()> {
    ensure!(
        !prior["deletion_protection"].is_true(),
        "the plan would destroy {}; apply deletion_protection = false first",
        prior["id"].as_str()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::value::object;

    #[test]
    fn known_change_replaces_despite_an_unknown_value() {
        let old = &object! { id: "key-1", instance_id: "kst-1", spec: "AES_256" };
        let new = &object! { instance_id: Value::Unknown, spec: "EC_P256" };
        assert!(check_known(Change { old, new }, &["instance_id", "spec"]).is_ok());
        assert!(check_known(Change { old, new }, &["instance_id"]).is_err());
    }
}
