//! Proposes changes of secrets, and handles those of a secret's metadata, stages and deletion.

use std::future::ready;

use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::Description;
use twinkeep_core::outcome::Applied;
use twinkeep_core::record::KeyRecord;
use twinkeep_core::secret::{
    NewSecret, Precondition, RECOVERY_DAYS, RotationRefusal, RotationSetup, Secret, SecretChange,
    SecretCount, SecretEdit, SettingsChange,
};
use twinkeep_core::tag::TAGS_MAX;
use twinkeep_pipeline::change::{Effect, unexpected_outcome};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::message::Tokened;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::parse::{field, secret_metadata};
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::{Extent, Propagation, Wait};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized, Handle, operation as op, recheck};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::{Named, Secrets, shown};
use crate::handlers::convert::durability;

/// A secret as a change left it.
type Written = (Box<Secret>, Reached);

pub(super) fn precondition(version_id: &str, revision: u64) -> Result<Precondition, Invalid> {
    Ok(Precondition {
        current: field::optional("expected_version_id", version_id)?,
        revision: field::revision(revision),
        number: None,
    })
}

/// Authorizes a key that the caller has chosen, and checks that it can encrypt secrets.
pub(super) fn chosen_key(
    call: &AdmittedCall,
    instance: InstanceId,
    key: KeyRef,
) -> Result<Authorized<'_, Cached<KeyRecord>>, CallError> {
    let key = call.on_key_for_secrets(instance, key)?;
    // A minimum version or a derivation context would make the secret unreadable.
    if key.resource().lifecycle.transit.is_some() {
        let problem = "a transit key cannot encrypt secrets; give an ordinary AES_256 key";
        return Err(Invalid::Text { field: "key_id", problem: problem.to_owned() }.into());
    }
    let spec = key.resource().spec;
    if spec.makes_envelopes() {
        return Ok(key);
    }
    Err(Invalid::Text {
        field: "key_id",
        problem: format!("a key of spec {spec} cannot encrypt secrets; give an AES_256 key"),
    }
    .into())
}

/// Checks the right to read a secret before it gets a key whose material is known outside the
/// cluster. Whoever knows the material could decrypt the values in a snapshot.
pub(super) fn check_reader(
    key: &Authorized<'_, Cached<KeyRecord>>,
    require: impl FnOnce(Permission) -> Result<(), CallError>,
) -> Result<(), CallError> {
    if !key.has_known_material()? {
        return Ok(());
    }
    require(Permission::GetSecretValue).map_err(|error| match error {
        CallError::Denied(_) => CallError::NeedsMoreAccess(
            "key_id: an imported or external key needs the permission GET_SECRET_VALUE on the \
             secret; choose a generated key, or have a reader of the secret set this one",
        ),
        error => error,
    })
}

/// Checks settings that erase or delete versions against the Denies on doing that directly.
fn check_retention(
    authorized: &Authorized<'_, Cached<Secret>>,
    change: SettingsChange,
) -> Result<(), CallError> {
    let secret = authorized.resource();
    let instance = authorized.call().records().instance(secret.instance)?;
    let defaults = instance.map(|one| one.secret_defaults(&secret.name)).unwrap_or_default();
    let own = secret.metadata.settings;
    let [old, new] = [own, own.changed(change)].map(|settings| settings.with(defaults));
    if new.versions_kept() < old.versions_kept() {
        authorized.require_not_denied(Permission::DestroySecretVersions)?;
    }
    if new
        .delete_after_seconds
        .is_some_and(|new| old.delete_after_seconds.is_none_or(|old| new < old))
    {
        authorized.require_not_denied(Permission::DeleteSecretVersions)?;
    }
    Ok(())
}

/// A change of a secret that is ready to propose: its value, if it has one, is encrypted.
pub(super) enum Write {
    Create(NewSecret, Option<RotationSetup>),
    Edit(Named, Precondition, SecretEdit),
    /// An edit that was computed from this state of the secret.
    Patch(Named, Precondition, SecretEdit, Cached<Secret>),
}

impl Write {
    /// Builds the command for the current revision. An edit is authorized on that revision.
    pub(super) fn command(&self, call: &AdmittedCall) -> Result<Command, CallError> {
        let change = match self {
            Self::Create(new, rotation) => {
                let count = SecretCount::of(&*call.records().control().view(), new.instance)?;
                match rotation.clone() {
                    Some(setup) => SecretChange::CreateRotating(new.clone(), count.revision, setup),
                    None => new.clone().into_change(count.revision),
                }
            }
            Self::Edit(named, precondition, edit) | Self::Patch(named, precondition, edit, _) => {
                let secret = named.authorize(call)?.resource().clone();
                if let Some(instance) = call.records().instance(secret.instance)? {
                    instance.check_not_released()?;
                }
                // The gate runs the handler again.
                if edit.is_outdated(&secret)
                    || matches!(self, Self::Patch(.., base) if **base != *secret)
                {
                    return Err(CallError::ConcurrentChange);
                }
                SecretChange::Edit {
                    instance: secret.instance,
                    name: secret.name.clone(),
                    expected: (secret.origin, secret.revision),
                    precondition: precondition.clone(),
                    edit: edit.clone(),
                }
            }
        };
        Ok(change.into())
    }
}

fn written(call: &AdmittedCall, applied: Applied, reached: Reached) -> Result<Written, CallError> {
    let Applied::Secret(secret) = applied else { return Err(unexpected_outcome(applied)) };
    call.audit_record().annotate(|fields| fields.instance = Some(secret.instance));
    Ok((secret, reached))
}

impl Secrets {
    /// Runs a write once for its idempotency token. `prepare` runs on current state, and not for a
    /// repeated request. Returns once this node has applied the write.
    pub(super) async fn write(
        &self,
        call: &AdmittedCall,
        request: &impl Tokened,
        prepare: impl Future<Output = Result<Write, CallError>>,
    ) -> Result<Written, CallError> {
        let token = self.changes.token(call, request)?;
        let (applied, reached) = match self.changes.replay(call, token.as_ref()).await? {
            Some(earlier) => earlier,
            None => {
                let write = match Box::pin(prepare).await {
                    Err(CallError::KeyExposed(key)) => {
                        Box::pin(self.keys.rotate_exposed(call, key)).await?;
                        // The gate runs the handler again.
                        return Err(CallError::ConcurrentChange);
                    }
                    prepared => prepared?,
                };
                self.changes.propose_with_retries(call, token, &|| write.command(call)).await?
            }
        };
        written(call, applied, reached)
    }

    /// As [`Self::write`], but catches up with the leader only if this node's state refuses the
    /// write or knows its token. The command names a revision, so it fails if that state is old.
    pub(super) async fn write_from_local_state<F: Future<Output = Result<Write, CallError>>>(
        &self,
        call: &AdmittedCall,
        request: &impl Tokened,
        prepare: impl Fn() -> F,
    ) -> Result<Written, CallError> {
        let token = self.changes.token(call, request)?;
        if matches!(self.changes.earlier(call, token.as_ref()).await, Ok(None))
            && let Ok(write) = Box::pin(prepare()).await
            && write.command(call).is_ok()
        {
            let command = || write.command(call);
            let (applied, reached) =
                self.changes.propose_with_retries(call, token, &command).await?;
            return written(call, applied, reached);
        }
        Box::pin(self.write(call, request, prepare())).await
    }

    /// Waits for the other nodes after a write to an existing secret, so that another process reads
    /// what this one wrote.
    pub(super) async fn propagate(
        &self,
        call: &AdmittedCall,
        secret: &Secret,
        reached: Reached,
        changes_tags: bool,
    ) -> Result<Propagation, CallError> {
        let wait = if has_fail_closed_key(call, secret)? {
            Wait::Barrier
        } else if changes_tags {
            self.changes.wait_for_labels(call, reached, secret.instance).await?
        } else {
            Wait::Visible
        };
        // After an update or a re-encryption, a lagging node may have the secret under any key.
        let extents = match call.permission() == Permission::UpdateSecret {
            true => vec![Extent::Instance(secret.instance)],
            false => secret.keys().into_iter().map(|id| Extent::Key(secret.instance, id)).collect(),
        };
        self.changes.propagate_in(call, reached, wait, &extents).await
    }
}

/// Tells whether a key of the secret must not be used on stale state.
fn has_fail_closed_key(call: &AdmittedCall, secret: &Secret) -> Result<bool, CallError> {
    for id in secret.keys() {
        let Some(key) = call.records().key(id)? else { continue };
        if recheck::fails_closed(&key, &*call.records().instance_of(&key)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Handle<op::UpdateSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpdateSecretRequest,
    ) -> Result<v1::UpdateSecretResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let description = request
            .description
            .as_ref()
            .map(|text| field::parse_with("description", text, Description::parse))
            .transpose()?;
        let (tags, untag) = (
            field::tags(&request.tags)?,
            field::list("remove_tag_keys", &request.remove_tag_keys, TAGS_MAX)?,
        );
        let key: Option<KeyRef> = field::optional("key_id", &request.key_id)?;
        let metadata = secret_metadata::change(
            request.settings,
            &request.custom_metadata,
            request.clear_custom_metadata,
        )?;
        let changes_tags = !request.tags.is_empty() || !request.remove_tag_keys.is_empty();
        let update = async move {
            let authorized = named.authorize(call)?;
            let secret = authorized.resource();
            let key = key.map(|key| chosen_key(call, secret.instance, key)).transpose()?;
            if let Some(key) = key.as_ref().filter(|key| key.resource().id != secret.key) {
                check_reader(key, |permission| authorized.also_require(permission))?;
            }
            metadata.iter().try_for_each(|new| check_retention(&authorized, new.settings))?;
            let key = key.map(|key| key.resource().id);
            let edit = SecretEdit::Update { description, key, tags, untag, metadata };
            Ok(Write::Edit(named, Precondition::default(), edit))
        };
        let (secret, reached) = self.write(call, request, update).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, changes_tags).await?;
        Ok(v1::UpdateSecretResponse {
            secret: Some(shown(&secret)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::UpdateSecretVersionStage> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpdateSecretVersionStageRequest,
    ) -> Result<v1::UpdateSecretVersionStageResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let version = match (field::optional("version_id", &request.version_id)?, request.remove) {
            (None, false) => {
                return Err(Invalid::Missing {
                    field: "version_id",
                    hint: "give the version that gets the stage, or set remove",
                }
                .into());
            }
            (Some(_), true) => {
                return Err(Invalid::Both {
                    one: "version_id",
                    other: "remove",
                    hint: "give one of them",
                }
                .into());
            }
            (version, _) => version,
        };
        let (edit, precondition) = (
            SecretEdit::Stage(field::parse("stage", &request.stage)?, version),
            precondition(&request.expected_version_id, request.expected_revision)?,
        );
        let write = Write::Edit(named, precondition, edit);
        let (secret, reached) = self.write(call, request, ready(Ok(write))).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        Ok(v1::UpdateSecretVersionStageResponse {
            secret: Some(shown(&secret)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DeleteSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteSecretRequest,
    ) -> Result<v1::DeleteSecretResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let edit = match (request.recovery_window_days, request.force) {
            (0, true) => SecretEdit::ForceDelete,
            (0, false) => SecretEdit::ScheduleDeletion(*RECOVERY_DAYS.end()),
            (_, true) => {
                return Err(Invalid::Both {
                    one: "recovery_window_days",
                    other: "force",
                    hint: "give one of them",
                }
                .into());
            }
            (days, false) if RECOVERY_DAYS.contains(&days) => SecretEdit::ScheduleDeletion(days),
            (days, false) => {
                return Err(Invalid::OutOfRange {
                    field: "recovery_window_days",
                    number: days.into(),
                    range: "give 7 to 30 days",
                }
                .into());
            }
        };
        let write = async move {
            if !request.keep_if_rotating {
                return Ok(Write::Edit(named, Precondition::default(), edit));
            }
            let secret = named.authorize(call)?.resource().clone();
            if secret.rotation.is_some() {
                return Err(RotationRefusal::Rotating(secret.name.clone()).into());
            }
            Ok(Write::Patch(named, Precondition::default(), edit, secret))
        };
        let (secret, reached) = self.write(call, request, write).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere(call, reached, Extent::Instance(secret.instance)).await?;
        Ok(v1::DeleteSecretResponse {
            secret: Some(shown(&secret)),
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::RestoreSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RestoreSecretRequest,
    ) -> Result<v1::RestoreSecretResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let write = Write::Edit(named, Precondition::default(), SecretEdit::Restore);
        let (secret, reached) = self.write(call, request, ready(Ok(write))).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        Ok(v1::RestoreSecretResponse {
            secret: Some(shown(&secret)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
