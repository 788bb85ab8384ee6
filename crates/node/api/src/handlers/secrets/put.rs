//! CreateSecret and PutSecretValue: the calls that store a value.

use twinkeep_core::access::Permission;
use twinkeep_core::id::ValueId;
use twinkeep_core::name::Description;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::secret::{
    CUSTOM_STAGES_MAX, History, NewSecret, NewVersion, Precondition, SecretEdit, SecretRefusal,
    SecretSettings, Stage, VALUE_BYTES_MAX,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::{field, secret_metadata};
use twinkeep_pipeline::propagation::Propagation;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::rotation_policy::RotationPolicy;
use super::write::{Write, check_reader, chosen_key, precondition};
use super::{Named, Secrets, shown};
use crate::handlers::convert::durability;
use crate::maintenance::material::random_id;

fn check_value(value: &[u8]) -> Result<(), CallError> {
    if value.is_empty() {
        return Err(
            Invalid::Missing { field: "value", hint: "a secret has at least one byte" }.into()
        );
    }
    let hint = "encrypt larger data with `twinkeep encrypt`, and store it elsewhere";
    Ok(check("value", value.len(), VALUE_BYTES_MAX, hint)?)
}

/// Refuses the field `one` if it is given, because the request has the field `other`.
fn check_absent(one: &'static str, is_empty: bool, other: &'static str) -> Result<(), Invalid> {
    if is_empty { Ok(()) } else { Err(Invalid::Both { one, other, hint: "give one of them" }) }
}

/// Refuses a write with `refuse_expiry` if these settings would make its version expire.
fn check_no_expiry(own: SecretSettings, defaults: SecretSettings) -> Result<(), Invalid> {
    let command = match (own.delete_after_seconds, defaults.delete_after_seconds) {
        (None, None) => return Ok(()),
        (Some(_), _) => "update NAME",
        (None, Some(_)) => "defaults INSTANCE",
    };
    let problem = format!(
        "the value would expire, and was not written; run `twinkeep secret {command} \
         --delete-versions-after never`"
    );
    Err(Invalid::Text { field: "refuse_expiry", problem })
}

fn history(request: &v1::PutSecretValueRequest) -> Result<Option<History>, Invalid> {
    let Some(imported) = request.imported else { return Ok(None) };
    check_absent("version_id", request.version_id.is_empty(), "imported")?;
    check_absent("stages", request.stages.is_empty(), "imported")?;
    let number = imported.number;
    if !History::NUMBERS.contains(&number) {
        return Err(Invalid::OutOfRange {
            field: "imported.number",
            number,
            range: "give 1 to 999999999",
        });
    }
    if imported.deletion_unix_ms >= History::DELETION_MS_END {
        let (field, number) = ("imported.deletion_unix_ms", imported.deletion_unix_ms);
        return Err(Invalid::OutOfRange {
            field,
            number,
            range: "give milliseconds, before the year 3000",
        });
    }
    let time = |ms| Some(ms).filter(|ms| *ms != 0);
    Ok(Some(History {
        number,
        created_ms: time(imported.created_unix_ms),
        deletion_ms: time(imported.deletion_unix_ms),
    }))
}

impl Handle<op::CreateSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateSecretRequest,
    ) -> Result<v1::CreateSecretResponse, CallError> {
        let Named { instance, name } = Named::parse(&request.name, &request.instance_id)?;
        if request.without_value {
            check_absent("value", request.value.is_empty(), "without_value")?;
            check_absent("version_id", request.version_id.is_empty(), "without_value")?;
        } else {
            check_value(&request.value)?;
        }
        let id = field::optional("version_id", &request.version_id)?;
        let key = field::optional("key_id", &request.key_id)?;
        let description =
            field::parse_with("description", &request.description, Description::parse)?;
        let tags = field::tags(&request.tags)?;
        let metadata = secret_metadata::change(request.settings, &request.custom_metadata, false)?;
        let created_ms = Some(request.created_unix_ms).filter(|ms| *ms != 0);
        if created_ms.is_some() {
            check_absent("value", request.without_value, "created_unix_ms")?;
        }
        let rotation = request.rotation.as_ref().map(RotationPolicy::parse).transpose()?;
        if rotation.is_some() {
            check_absent("without_value", !request.without_value, "rotation")?;
        }
        let create = async move {
            let owner = call.on_new_secret(instance, &name, &tags)?;
            let instance = owner.resource().id;
            if request.refuse_expiry {
                let own = metadata.as_ref().map(|change| change.settings).unwrap_or_default();
                let own = SecretSettings::default().changed(own);
                check_no_expiry(own, owner.resource().secret_defaults(&name))?;
            }
            if rotation.is_some() {
                owner.also_require_on_new_secret(
                    Permission::UpdateSecretRotationPolicy,
                    &name,
                    &tags,
                )?;
            }
            let authorized = match key {
                Some(key) => chosen_key(call, instance, key)?,
                None => owner.default_key(self.keys.default_for_secrets(&owner).await?)?,
            };
            check_reader(&authorized, |permission| {
                owner.also_require_on_new_secret(permission, &name, &tags)
            })?;
            let key = authorized.resource().id;
            let (origin, version) = if request.without_value {
                (ValueId::from_bytes(random_id()?), None)
            } else {
                let value = self.crypto.encrypt_secret(&authorized, &name, &request.value).await?;
                (value.id, Some(NewVersion { id, key, binary: request.binary, value }))
            };
            let setup = match &rotation {
                Some(policy) => {
                    Some(self.test_setup(instance, &name, policy, (origin, &request.value)).await?)
                }
                None => None,
            };
            let new = NewSecret {
                instance,
                name,
                origin,
                key,
                description,
                tags,
                version,
                metadata,
                created_ms,
            };
            Ok(Write::Create(new, setup))
        };
        let (secret, reached) = self.write(call, request, create).await?;
        Ok(v1::CreateSecretResponse {
            version: secret.versions.last().map(|new| self.shown_version(&secret, new)),
            secret: Some(shown(&secret)),
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::PutSecretValue> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::PutSecretValueRequest,
    ) -> Result<v1::PutSecretValueResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let history = history(request)?;
        let is_destroyed = request.imported.is_some_and(|imported| imported.destroyed);
        if is_destroyed {
            check_absent("value", request.value.is_empty(), "imported.destroyed")?;
        } else {
            check_value(&request.value)?;
        }
        let id = field::optional("version_id", &request.version_id)?;
        let precondition = Precondition {
            number: request.expected_number,
            ..precondition(&request.expected_version_id, request.expected_revision)?
        };
        let stages = Some(field::list("stages", &request.stages, CUSTOM_STAGES_MAX + 2)?)
            .filter(|stages| !stages.is_empty())
            .unwrap_or_else(|| vec![Stage::current()]);
        let put = || async {
            let (id, precondition, stages) = (id.clone(), precondition.clone(), stages.clone());
            // Not by the name alone: another instance's admin could create that secret and be sent
            // the value.
            let instance = call.instance_for_secrets(named.instance.clone())?;
            let named = Named { instance: Some(instance.id.into()), name: named.name.clone() };
            let is_blind = history.is_none() && precondition == Precondition::default();
            let authorized = named.authorize(call).map_err(|error| match error {
                // A writer that creates missing secrets must learn of the rule at its first write.
                CallError::Refused(Refusal::Secret(SecretRefusal::Missing(name)))
                    if is_blind && instance.secret_defaults(&name).cas_required =>
                {
                    SecretRefusal::CasRequired(name).into()
                }
                error => error,
            })?;
            let secret = authorized.resource();
            secret.check_active()?;
            if request.refuse_expiry {
                check_no_expiry(secret.metadata.settings, instance.secret_defaults(&secret.name))?;
            }
            if let Some(history) = history {
                // An import is exempt from the secret's settings.
                authorized.also_require(Permission::UpdateSecret)?;
                if is_destroyed {
                    return Ok(Write::Edit(named, precondition, SecretEdit::Import(history, None)));
                }
            }
            let key = authorized.key(secret.key)?;
            let value = self.crypto.encrypt_secret(&key, &secret.name, &request.value).await?;
            let version = NewVersion { id, key: secret.key, binary: request.binary, value };
            let edit = match history {
                Some(history) => SecretEdit::Import(history, Some(version)),
                None => SecretEdit::Put(version, stages),
            };
            Ok(Write::Edit(named, precondition, edit))
        };
        let (secret, reached) = match request.refuse_expiry {
            // The secret's revision does not cover the instance's defaults.
            true => self.write(call, request, put()).await?,
            false => self.write_from_local_state(call, request, put).await?,
        };
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        let new = secret.versions.last();
        Ok(v1::PutSecretValueResponse {
            version_id: new.map(|new| new.id.to_string()).unwrap_or_default(),
            version: new.map(|new| self.shown_version(&secret, new)),
            secret: Some(shown(&secret)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
