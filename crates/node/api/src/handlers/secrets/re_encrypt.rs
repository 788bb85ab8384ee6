//! ReEncryptSecret. Every version gets a new data key, and one command replaces as many values as
//! fit into it.

use twinkeep_core::key::KeyState;
use twinkeep_core::secret::{Precondition, SecretEdit, VALUE_BYTES_MAX, VERSIONS_DEFAULT, Value};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::propagation::Propagation;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Batch;

use super::write::{Write, check_reader, chosen_key};
use super::{Named, Secrets, shown};
use crate::handlers::convert::durability;

/// What a version adds to a command besides its value, generously: mostly an external data key.
const OVERHEAD_BYTES: usize = 8 << 10;
/// Most bytes of one command. A secret with the default number of versions always fits.
const STEP_BYTES_MAX: usize = VERSIONS_DEFAULT * (VALUE_BYTES_MAX + OVERHEAD_BYTES);
const _: () = assert!(STEP_BYTES_MAX * 4 / 3 <= Batch::BYTES_MAX);

impl Handle<op::ReEncryptSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ReEncryptSecretRequest,
    ) -> Result<v1::ReEncryptSecretResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let key = field::optional("key_id", &request.key_id)?;
        // A token is bound to a permission and a request's bytes, and UpdateSecret can have the
        // same of both. No secret's name has a space.
        let name = format!("re-encrypt {}", request.name);
        let tokened = v1::ReEncryptSecretRequest { name, ..request.clone() };
        let (secret, reached) =
            self.write(call, &tokened, self.re_encrypt(call, named, key)).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        let lost = secret.stored_versions().filter(|version| version.key != secret.key);
        Ok(v1::ReEncryptSecretResponse {
            lost_version_ids: lost.map(|version| version.id.to_string()).collect(),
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
    async fn re_encrypt(
        &self,
        call: &AdmittedCall,
        named: Named,
        key: Option<KeyRef>,
    ) -> Result<Write, CallError> {
        let authorized = named.authorize(call)?;
        let secret = authorized.resource().clone();
        let target = match key {
            Some(key) => chosen_key(call, secret.instance, key)?,
            None => {
                let owner = authorized.instance()?;
                owner.default_key(self.keys.default_for_secrets(&owner).await?)?
            }
        };
        check_reader(&target, |permission| authorized.also_require(permission))?;
        let write = |values| {
            let edit = SecretEdit::ReEncrypt { key: target.resource().id, values };
            Write::Edit(named.clone(), Precondition::default(), edit)
        };
        let current = secret.current().ok().map(|version| version.value);
        let mut values: Vec<_> =
            secret.versions.iter().map(|version| (version.value, None::<Value>)).collect();
        let mut step_bytes = 0;
        for (index, version) in
            secret.versions.iter().enumerate().filter(|(_, one)| one.has_value())
        {
            let source = authorized.key(version.key)?;
            // A lost version must not block the others.
            if source.resource().state == KeyState::Destroyed && Some(version.value) != current {
                continue;
            }
            // A newer write may have deleted this value meanwhile.
            let old = call
                .records()
                .secret_value(&secret, version.value)?
                .ok_or(CallError::ConcurrentChange)?;
            let plaintext = self.crypto.decrypt_secret(&source, &secret.name, &old).await?;
            let new = self.crypto.encrypt_secret(&target, &secret.name, &plaintext).await?;
            let bytes = plaintext.len() + OVERHEAD_BYTES;
            if step_bytes + bytes > STEP_BYTES_MAX {
                let after = values
                    .iter()
                    .map(|(old, new)| (new.as_ref().map_or(*old, |new| new.id), None))
                    .collect();
                let step = write(std::mem::replace(&mut values, after));
                // Without the token, which stands for the finished call.
                self.changes.propose_with_retries(call, None, &|| step.command(call)).await?;
                step_bytes = 0;
            }
            step_bytes += bytes;
            values[index].1 = Some(new);
        }
        Ok(write(values))
    }
}
