//! AssignHsm, and the check that keeps an instance's admins within the assignment.

use twinkeep_core::access::Resource;
use twinkeep_core::approvals::RuleIndex;
use twinkeep_core::hsm::{Access, Assignment, HsmChange};
use twinkeep_core::id::InstanceId;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{InstanceRecord, InstanceStatus, Record as _};
use twinkeep_pipeline::change::unexpected_outcome;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Hardware, access, describe, on_hardware};
use crate::handlers::convert;

const NOT_ASSIGNED: &str = "these HSM endpoints, vSwitches and user are not assigned to the \
                            instance, so no password was tried; `twinkeep instance hsm status` \
                            shows the assignment, and a cluster admin can change it with \
                            `twinkeep instance hsm assign`";

impl Handle<op::AssignHsm> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::AssignHsmRequest,
    ) -> Result<v1::AssignHsmResponse, CallError> {
        call.on_cluster()?;
        let id = on_hardware(call, &request.instance_id)?.resource().id;
        if request.withdraw && !(request.zones.is_empty() && request.user.is_empty()) {
            let (one, other) = ("withdraw", "zones or user");
            return Err(Invalid::Both { one, other, hint: "leave those out" }.into());
        }
        let token = self.changes.token(call, request)?;
        let command = || {
            let instance = self.latest(id)?;
            let assignment = match request.withdraw {
                true => Assignment::default(),
                false => access::assignment(&self.ports, &instance, request)?,
            };
            self.check_unshared(id, &assignment)?;
            Ok(HsmChange::Assign { instance: id, expected: instance.revision, assignment }.into())
        };
        let (applied, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let Applied::Instance(instance) = applied else { return Err(unexpected_outcome(applied)) };
        Ok(v1::AssignHsmResponse {
            assignment: describe::assignment(&instance),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Hardware {
    /// Fails unless the caller may try a password with these settings.
    pub(super) fn check_assigned(
        &self,
        call: &AdmittedCall,
        instance: InstanceId,
        access: &Access,
    ) -> Result<(), CallError> {
        let is_allowed =
            call.sees(Resource::Cluster) || self.latest(instance)?.is_hsm_assigned(access);
        if is_allowed { Ok(()) } else { Err(CallError::NotAssigned(NOT_ASSIGNED)) }
    }

    /// Makes a password attempt need the rules of all instances whose HSM user it could lock out.
    /// A cluster admin can use any endpoint, and two endpoints can lead to the same HSM.
    pub(super) fn note_shared_logins(
        &self,
        call: &AdmittedCall,
        access: &Access,
    ) -> Result<(), CallError> {
        let tried = Assignment::of(access);
        let is_shared = |theirs: Assignment| match call.sees(Resource::Cluster) {
            true => theirs.user.eq_ignore_ascii_case(&tried.user),
            false => tried.shared_endpoint(&theirs).is_some(),
        };
        let view = self.changes.control().view();
        for scope in RuleIndex::current(&*view)?.scopes {
            let Some(other) = InstanceRecord::load(&*view, &scope)? else { continue };
            let connected = other.hsm.iter().map(|hsm| Assignment::of(&hsm.access));
            if connected.chain(other.assigned_hsm()).any(is_shared) {
                call.endangers(scope);
            }
        }
        Ok(())
    }

    /// Refuses an assignment through which the instance's admins could lock out the seal or another
    /// instance.
    fn check_unshared(&self, id: InstanceId, wanted: &Assignment) -> Result<(), CallError> {
        let mut endpoints = wanted.sites.iter().flat_map(|site| &site.endpoints);
        if let Some((sealing, user)) = self.ports.backends.hardware.seal_login()
            && user.eq_ignore_ascii_case(&wanted.user)
            && let Some(endpoint) = endpoints.find(|name| name.as_str() == sealing)
        {
            let owner = "the HSM seal".to_owned();
            return Err(CallError::HsmUserInUse { endpoint: endpoint.clone(), owner });
        }
        let instances = self.ports.instances.current()?;
        for other in instances.iter().filter(|other| other.id != id) {
            let connected = other.hsm.iter().filter(|_| other.status == InstanceStatus::Connected);
            let mut logins =
                connected.map(|hsm| Assignment::of(&hsm.access)).chain(other.assigned_hsm());
            if let Some(endpoint) = logins.find_map(|theirs| wanted.shared_endpoint(&theirs)) {
                let owner = format!("instance {}", other.name);
                return Err(CallError::HsmUserInUse { endpoint: endpoint.clone(), owner });
            }
        }
        Ok(())
    }

    fn latest(&self, id: InstanceId) -> Result<InstanceRecord, CallError> {
        Ok(InstanceRecord::load(&*self.changes.control().view(), &id)?
            .ok_or(Refusal::NoInstance(id))?)
    }
}
