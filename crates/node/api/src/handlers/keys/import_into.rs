//! ImportKey with `key_id`: a key's first material, material that it had before, or the material of
//! its next version.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::KeyVersionId;
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::{
    Fingerprint, ImportedMaterial, LifecycleChange, LifecycleEdit, LifecycleRefusal,
};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::KeySecretCount;
use twinkeep_crypto::import::find_fingerprint;
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::state::open_keys::template;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::import::Unwrapped;
use super::{Keys, create};
use crate::maintenance::material::random_id;

type Key<'a> = Authorized<'a, Cached<KeyRecord>>;

impl Keys {
    pub(crate) async fn import_into(
        &self,
        call: &AdmittedCall,
        request: &v1::ImportKeyRequest,
    ) -> Result<(Box<KeyRecord>, Reached), CallError> {
        let expires_ms = self.expiry(request)?;
        let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
        self.check_target(&authorized, request)?;
        let key: &KeyRecord = authorized.resource();
        let instance = call.records().instance_of(key)?;
        let template = template(key, &*call.records().primary(key)?);
        let material = self.unwrap(call, &instance, &template, request).await?;
        // The edit depends on the key's other material, so it is bound to one revision.
        let command = || -> Result<Command, CallError> {
            let latest = call.on_key(key.id)?;
            let edit = self.import_edit(&latest, request, &material, expires_ms)?;
            let expected = latest.resource().revision;
            Ok(LifecycleChange::Edit { key: key.id, edit, expected }.into())
        };
        let token = self.changes.token(call, request)?;
        let (applied, reached) = self.changes.propose_with_retries(call, token, &command).await?;
        Ok((create::key(applied)?, reached))
    }

    /// Checks all that does not depend on the material. Returns the key's fingerprints, unless it
    /// never had material.
    fn check_target(
        &self,
        authorized: &Key<'_>,
        request: &v1::ImportKeyRequest,
    ) -> Result<Option<SecretBytes>, CallError> {
        let (call, key) = (authorized.call(), authorized.resource());
        if matches!(key.state, KeyState::PendingDeletion | KeyState::Destroyed) {
            return Err(LifecycleRefusal::State(key.id, key.state).into());
        }
        let Some(known) = Fingerprint::load(&*self.ports.control.view(), &key.id)? else {
            if key.state != KeyState::PendingImport {
                return Err(LifecycleRefusal::NotImported(key.id).into());
            }
            for alias in key.lifecycle.aliases.keys() {
                call.may_name_known_material(key.instance, alias, Some(key.id))?;
            }
            return Ok(None);
        };
        if request.new_version {
            if !key.spec.makes_envelopes() {
                let why = "of imported keys, only AES_256 keys have several versions";
                return Err(CallError::NotRotatable { key: key.id, why });
            }
            if key.state == KeyState::PendingImport {
                return Err(CallError::KeyUnusable { key: key.id, state: key.state });
            }
            let secrets = KeySecretCount::of(&*self.ports.control.view(), key.id)?;
            authorized.may_choose_material(secrets > 0)?;
            // AWS's SDKs retry this error, so it must not depend on an unused wrapping key.
            let (lifecycle, max) = (&key.lifecycle, ImportedMaterial::MAX);
            if lifecycle.imported.len() >= max && lifecycle.pending_material().is_none() {
                let what = "versions of an imported key; create a new key".to_owned();
                return Err(CallError::Refused(Refusal::LimitReached { what, max: max as u64 }));
            }
        }
        Ok(Some(self.ports.custody.open_material(&*self.ports.control.view(), &known.sealed)?))
    }

    fn import_edit(
        &self,
        authorized: &Key<'_>,
        request: &v1::ImportKeyRequest,
        Unwrapped { secret, public_key, hash }: &Unwrapped,
        expires_ms: Option<UnixMs>,
    ) -> Result<LifecycleEdit, CallError> {
        let (records, key) = (authorized.call().records(), authorized.resource());
        let (instance, primary) = (records.instance_of(key)?, records.primary(key)?);
        let seal = |slot| {
            let state = self.ports.control.view();
            self.ports.custody.seal_material(&*state, &instance, (&key.id, slot), secret)
        };
        let Some(known) = self.check_target(authorized, request)? else {
            return Ok(LifecycleEdit::FirstImport {
                sealed: seal(key.primary)?,
                expires_ms,
                fingerprint: Box::new(self.seal_fingerprint(&instance, key.id, hash)?),
                public_key: public_key.as_ref().map(|key| key.as_der().to_vec()),
            });
        };
        let imported = &key.lifecycle.imported;
        // A last fingerprint may be left from pending material that was deleted.
        let known = &known.danger_expose()[..known.len().min(imported.len().max(1) * hash.len())];
        let incorrect = |problem| Err(CallError::IncorrectMaterial { key: key.id, problem });
        let Some(position) = find_fingerprint(known, hash) else {
            if !request.new_version {
                return incorrect(
                    "differs from what was imported before; import it as a new key, or as a new \
                     version of an AES_256 key",
                );
            }
            let all = SecretBytes::from_vec([known, hash.danger_expose()].concat());
            return Ok(LifecycleEdit::StageMaterial {
                id: KeyVersionId::from_random(random_id()?),
                sealed: seal(ImportedMaterial::pending_slot())?,
                expires_ms,
                fingerprint: Box::new(self.seal_fingerprint(&instance, key.id, &all)?),
            });
        };
        let (id, slot, present_ms) = match imported.get(position) {
            Some(material) => (material.id, material.slot(), material.expires_ms),
            None => (primary.id, key.primary, key.lifecycle.material_expires_ms),
        };
        if request.new_version && slot != ImportedMaterial::pending_slot() {
            return incorrect("is already one of its versions; a new version needs new material");
        }
        if expected_version(request)?.is_some_and(|expected| expected != id) {
            return incorrect("belongs to another version than the request names");
        }
        let now_ms = self.now_ms()?;
        let kept_ms = present_ms.filter(|at_ms| request.keep_expiry && *at_ms > now_ms);
        Ok(LifecycleEdit::Reimport { sealed: seal(slot)?, expires_ms: expires_ms.or(kept_ms) })
    }
}

fn expected_version(request: &v1::ImportKeyRequest) -> Result<Option<KeyVersionId>, CallError> {
    match request.key_version_id.as_str() {
        "" => Ok(None),
        id => Ok(Some(field::parse("key_version_id", id)?)),
    }
}

/// Checks the fields of a request that has a `key_id`.
pub(crate) fn check_import_into(request: &v1::ImportKeyRequest) -> Result<(), CallError> {
    if request.spec != 0
        || request.usage != 0
        || !request.description.is_empty()
        || request.when_stale.is_some()
        || request.setup.is_some()
        || request.history.is_some()
    {
        let other = "spec, usage, description, when_stale, setup or history";
        let hint = "the existing key's settings apply; leave these fields empty";
        return Err(Invalid::Both { one: "key_id", other, hint }.into());
    }
    if expected_version(request)?.is_some() && request.new_version {
        let hint = "the service chooses the id of a new version";
        return Err(Invalid::Both { one: "key_version_id", other: "new_version", hint }.into());
    }
    Ok(())
}
