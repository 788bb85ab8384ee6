//! Spends the steps of approved plans, and voids a plan that another change has overtaken.

use twinkeep_core::access_point::AccessPointEdit;
use twinkeep_core::approvals::{ApprovalRefusal, Plan, Request, Setting};
use twinkeep_core::audit::AuditChange;
use twinkeep_core::credential::CredentialChange;
use twinkeep_core::external::ExternalChange;
use twinkeep_core::hsm::HsmChange;
use twinkeep_core::id::{ApprovalId, InstanceId};
use twinkeep_core::instance::InstanceChange;
use twinkeep_core::lifecycle::LifecycleChange;
use twinkeep_core::login::LoginChange;
use twinkeep_core::network::NetworkEdit;
use twinkeep_core::outcome::Applied;
use twinkeep_core::policy::Target;
use twinkeep_core::record::Record;
use twinkeep_core::secret::{RotationChange, SecretChange, SecretEdit};
use twinkeep_core::state::Fault;

use super::{Apply, Stop};
use crate::command::{Command, Proposal};

impl Apply<'_> {
    /// Returns the plan of a request and the position of a step, or `None` for a single call.
    pub(super) fn unused_step(
        &self,
        id: ApprovalId,
        number: Option<u16>,
    ) -> Result<Option<(Plan, usize)>, Stop> {
        let Some(plan) = Plan::load(self.state, &id)? else {
            return number.map_or(Ok(None), |_| Err(ApprovalRefusal::Outdated.into()));
        };
        let at = plan.numbered().position(|(own, step)| Some(own) == number && !step.is_used);
        Ok(Some((plan, at.ok_or(ApprovalRefusal::Outdated)?)))
    }

    /// Records that a step was applied. The last one deletes the request.
    pub(super) fn spend_step(
        &mut self,
        mut plan: Plan,
        at: usize,
        applied: &Applied,
    ) -> Result<(), Fault> {
        let Some(step) = plan.steps.get_mut(at) else { return Ok(()) };
        step.is_used = true;
        step.created = match applied {
            Applied::Key(key) if step.creates => Some(key.id.to_string()),
            Applied::Instance(instance) if step.creates => Some(instance.id.to_string()),
            _ => None,
        };
        plan.names.extend(step.created.clone());
        if plan.steps.iter().all(|step| step.is_used) {
            self.delete_request(plan.id);
        } else if Request::load(self.state, &plan.id)?.is_some() {
            // The command itself can void all requests, as setting the clock back does.
            plan.store(self.state);
        }
        Ok(())
    }

    pub(super) fn is_begun_plan(&self, id: ApprovalId) -> Result<bool, Fault> {
        let plan = Plan::load(self.state, &id)?;
        Ok(plan.is_some_and(|plan| plan.steps.iter().any(|step| step.is_used)))
    }

    /// Returns the plans that name what a command changes. Such a plan could undo an emergency
    /// restriction, or mean something else than when it was signed.
    pub(super) fn overtaken_plans(&self, proposal: &Proposal) -> Result<Vec<ApprovalId>, Fault> {
        let Some((actor, (name, scope))) = proposal.actor.as_ref().zip(changed(&proposal.command))
        else {
            return Ok(Vec::new());
        };
        let (mut names, mut overtaken) = (vec![name.to_ascii_lowercase()], Vec::new());
        let spends = proposal.guard.and_then(|guard| guard.spends);
        let offboards = if let Command::Credential(change) = &proposal.command
            && let CredentialChange::Offboard(_, _, aliases) = &**change
        {
            names.extend(aliases.iter().map(ToString::to_string));
            true
        } else {
            false
        };
        for plan in Plan::list(self.state, Plan::PREFIX, &[], usize::MAX)? {
            if spends == Some(plan.id) || !names.iter().any(|name| plan.names.contains(name)) {
                continue;
            }
            // The exempt calls of a run, such as its revocations, are not steps of its plan. An
            // offboarding is never part of a run.
            let request = Request::load(self.state, &plan.id)?;
            if spends.is_none() && !offboards && request.is_some_and(|one| one.requester == *actor)
            {
                continue;
            }
            let scopes = match &proposal.command {
                Command::Binding(change) => Vec::from_iter(change.edit.scopes(&*self.state)?),
                _ => vec![scope],
            };
            // Another tenant can have its own caller or secret of that name.
            let is_named = |id: &InstanceId| {
                *id == InstanceId::CLUSTER || plan.names.contains(&id.to_string())
            };
            if scopes.is_empty() || scopes.iter().any(is_named) {
                overtaken.push(plan.id);
            }
        }
        Ok(overtaken)
    }
}

/// Returns the name of what a command changes, and the scope in which the name is unique.
fn changed(command: &Command) -> Option<(String, InstanceId)> {
    let everywhere = |name: &dyn ToString| Some((name.to_string(), InstanceId::CLUSTER));
    let setting = |one: Setting| everywhere(&one.name());
    match command {
        Command::Binding(change) => everywhere(&change.caller),
        Command::SetBinding { caller, .. } => everywhere(caller),
        Command::MoveKey { key, .. } | Command::DescribeKey { key, .. } => everywhere(key),
        Command::Lifecycle(change) => match &**change {
            LifecycleChange::Edit { key, .. } => everywhere(key),
            _ => None,
        },
        Command::Policy(change) => match &change.place.target {
            Target::Caller(caller, _) => Some((caller.to_string(), change.place.scope)),
            Target::Secret(name) => Some((name.to_string(), change.place.scope)),
            Target::Key(key) => everywhere(key),
        },
        Command::Secret(change) => match &**change {
            SecretChange::Edit { edit: SecretEdit::Put(..), .. } => None,
            SecretChange::Edit { instance, name, .. } => Some((name.to_string(), *instance)),
            _ => None,
        },
        Command::Login(change) => match &**change {
            LoginChange::PutRole { key, .. } | LoginChange::DeleteRole(key, _) => {
                Some((key.name.to_string(), key.instance))
            }
            _ => None,
        },
        Command::AccessPoint(change) => match &change.edit {
            AccessPointEdit::AccessPoint(name, _) => everywhere(name),
            AccessPointEdit::Policy(name, _) => everywhere(name),
            AccessPointEdit::NetworkRule(name, _) => everywhere(name),
            AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => None,
        },
        Command::Rotation(change) => match &**change {
            RotationChange::Connection { instance, name, .. } => {
                Some((name.to_string(), *instance))
            }
            RotationChange::Step { .. } => None,
        },
        Command::Credential(change) => match &**change {
            CredentialChange::SetIssuer(name, ..) => everywhere(name),
            CredentialChange::Offboard(caller, ..) => everywhere(caller),
            _ => None,
        },
        Command::Instance(change) => match &**change {
            InstanceChange::Edit { instance, .. } => everywhere(instance),
            InstanceChange::Create { .. } => None,
        },
        Command::External(change) => match &**change {
            ExternalChange::Edit { instance, .. } => everywhere(instance),
            ExternalChange::AddKey(..) => None,
        },
        Command::Hsm(change) => match &**change {
            HsmChange::Move { instance, .. }
            | HsmChange::Connected { instance, .. }
            | HsmChange::Assign { instance, .. } => everywhere(instance),
            HsmChange::SetSeal { .. } => setting(Setting::HsmSeal),
            _ => None,
        },
        Command::Network { edit, .. } => match &**edit {
            NetworkEdit::SetRegion(_) => setting(Setting::Region),
            NetworkEdit::CreateVpc(vpc, _)
            | NetworkEdit::UpdateVpc { vpc, .. }
            | NetworkEdit::DeleteVpc(vpc) => everywhere(vpc),
            NetworkEdit::CreateVswitch(_, name, _) | NetworkEdit::DeleteVswitch(name) => {
                everywhere(name)
            }
            NetworkEdit::Service(name, _) => everywhere(name),
        },
        Command::Audit(change) => match &**change {
            AuditChange::Edit { edit, .. } | AuditChange::EditScope { edit, .. } => {
                match edit.scope().filter(|scope| *scope != InstanceId::CLUSTER) {
                    Some(instance) => everywhere(&instance),
                    None => setting(Setting::Audit),
                }
            }
            AuditChange::Drained(..) => None,
        },
        // The results of snapshots have no actor, and so void nothing.
        Command::Backup(_) => setting(Setting::Backup),
        Command::Ca(_) => setting(Setting::Cas),
        Command::SetRateLimits { .. } => setting(Setting::RateLimits),
        Command::SetTimingProfile { .. } => setting(Setting::TimingProfile),
        // No planned call can overwrite these.
        Command::Genesis(_)
        | Command::Clock { .. }
        | Command::SetClock { .. }
        | Command::CreateInstance(_)
        | Command::CreateKey(_)
        | Command::RotateKey { .. }
        | Command::AccessKey(_)
        | Command::Approval(_)
        | Command::Root(_)
        | Command::AdmitNode { .. }
        | Command::JoinNode { .. }
        | Command::RenameNode { .. }
        | Command::MoveNodes { .. }
        | Command::SetStandings { .. }
        | Command::ApproveMembership { .. }
        | Command::RaiseVersion { .. }
        | Command::ZoneDurable { .. }
        | Command::SetReplicationMode { .. }
        | Command::SetLeadership { .. }
        | Command::ForgetGrace { .. }
        | Command::RecordPeople(_)
        | Command::Uses(_)
        | Command::LogShipped(_)
        | Command::RestoreRecorded { .. } => None,
    }
}
