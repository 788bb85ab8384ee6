//! Shows approvers the target of a command, before and after a trial of it.

use twinkeep_core::access_point::AccessPointEdit;
use twinkeep_core::approvals::{ApprovalChange, Rule};
use twinkeep_core::audit::{AuditChange, Destination, Settings};
use twinkeep_core::backup::Backups;
use twinkeep_core::credential::{CredentialChange, JwtIssuers};
use twinkeep_core::external::ExternalChange;
use twinkeep_core::hsm::HsmChange;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::instance::InstanceChange;
use twinkeep_core::lifecycle::LifecycleChange;
use twinkeep_core::login::{LoginChange, LoginRole};
use twinkeep_core::network::Network;
use twinkeep_core::record::{InstanceRecord, KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_core::secret::{DatabaseConnection, RotationChange, Secret, SecretChange};
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::{Proposed, field_lines};
use twinkeep_state::apply::Trial;
use twinkeep_state::command::Command;

use super::{access, rules};
use crate::handlers::{
    access_points, audit, cluster, convert, credentials, databases, hsm, logins, secrets,
};

/// They change with every command, and tell an approver nothing.
const BOOKKEEPING: [&str; 3] = ["revision:", "updated_unix_ms:", "etag:"];

/// A target in one state.
enum Lines {
    /// All of them are shown.
    Whole(Vec<String>),
    /// Only those that change are shown.
    Settings(Vec<String>),
}

/// Returns what a command's target is now, what it will be, and the access that this adds.
pub(crate) fn preview(proposed: &Proposed<'_>) -> Result<[Option<Vec<String>>; 3], Fault> {
    let Proposed { state, command, requester, wall_ms, .. } = *proposed;
    let Some(before) = target(proposed, state)? else {
        return Ok([None, None, access::of_credential(proposed)?]);
    };
    let Some(trial) = Trial::of(state, requester, command, wall_ms)? else {
        let refused = "(unknown: the cluster would refuse this change in its current state)";
        return Ok([None, Some(vec![refused.to_owned()]), None]);
    };
    let added = access::added(proposed, &trial)?;
    if proposed.is_shared {
        let hidden = "(hidden, because the approvers of other instances read this request)";
        return Ok([Some(vec![hidden.to_owned()]), None, added]);
    }
    Ok(match (before, target(proposed, &trial)?) {
        (Lines::Whole(old), Some(Lines::Whole(new))) => [Some(told(old)), Some(told(new)), added],
        (Lines::Settings(old), Some(Lines::Settings(new))) => {
            let (old, new) = (told(access::without(&old, &new)), told(access::without(&new, &old)));
            // The change is to something that these lines do not show.
            let is_shown = !(old.is_empty() && new.is_empty());
            [is_shown.then_some(old), is_shown.then_some(new), added]
        }
        _ => [None, None, added],
    })
}

fn told(mut lines: Vec<String>) -> Vec<String> {
    lines.retain(|line| !BOOKKEEPING.iter().any(|name| line.starts_with(name)));
    lines
}

/// Describes the target of a command, if it changes one that can exist already.
fn target(proposed: &Proposed<'_>, state: &dyn Read) -> Result<Option<Lines>, Fault> {
    if let Some(id) = changed_key(proposed.command) {
        return Ok(Some(Lines::Settings(key(state, id)?)));
    }
    if let Some(id) = changed_instance(proposed.command) {
        let stored = InstanceRecord::load(state, &id)?;
        let shown = stored.as_ref().map(|one| convert::instance(one, proposed.wall_ms));
        let assigned =
            field_lines("HsmAssignment", stored.as_ref().and_then(hsm::describe::assignment));
        let mut lines = field_lines("Instance", shown);
        lines.extend(assigned.iter().map(|line| format!("hsm.{line}")));
        return Ok(Some(Lines::Settings(lines)));
    }
    Ok(Some(Lines::Whole(match proposed.command {
        Command::Binding(change) => access::held(proposed, state, &change.caller)?,
        Command::Policy(change) => {
            access::statements(&change.place.target, change.place.stored(state)?.0.as_ref())
        }
        Command::Login(change) => {
            let LoginChange::PutRole { key, .. } = &**change else { return Ok(None) };
            field_lines("LoginRole", LoginRole::load(state, key)?.map(logins::shown_role))
        }
        Command::Credential(change) => {
            let CredentialChange::SetIssuer(name, ..) = &**change else { return Ok(None) };
            let stored = JwtIssuers::load(state, &())?.and_then(|mut all| all.issuers.remove(name));
            field_lines("JwtIssuer", stored.map(|(one, _)| credentials::shown_issuer(name, &one)))
        }
        Command::Approval(change) => match **change {
            ApprovalChange::PutRule(Rule { scope, .. }) | ApprovalChange::DeleteRule(scope) => {
                field_lines("ApprovalRule", Rule::load(state, &scope)?.as_ref().map(rules::shown))
            }
            _ => return Ok(None),
        },
        Command::AccessPoint(change) => match &change.edit {
            AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => {
                return Ok(None);
            }
            edit => access_points::edited_lines(state, edit)?,
        },
        command => return Ok(settings(state, command)?.map(Lines::Settings)),
    })))
}

fn settings(state: &dyn Read, command: &Command) -> Result<Option<Vec<String>>, Fault> {
    Ok(Some(match command {
        Command::Secret(change) => {
            let SecretChange::Edit { instance, name, .. } = &**change else { return Ok(None) };
            Secret::load(state, &(*instance, name.clone()))?.iter().flat_map(secret).collect()
        }
        Command::Rotation(change) => {
            let RotationChange::Connection { instance, name, .. } = &**change else {
                return Ok(None);
            };
            let stored = DatabaseConnection::load(state, &(*instance, name.clone()))?;
            field_lines("DatabaseConnection", stored.map(databases::shown))
        }
        Command::SetRateLimits { .. } => {
            field_lines("RateLimits", cluster::rate_limits::current(state)?)
        }
        Command::Network { .. } => network(&Network::current(state)?),
        Command::Backup(_) => backup(state)?,
        Command::Audit(change) => match &**change {
            AuditChange::Edit { edit, .. } | AuditChange::EditScope { edit, .. } => {
                audit_settings(state, edit.scope())?
            }
            AuditChange::Drained(..) => return Ok(None),
        },
        _ => return Ok(None),
    }))
}

/// Returns the existing key that a command changes.
fn changed_key(command: &Command) -> Option<KeyId> {
    match command {
        Command::MoveKey { key, .. }
        | Command::DescribeKey { key, .. }
        | Command::RotateKey { key, .. } => Some(*key),
        Command::Lifecycle(change) => match **change {
            LifecycleChange::Edit { key, .. } => Some(key),
            _ => None,
        },
        _ => None,
    }
}

fn changed_instance(command: &Command) -> Option<InstanceId> {
    match command {
        Command::Instance(change) => match **change {
            InstanceChange::Edit { instance, .. } => Some(instance),
            InstanceChange::Create { .. } => None,
        },
        Command::Hsm(change) => match **change {
            HsmChange::Move { instance, .. } | HsmChange::Assign { instance, .. } => Some(instance),
            _ => None,
        },
        Command::External(change) => match **change {
            ExternalChange::Edit { instance, .. } => Some(instance),
            ExternalChange::AddKey(..) => None,
        },
        _ => None,
    }
}

fn key(state: &dyn Read, id: KeyId) -> Result<Vec<String>, Fault> {
    let Some(key) = KeyRecord::load(state, &id)? else { return Ok(Vec::new()) };
    let primary = KeyVersionRecord::load(state, &(id, key.primary))?;
    let both = primary.zip(InstanceRecord::load(state, &key.instance)?);
    Ok(field_lines("Key", both.map(|(primary, instance)| convert::key(&key, &primary, &instance))))
}

fn secret(secret: &Secret) -> Vec<String> {
    let mut lines = field_lines("Secret", Some(secrets::shown(secret)));
    lines.extend(secret.versions.iter().map(|one| {
        format!("version {}: {:?}, by {}, under {}", one.id, one.state, one.created_by, one.key)
    }));
    lines.extend(secret.stages.iter().map(|(stage, id)| format!("stage {stage}: {id}")));
    lines
}

fn network(network: &Network) -> Vec<String> {
    let mut lines = Vec::from_iter(network.region.iter().map(|name| format!("region: {name}")));
    for (name, vpc) in &network.vpcs {
        lines.extend(vpc.cidrs.iter().map(|cidr| format!("VPC {name}: {cidr}")));
        lines.extend(vpc.vswitches.iter().map(|(vswitch, one)| {
            format!("vSwitch {vswitch} of {name}: {} in zone {}", one.cidr, one.zone)
        }));
    }
    for (name, service) in &network.endpoint_services {
        let start = format!("endpoint service {name}");
        lines.push(format!("{start}: auto_accept {}", service.auto_accept));
        lines.extend(service.allowed.iter().map(|id| format!("{start}: allows {id}")));
        let endpoints = service.endpoints.iter();
        lines.extend(endpoints.map(|(zone, one)| format!("{start}: {one} in zone {zone}")));
    }
    lines
}

fn backup(state: &dyn Read) -> Result<Vec<String>, Fault> {
    let Some(schedule) = Backups::current(state)?.schedule else { return Ok(Vec::new()) };
    let plan = &schedule.plan;
    Ok(vec![
        format!("bucket: {}", plan.bucket.url),
        format!("access_key_id: {}", plan.bucket.access_key_id),
        format!("interval_s: {}", plan.interval_s),
        format!("keep: {}", plan.keep),
        format!("continuous: {}", plan.is_continuous()),
        format!("paused: {}", schedule.is_paused),
    ])
}

/// Describes the destinations of a scope, or without one the retention.
fn audit_settings(state: &dyn Read, scope: Option<InstanceId>) -> Result<Vec<String>, Fault> {
    let Some(scope) = scope else {
        let retention = audit::retention(Settings::current(state)?.retention);
        return Ok(field_lines("AuditRetention", retention));
    };
    let lines = |one: &Destination| {
        let lines =
            field_lines("AuditDestination", Some(audit::described(one, Default::default())));
        let id = one.id;
        lines.into_iter().map(move |line| format!("{id}.{line}"))
    };
    Ok(Destination::of_scope(state, scope)?.iter().flat_map(lines).collect())
}
