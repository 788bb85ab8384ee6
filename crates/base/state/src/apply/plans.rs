//! Spends the steps of approved plans, and voids a plan that another change has overtaken.

use twinkeep_core::access_point::AccessPointEdit;
use twinkeep_core::approvals::{ApprovalRefusal, Plan, Request};
use twinkeep_core::credential::CredentialChange;
use twinkeep_core::id::{ApprovalId, InstanceId};
use twinkeep_core::lifecycle::LifecycleChange;
use twinkeep_core::login::LoginChange;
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
        let (name, mut overtaken) = (name.to_ascii_lowercase(), Vec::new());
        let spends = proposal.guard.and_then(|guard| guard.spends);
        let offboards = matches!(&proposal.command, Command::Credential(change)
            if matches!(**change, CredentialChange::Offboard(..)));
        for plan in Plan::list(self.state, Plan::PREFIX, &[], usize::MAX)? {
            if spends == Some(plan.id) || !plan.names.contains(&name) {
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
    match command {
        Command::Binding(change) => everywhere(&change.caller),
        Command::MoveKey { key, .. } => everywhere(key),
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
        _ => None,
    }
}
