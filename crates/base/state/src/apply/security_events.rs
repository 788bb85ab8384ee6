//! Tells which commands are security events.

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::approvals::{ApprovalChange, Rule};
use twinkeep_core::audit::{AuditChange, AuditEdit, Destination};
use twinkeep_core::backup::{BackupEdit, Backups};
use twinkeep_core::credential::{CredentialChange, JwtIssuers, Offboarding};
use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::lifecycle::{LifecycleChange, LifecycleEdit, Retire, Retired, Retirement};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, KeyRecord, Record as _, rules};
use twinkeep_core::security_event::SecurityEvent;
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::tenancy::BindingEdit;

use crate::command::Command;

/// Returns the event to record if the command is applied to this state. A command that stores what
/// is already stored is none.
pub(super) fn of(state: &dyn Read, command: &Command) -> Result<Option<SecurityEvent>, Fault> {
    let event = match command {
        Command::SetBinding { caller, grants, .. } => new_admin(state, caller, grants)?,
        Command::Binding(change) => match &change.edit {
            BindingEdit::Grant(grants) => new_admin(state, &change.caller, grants)?,
            _ => None,
        },
        Command::Credential(change) => match &**change {
            CredentialChange::Reinstate(name, _) => {
                let mut grants = Vec::new();
                for record in Offboarding::of_person(state, name)? {
                    grants.extend(grants_of(state, &record.name)?);
                }
                widest_admin(grants.iter())
            }
            CredentialChange::SetIssuer(name, new, _) => {
                let all = JwtIssuers::load(state, &())?;
                let old = all.as_ref().and_then(|all| all.issuers.get(name));
                (old.map(|(old, _)| old) != new.as_ref()).then_some(SecurityEvent::JwtIssuer)
            }
            _ => None,
        },
        Command::Approval(change) => {
            changes_rule(state, change)?.then_some(SecurityEvent::ApprovalRule)
        }
        Command::Audit(change) => {
            ends_delivery(state, change)?.then_some(SecurityEvent::AuditDelivery)
        }
        Command::Backup(change) => {
            ends_backup(state, &change.edit)?.then_some(SecurityEvent::Backup)
        }
        other => deletes_material(state, other)?.then_some(SecurityEvent::KeyDeletion),
    };
    Ok(if event.is_some() && rules(state)?.has_security_events() { event } else { None })
}

fn grants_of(state: &dyn Read, caller: &CallerName) -> Result<Vec<Grant>, Fault> {
    Ok(Binding::load(state, caller)?.map(|binding| binding.grants).unwrap_or_default())
}

fn new_admin(
    state: &dyn Read,
    caller: &CallerName,
    grants: &[Grant],
) -> Result<Option<SecurityEvent>, Fault> {
    if widest_admin(grants.iter()).is_none() {
        return Ok(None);
    }
    let held = grants_of(state, caller)?;
    Ok(widest_admin(grants.iter().filter(|grant| !held.contains(grant))))
}

fn widest_admin<'a>(grants: impl Iterator<Item = &'a Grant>) -> Option<SecurityEvent> {
    let admins = grants.filter(|grant| grant.role == Role::Admin);
    admins.map(|grant| grant.scope == Scope::Cluster).max().map(|is_cluster| match is_cluster {
        true => SecurityEvent::ClusterAdmin,
        false => SecurityEvent::InstanceAdmin,
    })
}

fn changes_rule(state: &dyn Read, change: &ApprovalChange) -> Result<bool, Fault> {
    Ok(match change {
        ApprovalChange::PutRule(new) => Rule::load(state, &new.scope)?.as_ref() != Some(new),
        other => matches!(other, ApprovalChange::DeleteRule(_)),
    })
}

fn ends_delivery(state: &dyn Read, change: &AuditChange) -> Result<bool, Fault> {
    let (AuditChange::Edit { edit, .. } | AuditChange::EditScope { edit, .. }) = change else {
        return Ok(false);
    };
    Ok(match edit {
        AuditEdit::SetRetention(_) => false,
        AuditEdit::Enable(new, _) => {
            Destination::enabled(state, new.scope)?.is_some_and(|old| old.id != new.id)
        }
        AuditEdit::Disable(scope) => Destination::enabled(state, *scope)?.is_some(),
        AuditEdit::Discard(scope) => {
            Destination::of_scope(state, *scope)?.iter().any(|old| old.disabled.is_some())
        }
    })
}

fn ends_backup(state: &dyn Read, edit: &BackupEdit) -> Result<bool, Fault> {
    let new = match edit {
        BackupEdit::Set(plan, _) => Some(plan),
        BackupEdit::Disable => None,
        _ => return Ok(false),
    };
    // A restore pauses the schedule, and its operator may then choose another bucket.
    let running = Backups::current(state)?.schedule.filter(|old| !old.is_paused);
    Ok(running.is_some_and(|old| {
        new.is_none_or(|new| {
            new.bucket.url != old.plan.bucket.url
                || (old.plan.is_continuous() && !new.is_continuous())
        })
    }))
}

fn deletes_material(state: &dyn Read, command: &Command) -> Result<bool, Fault> {
    Ok(match command {
        Command::MoveKey { event, .. } => *event == KeyEvent::ScheduleDeletion,
        Command::Lifecycle(change) => match &**change {
            LifecycleChange::Edit { key, edit: LifecycleEdit::Retire(retire), .. } => {
                retire.schedules_destruction()
                    && KeyRecord::load(state, key)?
                        .is_some_and(|key| !is_in_effect(retire, &key.lifecycle.retirement))
            }
            LifecycleChange::Edit { edit, .. } => matches!(
                edit,
                LifecycleEdit::ScheduleDeletion(_)
                    | LifecycleEdit::ForceDeletion(_)
                    | LifecycleEdit::DeleteMaterial
                    | LifecycleEdit::DeleteVersionMaterial(_)
            ),
            _ => false,
        },
        Command::Instance(change) => {
            matches!(**change, InstanceChange::Edit { edit: InstanceEdit::ScheduleRelease(_), .. })
        }
        _ => false,
    })
}

/// Tells whether a key already has the rule, or all selected versions are to be destroyed anyway.
fn is_in_effect(retire: &Retire, held: &Retirement) -> bool {
    let Retire::Versions(selected, _) = retire else {
        return *retire == Retire::SetRule(held.rule);
    };
    let last = selected.number.get();
    let first = if selected.includes_earlier { 1 } else { last };
    let doomed = held.ranges.iter().filter(|range| range.state != Retired::Disabled);
    let covered = doomed.map(|range| (range.first.max(first)..=range.last.min(last)).count());
    covered.sum::<usize>() == (first..=last).count()
}
