//! Checks of a secret's plan. A replacement deletes the old secret first, so a creation that would
//! fail must fail the plan.

use anyhow::{Result, ensure};

use super::{CONTENT, describe, has_content, is_in_state};
use crate::Value;
use crate::connection::Session;
use crate::model::plan::{Action, Change};
use crate::model::time;
use crate::resources::already_exists;
use crate::resources::conflicts::{self, Step};

pub(super) async fn review(session: &Session, action: Action, change: Change<'_>) -> Result<()> {
    let Change { old, new } = change;
    // With -replace, Terraform plans an update and then a creation. It keeps those two in order.
    if old.is_set() && !(action == Action::Update && is_deleted_at_once(old)) {
        conflicts::record(Step::HoldName, old["id"].as_str())?;
    }
    match action {
        Action::Create => {
            ensure!(has_content(new), "a new secret needs one of value, value_base64 and value_wo")
        }
        Action::Replace => ensure!(
            !is_deleted_at_once(old) || is_deleted_at_once(new),
            "the old secret would be deleted without a recovery window; apply the new \
             recovery_window_days first"
        ),
        // Only a value that Terraform cannot write again depends on the old key.
        Action::Update
            if change.affects(&["key_id"]) && !change.affects(CONTENT) && !is_in_state(new) =>
        {
            return conflicts::record(Step::LeaveKey, old["key_id"].as_str());
        }
        Action::Update | Action::Destroy => return Ok(()),
    }
    check_name_is_free(session, action, new).await
}

async fn check_name_is_free(session: &Session, action: Action, new: &Value) -> Result<()> {
    let (Value::String(instance), Value::String(name)) = (&new["instance_id"], &new["name"]) else {
        return Ok(());
    };
    let id = format!("{instance}/{name}");
    conflicts::record(Step::CreateSecret, &id)?;
    // The same apply may give the caller its access, so an error does not fail the plan.
    let described = describe(session, (instance.clone(), name.clone())).await.unwrap_or_default();
    let Some(secret) = described.secret else { return Ok(()) };
    let Some(until) = time::format(secret.deletion_unix_ms) else {
        // The name may belong to this resource, if it is tainted or replaced on request.
        ensure!(action == Action::Create && is_deleted_at_once(new), already_exists(&id));
        return Ok(());
    };
    let problem = format!(
        "a deleted secret keeps its name until {until}; to restore it, import it with the id {id}"
    );
    ensure!(action == Action::Create, problem);
    // `destroy` starts with an ordinary plan, so an error would keep it from being resumed.
    session.warn(format!("The name of secret {name} is taken"), problem);
    Ok(())
}

fn is_deleted_at_once(secret: &Value) -> bool {
    secret["recovery_window_days"] == Value::Number(0)
}
