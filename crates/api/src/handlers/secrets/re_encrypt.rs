//! ReEncryptSecret. Every version gets a new data key, and one command replaces all values.

use twinkeep_core::access::Permission;
use twinkeep_core::command::Batch;
use twinkeep_core::key::KeyState;
use twinkeep_core::record::{ClusterVersion, Origin};
use twinkeep_core::secret::{Precondition, SecretEdit, Stage, VALUE_BYTES_MAX, VERSIONS_MAX};
use twinkeep_proto::v1;

use super::write::{Write, chosen_key};
use super::{Named, Secrets, shown};
use crate::error::CallError;
use crate::handlers::convert::durability;
use crate::parse::field;
use crate::parse::reference::KeyRef;
use crate::pipeline::operation as op;
use crate::pipeline::propagation::Propagation;
use crate::pipeline::{AdmittedCall, Handle};

// The largest secret fits into one command, with half as much again for its data keys and ids.
const _: () = assert!(VERSIONS_MAX * VALUE_BYTES_MAX * 3 / 2 <= Batch::BYTES_MAX);

impl Handle<op::ReEncryptSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ReEncryptSecretRequest,
    ) -> Result<v1::ReEncryptSecretResponse, CallError> {
        let named = Named::parse(&request.name, &request.instance_id)?;
        let key = field::optional("key_id", &request.key_id)?;
        self.changes.cluster_from(ClusterVersion::TENANTS)?;
        // A token is bound to a permission and a request's bytes, and UpdateSecret can have the same
        // of both. No secret's name has a space.
        let name = format!("re-encrypt {}", request.name);
        let tokened = v1::ReEncryptSecretRequest { name, ..request.clone() };
        let (secret, reached) =
            self.write(call, &tokened, self.re_encrypt(call, named, key)).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.propagate(call, &secret, reached, false).await?;
        let lost = secret.versions.iter().filter(|version| version.key != secret.key);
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
        // Whoever knows the key's material could decrypt the values in a snapshot.
        let origin = call.records().primary(target.resource())?.origin;
        if matches!(origin, Some(Origin::External | Origin::KeyManager)) {
            authorized.also_require(Permission::GetSecretValue)?;
        }
        let current = secret.staged(&Stage::current())?.value;
        let mut values = Vec::new();
        for version in &secret.versions {
            let source = authorized.key(version.key)?;
            // No call deletes a single version, so a lost one must not block the others.
            if source.resource().state == KeyState::Destroyed && version.value != current {
                values.push((version.value, None));
                continue;
            }
            // A newer write may have deleted this value meanwhile.
            let old = call
                .records()
                .secret_value(&secret, version.value)?
                .ok_or(CallError::ConcurrentChange)?;
            let plaintext = self.crypto.decrypt_secret(&source, &secret.name, &old).await?;
            let new = self.crypto.encrypt_secret(&target, &secret.name, &plaintext).await?;
            values.push((version.value, Some(new)));
        }
        let edit = SecretEdit::ReEncrypt { key: target.resource().id, values };
        Ok(Write::Edit(named, Precondition::default(), edit))
    }
}
