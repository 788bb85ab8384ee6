//! RotateKey.

use std::time::Instant;

use twinkeep_core::id::{KeyId, KeyVersionId, Revision};
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::{Fingerprint, LifecycleRefusal};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{
    InstanceKind, KeyRecord, KeyVersionRecord, Origin, Record as _, RecordKind, SealedRecord, Token,
};
use twinkeep_core::recovery::next_key_version;
use twinkeep_core::root::RootState;
use twinkeep_crypto::{Call, KeyTemplate};
use twinkeep_pipeline::change::Done;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{DURABLE_WAIT_MAX, KEY_VERSIONS_MAX};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::open_keys::template;
use twinkeep_pipeline::state::records::Records;
use twinkeep_pipeline::{Actor, AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::{Keys, create, shown};
use crate::handlers::convert;
use crate::handlers::material::{generate_software, random_id, seal_generated};
use crate::handlers::objects::{ObjectFactory, Pending, next_version};

const EXTERNAL: &str = "only its external key manager can rotate its material";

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

/// Generates a key's next version. Returns the command that adds it and, for a hardware key, its
/// HSM object.
pub async fn prepare_rotation(
    ports: &Ports,
    records: &Records,
    key: &KeyRecord,
    actor: Actor,
    deadline: Instant,
) -> Result<(Command, Option<Pending>), CallError> {
    check_rotatable(key, &*records.primary(key)?)?;
    let (next, instance) = (next_template(records, key)?, records.instance_of(key)?);
    match instance.kind {
        InstanceKind::Software => {
            let transit = key.lifecycle.transit;
            let generated = generate_software(ports, Call::until(deadline), &next, transit).await?;
            let sealed = Box::new(seal_generated(ports, &instance, &next, generated.material)?);
            Ok((
                Command::RotateKey {
                    key: key.id,
                    version: next.version_id,
                    sealed,
                    expected: key.revision,
                    public_key: generated.public_key.map(|key| key.as_der().to_vec()),
                },
                None,
            ))
        }
        InstanceKind::External => Err(CallError::NotRotatable { key: key.id, why: EXTERNAL }),
        InstanceKind::Hardware => {
            let factory = ObjectFactory::new(ports, &instance, actor, deadline).await?;
            let (change, pending) =
                next_version(ports, factory, &instance, key, next, deadline).await?;
            Ok((change.into(), Some(pending)))
        }
    }
}

/// Fails for the kinds of keys whose next version cannot be generated.
pub(super) fn check_rotatable(
    key: &KeyRecord,
    primary: &KeyVersionRecord,
) -> Result<(), CallError> {
    let refused = |why| Err(CallError::NotRotatable { key: key.id, why });
    if key.lifecycle.transit.is_some() {
        return Ok(());
    }
    if !key.spec.makes_envelopes() {
        return refused(
            "only AES_256, AES_192 and AES_128 ciphertexts identify their key version, and it is \
             not a transit key",
        );
    }
    if primary.origin == Some(Origin::KeyManager) {
        return refused(EXTERNAL);
    }
    if primary.origin == Some(Origin::External) {
        return refused(
            "its material was imported, so the service cannot generate its next version",
        );
    }
    Ok(())
}

/// Describes the version that follows the primary one, if the key can be rotated now.
fn next_template(records: &Records, key: &KeyRecord) -> Result<KeyTemplate, CallError> {
    let primary = records.primary(key)?;
    if key.state != KeyState::Enabled {
        return Err(CallError::KeyUnusable { key: key.id, state: key.state });
    }
    // A restore skips numbers, so a key may have far fewer versions than its primary's number.
    let is_full = key.primary.get() >= KEY_VERSIONS_MAX
        && records.versions(key.id)?.len() >= KEY_VERSIONS_MAX as usize;
    let version = next_key_version(&records.cluster()?, &primary).filter(|_| !is_full);
    let version = version.ok_or_else(|| Refusal::LimitReached {
        what: "versions of a key".to_owned(),
        max: KEY_VERSIONS_MAX.into(),
    })?;
    Ok(KeyTemplate {
        version,
        version_id: KeyVersionId::from_random(random_id()?),
        ..template(key, &primary)
    })
}
