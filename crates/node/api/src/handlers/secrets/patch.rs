//! PatchSecretValue. The node merges, so that the caller need not read the secret.

use twinkeep_core::secret::{
    NewVersion, Precondition, SecretEdit, SecretRefusal, Stage, VALUE_BYTES_MAX, VersionState,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::secret_json;
use twinkeep_pipeline::propagation::Propagation;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::write::{Write, check_reader, precondition};
use super::{Named, Secrets, shown};
use crate::handlers::convert::durability;

/// How often a patch starts again because another write came first.
const ATTEMPTS_MAX: usize = 16;

impl Handle<op::PatchSecretValue> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::PatchSecretValueRequest,
    ) -> Result<v1::PatchSecretValueResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        check("patch", request.patch.len(), VALUE_BYTES_MAX, "no secret is larger")?;
        let precondition = Precondition {
            number: request.expected_number,
            ..precondition(&request.expected_version_id, request.expected_revision)?
        };
        // A token is bound to a permission and a request's bytes, and PutSecretValue can have the
        // same of both. No secret's name has a space.
        let name = format!("patch {}", request.name);
        let tokened = v1::PatchSecretValueRequest { name, ..request.clone() };
        let mut attempt = 1;
        let (secret, reached) = loop {
            let patch = self.patch(call, named.clone(), precondition.clone(), &request.patch);
            match self.write(call, &tokened, patch).await {
                Err(CallError::ConcurrentChange) if attempt < ATTEMPTS_MAX => attempt += 1,
                written => break written?,
            }
        };
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        Ok(v1::PatchSecretValueResponse {
            version: secret.versions.last().map(|new| self.shown_version(&secret, new)),
            secret: Some(shown(&secret)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Secrets {
    async fn patch(
        &self,
        call: &AdmittedCall,
        named: Named,
        precondition: Precondition,
        patch: &[u8],
    ) -> Result<Write, CallError> {
        let patch = secret_json::object(patch).map_err(invalid)?;
        // As in PutSecretValue, the name alone must not choose the instance that gets a value.
        let instance = call.instance_for_secrets(named.instance)?;
        let named = Named { instance: Some(instance.id.into()), name: named.name };
        let authorized = named.authorize(call)?;
        let (secret, name) = (authorized.resource(), named.name.clone());
        secret.check_active()?;
        let current = secret.current()?;
        let settings = secret.metadata.settings.with(instance.secret_defaults(&name));
        if settings.cas_required && precondition == Precondition::default() {
            return Err(SecretRefusal::CasRequired(name).into());
        }
        secret.check(&precondition)?;
        match current.state_at(self.clock.unix_ms()) {
            VersionState::Active => Ok(()),
            VersionState::Deleted => Err(SecretRefusal::VersionDeleted(name, current.id.clone())),
            VersionState::Destroyed => {
                Err(SecretRefusal::VersionDestroyed(name, current.id.clone()))
            }
        }?;
        // A newer write may have removed this version meanwhile.
        let old = call
            .records()
            .secret_value(secret, current.value)?
            .ok_or(CallError::ConcurrentChange)?;
        let old =
            self.crypto.decrypt_secret(&authorized.key(current.key)?, &secret.name, &old).await?;
        let new = secret_json::patched(&old, current.binary, patch).map_err(invalid)?;
        if new.len() > VALUE_BYTES_MAX {
            return Err(invalid(format!(
                "the result is over the limit of {VALUE_BYTES_MAX} bytes; split the secret"
            )));
        }
        let key = authorized.key(secret.key)?;
        if current.key != secret.key {
            check_reader(&key, |permission| authorized.also_require(permission))?;
        }
        let value = self.crypto.encrypt_secret(&key, &secret.name, new.as_bytes()).await?;
        let version = NewVersion { id: None, key: secret.key, binary: false, value };
        let edit = SecretEdit::Put(version, vec![Stage::current()]);
        Ok(Write::Patch(named, precondition, edit, secret.clone()))
    }
}

fn invalid(problem: impl ToString) -> CallError {
    Invalid::Text { field: "patch", problem: problem.to_string() }.into()
}
