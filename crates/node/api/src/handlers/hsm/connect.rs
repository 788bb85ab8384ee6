//! ConnectHsm and DisconnectHsm.
//!
//! One node tries a password, once, before it is stored, so the other nodes never receive a
//! password that was wrong from the start.

use twinkeep_core::hsm::{HsmChange, HsmCluster};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{InstanceEvent, InstanceRecord, InstanceStatus, SealedRecord};
use twinkeep_crypto::Call;
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::change::{Done, Effect, unexpected_outcome};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::Extent;
use twinkeep_pipeline::{AdmittedCall, Attempt, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Hardware, access, on_hardware};
use crate::handlers::{convert, removal};

impl Handle<op::ConnectHsm> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ConnectHsmRequest,
    ) -> Result<v1::ConnectHsmResponse, CallError> {
        let password = access::password(&request.password)?;
        let found = on_hardware(call, &request.instance_id)?;
        let (instance, connection, credential) =
            self.survey(call, found.resource(), request, password).await?;
        let connected = HsmChange::Connected {
            instance: instance.id,
            expected: instance.revision,
            connection,
            credential,
        };
        let (instance, reached) = self.change(call, connected).await?;
        let (instance, durability) = (
            Some(convert::instance(&instance, self.ports.clock.unix_ms())),
            convert::durability(reached),
        );
        Ok(v1::ConnectHsmResponse { instance, durability, state_index: reached.index })
    }
}

impl Handle<op::DisconnectHsm> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DisconnectHsmRequest,
    ) -> Result<v1::DisconnectHsmResponse, CallError> {
        let found = on_hardware(call, &request.instance_id)?;
        let reason = Some(format!("disconnected by {}", call.caller()));
        let (instance, reached) = self
            .begin(call, transition(found.resource(), InstanceEvent::Disconnect, reason))
            .await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere(call, reached, Extent::Instance(instance.id)).await?;
        let (instance, durability) = (
            Some(convert::instance(&instance, self.ports.clock.unix_ms())),
            convert::durability(reached),
        );
        Ok(v1::DisconnectHsmResponse {
            instance,
            effective_everywhere,
            pending_in,
            durability,
            state_index: reached.index,
        })
    }
}

impl Hardware {
    /// Tries a password once. Returns the instance as it is stored now, and what a command needs to
    /// connect it.
    pub(crate) async fn try_password(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        request: &v1::ConnectHsmRequest,
        password: &str,
    ) -> Result<(InstanceRecord, HsmCluster, SealedRecord), CallError> {
        self.survey(call, instance, request, access::password(password)?).await
    }

    async fn survey(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        request: &v1::ConnectHsmRequest,
        password: SecretBytes,
    ) -> Result<(InstanceRecord, HsmCluster, SealedRecord), CallError> {
        let access = access::access(&self.ports, instance, request)?;
        self.changes.still_allowed(call).await?;
        self.check_assigned(call, instance.id, &access)?;
        removal::check(instance.hsm.as_ref().map(|hsm| &hsm.access), &access, request.replace)?;
        // One approval allows one attempt, because wrong passwords lock the HSM's user.
        self.note_shared_logins(call, &access)?;
        let connect = transition(instance, InstanceEvent::Connect, None).into();
        self.changes.require_approval(call, Some(&connect)).await?;
        self.changes.spend_approval(call).await?;
        let instance = match instance.status {
            // The instance keeps serving with its old password, whether or not the new one works.
            InstanceStatus::Connected => instance.clone(),
            _ => self.begin(call, transition(instance, InstanceEvent::Connect, None)).await?.0,
        };
        call.audit_record().actor().announce(&self.ports, instance.id, Attempt::Connect).await?;
        let hsms = &self.ports.backends.hardware;
        let (findings, credential) =
            match hsms.survey(Call::until(call.deadline()), &instance, &access, password).await {
                Ok(surveyed) => surveyed,
                Err(error) => return Err(self.failed(call, &instance, error).await),
            };
        if instance.hsm.is_none() {
            // Should the connection not be stored, nothing else names it.
            tracing::info!(
                instance = %instance.id,
                object = %findings.probe.key,
                "a probe key was created"
            );
        }
        Ok((instance, HsmCluster { access, findings }, credential))
    }

    /// Proposes a call's first change. If this node had an older revision, the gate restarts the
    /// call.
    async fn begin(
        &self,
        call: &AdmittedCall,
        change: HsmChange,
    ) -> Result<(InstanceRecord, Reached), CallError> {
        match self.changes.propose(call, None, change.into()).await? {
            Done::Refused(Refusal::RevisionMismatch { .. }, reached) => {
                self.changes.caught_up(call, reached).await?;
                Err(CallError::ConcurrentChange)
            }
            done => changed(done),
        }
    }

    async fn change(
        &self,
        call: &AdmittedCall,
        change: HsmChange,
    ) -> Result<(InstanceRecord, Reached), CallError> {
        changed(self.changes.propose(call, None, change.into()).await?)
    }

    /// Records why an instance was not connected, and returns that error. No other error may
    /// replace it: a client that sees a leader failure would send the wrong password again.
    async fn failed(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        why: CallError,
    ) -> CallError {
        if instance.status == InstanceStatus::Connecting
            && let Err(error) = self
                .change(call, transition(instance, InstanceEvent::Fail, Some(why.to_string())))
                .await
        {
            tracing::warn!(
                instance = %instance.id,
                %error,
                "a failed connection stays shown as under way"
            );
        }
        why
    }
}

fn transition(
    instance: &InstanceRecord,
    event: InstanceEvent,
    reason: Option<String>,
) -> HsmChange {
    HsmChange::Move { instance: instance.id, expected: instance.revision, event, reason }
}

fn changed(done: Done) -> Result<(InstanceRecord, Reached), CallError> {
    match done.applied()? {
        (Applied::Instance(instance), reached) => Ok((*instance, reached)),
        (other, _) => Err(unexpected_outcome(other)),
    }
}
