//! GetSecretValue, DescribeSecret, ListSecrets.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use twinkeep_core::id::KeyId;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::Subject;
use twinkeep_core::secret::{Secret, SecretName, SecretRefusal, Stage};
use twinkeep_proto::v1;

use super::{Named, Secrets, shown, shown_version};
use crate::error::{CallError, Invalid};
use crate::limits::check;
use crate::parse::field;
use crate::pipeline::operation as op;
use crate::pipeline::{AdmittedCall, Authorized, Handle};
use crate::ports::Freshness;
use crate::state::page::{self, Row};
use crate::state::records::Cached;

/// How long a read waits to learn whether a missing secret is new.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

impl Secrets {
    /// Authorizes a read. A secret that was just created through another node may not have arrived
    /// yet.
    async fn find<'a>(
        &self,
        call: &'a AdmittedCall,
        named: &Named,
    ) -> Result<Authorized<'a, Cached<Secret>>, CallError> {
        let control = self.changes.control();
        match named.authorize(call) {
            Err(CallError::Refused(Refusal::Secret(SecretRefusal::Missing(_))))
                if control.freshness() == Freshness::Fresh => {}
            found => return found,
        }
        // Without a leader, this node's state is the best available.
        let caught_up = control.catch_up(call.wait_deadline(CATCH_UP_MAX));
        drop(call.wait_for_state(caught_up).await?);
        named.authorize(call)
    }
}

impl Handle<op::GetSecretValue> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GetSecretValueRequest,
    ) -> Result<v1::GetSecretValueResponse, CallError> {
        let wanted = (
            field::optional("version_id", &request.version_id)?,
            field::optional("stage", &request.stage)?,
        );
        let authorized =
            self.find(call, &Named::parse(&request.name, &request.instance_id)?).await?;
        let secret = authorized.resource();
        secret.check_active()?;
        let version = match wanted {
            (Some(id), None) => secret.version(&id)?,
            (None, stage) => secret.staged(&stage.unwrap_or_else(Stage::current))?,
            (Some(_), Some(_)) => {
                return Err(Invalid::Both {
                    one: "version_id",
                    other: "stage",
                    hint: "give one of them",
                }
                .into());
            }
        };
        // A newer write may have deleted this version meanwhile.
        let value = call
            .records()
            .secret_value(secret, version.value)?
            .ok_or(CallError::ConcurrentChange)?;
        let value =
            self.crypto.decrypt_secret(&authorized.key(version.key)?, &secret.name, &value).await?;
        Ok(v1::GetSecretValueResponse {
            value: Bytes::from_owner(value),
            name: secret.name.to_string(),
            instance_id: secret.instance.to_string(),
            version: Some(shown_version(secret, version)),
            revision: secret.revision.get(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::DescribeSecret> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DescribeSecretRequest,
    ) -> Result<v1::DescribeSecretResponse, CallError> {
        let authorized =
            self.find(call, &Named::parse(&request.name, &request.instance_id)?).await?;
        let secret = authorized.resource();
        Ok(v1::DescribeSecretResponse {
            secret: Some(shown(secret)),
            versions: secret
                .versions
                .iter()
                .map(|version| shown_version(secret, version))
                .collect(),
            state_index: 0,
        })
    }
}

impl Handle<op::ListSecrets> for Secrets {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListSecretsRequest,
    ) -> Result<v1::ListSecretsResponse, CallError> {
        let (size, tags, prefix) = (
            field::page_size(request.page_size)?,
            field::tags(&request.tags)?,
            request.name_prefix.as_str(),
        );
        check("name_prefix", prefix.len(), 192, "no name is longer")?;
        let instance =
            call.instance_for_secrets(field::optional("instance_id", &request.instance_id)?)?.id;
        let key: Option<KeyId> = field::optional("key_id", &request.key_id)?;
        // An empty list would say that the key is safe to delete.
        if let Some(id) = key
            && call.records().key(id)?.is_none_or(|key| key.instance != instance)
        {
            let problem = "the instance has no such key; give the key's instance (--instance)";
            return Err(Invalid::Text { field: "key_id", problem: problem.to_owned() }.into());
        }
        let tokens = call.page_tokens(self.changes.vault(), instance)?;
        let after: Option<SecretName> = tokens.read(&request.page_token)?;
        let is_wanted = |secret: &Secret| {
            tags.iter().all(|(key, wanted)| {
                secret
                    .tags
                    .get(key)
                    .is_some_and(|value| wanted.as_str().is_empty() || value == wanted)
            }) && key.is_none_or(|key| secret.keys().contains(&key))
        };
        let row = |secret: Secret| {
            let row = match call.allows(Subject::Secret(&secret)) {
                true if is_wanted(&secret) => Row::Shown(shown(&secret)),
                true => Row::Excluded,
                false => Row::Hidden,
            };
            (secret.name, row)
        };
        let chunk = |after: Option<SecretName>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let secrets = Secret::page(&*view, instance, prefix, after.as_ref(), limit)?;
            Ok(secrets.into_iter().map(row).collect())
        };
        let page = page::scan(after, size, Some(&tokens), v1::Secret::encoded_len, chunk).await?;
        Ok(v1::ListSecretsResponse {
            secrets: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}
