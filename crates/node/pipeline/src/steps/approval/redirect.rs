//! The commands in one instance that can send another instance's applications there.

use std::collections::BTreeSet;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::groups::Membership;
use twinkeep_core::instance::InstanceChange;
use twinkeep_core::login::{LoginChange, LoginRole, Method};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::{Fault, Read};
use twinkeep_state::apply::Trial;
use twinkeep_state::command::Command;

/// Vault's clients send this namespace to mean none, until an instance has the name.
const ROOT_NAMESPACE: &str = "root";

/// Tells whether a command creates an instance that such clients would reach.
pub(super) fn takes_root_namespace(command: &Command) -> bool {
    let new = match command {
        Command::CreateInstance(new) => &**new,
        Command::Instance(change) => match &**change {
            InstanceChange::Create { new, .. } => new,
            InstanceChange::Edit { .. } => return false,
        },
        _ => return false,
    };
    new.name.as_str() == ROOT_NAMESPACE
}

/// Tells whether a cluster admin's command can change the instance in which a caller's names or
/// logins resolve. Otherwise the instance's own admin could make the same change.
pub(super) fn may_redirect_callers(
    state: &dyn Read,
    actor: (&CallerName, &Membership),
    request: &[u8],
    command: &Command,
    wall_ms: UnixMs,
) -> Result<bool, Fault> {
    let callers = match command {
        Command::Binding(change) => BTreeSet::from([change.caller.clone()]),
        Command::Policy(change) => {
            let (stored, target) = (change.place.stored(state)?.0, &change.place.target);
            &target.allowed_callers(stored.as_ref())
                | &target.allowed_callers(change.policy.as_ref())
        }
        Command::Login(change) => return may_take_logins(state, request, change),
        _ => return Ok(false),
    };
    let Some(after) = Trial::of(state, actor, command, wall_ms)? else { return Ok(true) };
    for caller in &callers {
        let defaults = |state: &dyn Read| -> Result<_, Fault> {
            Ok(Binding::load(state, caller)?.map(|one| one.attached.defaults).unwrap_or_default())
        };
        if defaults(state)? != defaults(&after)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Tells whether a role could start to take logins that name no instance. It does not matter who
/// takes them now, because deleting that role needs no approval.
fn may_take_logins(state: &dyn Read, request: &[u8], change: &LoginChange) -> Result<bool, Fault> {
    let LoginChange::PutRole { key, settings, may_be_default: true, .. } = change else {
        return Ok(false);
    };
    Ok(match (LoginRole::load(state, key)?, &settings.method) {
        (Some(old), new) => !(old.is_default && old.settings.method.accepts_all_of(new)),
        // No application has a role id that the node has just generated.
        (None, Method::AppRole(app)) => {
            let id = app.role_id.as_str().as_bytes();
            request.windows(id.len()).any(|part| part == id)
        }
        (None, _) => true,
    })
}
