//! RotateKey.

use twinkeep_core::id::{KeyId, Revision};
use twinkeep_core::lifecycle::{Fingerprint, LifecycleRefusal};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{
    InstanceKind, KeyRecord, KeyVersionRecord, Record as _, RecordKind, SealedRecord, Token,
};
use twinkeep_core::root::RootState;
use twinkeep_pipeline::change::Done;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::DURABLE_WAIT_MAX;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::records::Records;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::{Keys, create, shown};
use crate::handlers::convert;
use crate::maintenance::keys::rotation::{check_rotatable, next_template, prepare_rotation};
use crate::maintenance::rotate_if_exposed;

impl Handle<op::RotateKey> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RotateKeyRequest,
    ) -> Result<v1::RotateKeyResponse, CallError> {
        let id = field::key("key_id", &request.key_id)?;
        let expected = field::revision(request.expected_revision);
        let token = self.changes.token(call, request)?;
        let id = call.on_key(id)?.resource().id;
        self.changes.still_allowed(call).await?;
        // The checks below must not refuse by old state.
        self.changes.control().catch_up(call.deadline()).await?;
        let mut guard = None;
        let (applied, reached) = loop {
            let done = match self.changes.earlier(call, token.as_ref()).await? {
                Some(earlier) => earlier,
                None => self.rotate(call, id, expected, token.clone()).await?,
            };
            match done {
                Done::Refused(Refusal::RevisionMismatch { .. }, _)
                    if expected.is_none() && call.may_retry(&mut guard).await =>
                {
                    call.audit_record().retried();
                }
                done => break done.applied()?,
            }
        };
        let key = create::key(applied)?;
        if key.lifecycle.transit.is_some() {
            // Vault's clients expect their next ciphertext to have the new version.
            let index = call.records().primary(&key)?.created_index;
            self.ports.control.wait_usable(index, call.wait_deadline(DURABLE_WAIT_MAX)).await;
        }
        // Other nodes encrypt under the previous version until they know that this one is durable.
        self.ports.control.visible(reached.index, call.deadline()).await;
        call.audit_record().annotate(|fields| fields.version(key.id, key.primary));
        let (key, durability) = (Some(shown(call, &key)?), convert::durability(reached));
        Ok(v1::RotateKeyResponse { key, durability, state_index: reached.index })
    }
}

impl Keys {
    /// Rotates a key that the call found exposed, so that the call can run again.
    pub(crate) async fn rotate_exposed(
        &self,
        call: &AdmittedCall,
        key: KeyId,
    ) -> Result<(), CallError> {
        rotate_if_exposed(&self.ports, call.records(), key, call.deadline()).await
    }

    /// Generates the next version and proposes it. Returns once this node has applied the outcome.
    async fn rotate(
        &self,
        call: &AdmittedCall,
        id: KeyId,
        expected: Option<Revision>,
        token: Option<Token>,
    ) -> Result<Done, CallError> {
        let authorized = call.on_key(id)?;
        let key = authorized.resource();
        if expected.is_some_and(|expected| expected != key.revision) {
            return Err(Refusal::RevisionMismatch { expected, found: Some(key.revision) }.into());
        }
        self.changes.still_allowed(call).await?;
        let (command, pending) = match self.imported_rotation(call.records(), key)? {
            Some(command) => (command, None),
            None => {
                self.require_approval_for_hsm(call, key).await?;
                let actor = call.audit_record().actor();
                prepare_rotation(&self.ports, call.records(), key, actor, call.deadline()).await?
            }
        };
        let done = self.changes.propose(call, token, command).await?;
        let (Done::Applied(_, reached) | Done::Refused(_, reached)) = &done;
        self.changes.caught_up(call, *reached).await?;
        // A request with the same token may have won through another node. This HSM object is then
        // destroyed.
        if let Some(pending) = pending
            && call
                .records()
                .versions(id)?
                .iter()
                .any(|version| version.id == pending.reserved.version)
        {
            pending.keep();
        }
        Ok(done)
    }

    /// Keeps a rotation that is not approved from creating an object in the HSM.
    async fn require_approval_for_hsm(
        &self,
        call: &AdmittedCall,
        key: &KeyRecord,
    ) -> Result<(), CallError> {
        if call.records().instance_of(key)?.kind != InstanceKind::Hardware {
            return Ok(());
        }
        check_rotatable(key, &*call.records().primary(key)?)?;
        next_template(call.records(), key)?;
        // The real command needs the object. This one binds the approval to the same revision.
        let description = key.description.clone();
        let planned = Command::DescribeKey { key: key.id, description, expected: key.revision };
        self.changes.require_approval(call, Some(&planned)).await
    }

    /// For an imported software key, returns the command that makes its pending material primary.
    /// Only a caller does that, never the cluster by itself.
    fn imported_rotation(
        &self,
        records: &Records,
        key: &KeyRecord,
    ) -> Result<Option<Command>, CallError> {
        let (custody, control) = (&self.ports.custody, &self.ports.control);
        if !key.spec.makes_envelopes() || Fingerprint::load(&*control.view(), &key.id)?.is_none() {
            return Ok(None);
        }
        let next = next_template(records, key)?.version;
        let now_ms = self.now_ms()?;
        let pending = key
            .lifecycle
            .pending_material()
            .filter(|pending| pending.expires_ms.is_none_or(|at_ms| at_ms > now_ms))
            .ok_or(LifecycleRefusal::NoPendingMaterial(key.id))?;
        // The new version would count as not exposed.
        if RootState::current(&*control.view())?.exposed_before > Some(pending.first_index) {
            let problem = "was stored under a compromised root key; delete the pending version's \
                           material, and import new material";
            return Err(CallError::IncorrectMaterial { key: key.id, problem });
        }
        let place = (
            RecordKind::KeyMaterial,
            key.instance,
            KeyVersionRecord::material_key(&key.id, pending.slot()),
        );
        let staged =
            SealedRecord::load(&*control.view(), &place)?.ok_or(CallError::ConcurrentChange)?;
        let material = custody.open_material(&*control.view(), &staged)?;
        let instance = records.instance_of(key)?;
        let sealed =
            custody.seal_material(&*control.view(), &instance, (&key.id, next), &material)?;
        Ok(Some(Command::RotateKey {
            key: key.id,
            version: pending.id,
            sealed: Box::new(sealed),
            expected: key.revision,
            public_key: None,
        }))
    }
}
