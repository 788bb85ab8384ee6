//! GetSecretValue, DescribeSecret, ListSecrets.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::last_use::Used;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::Subject;
use twinkeep_core::secret::{Secret, SecretName, SecretRefusal};
use twinkeep_core::tag::Tags;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::{Page, Row};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized, Handle, operation as op, recheck};
use twinkeep_proto::v1;

use super::folders::Folder;
use super::rotate::shown_rotation;
use super::{Named, Secrets, custom_metadata, shown};
use crate::handlers::sorted::{SortedList, Sorting};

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

    /// Waits until this node has every acknowledged write, and returns an index that covers them.
    async fn catch_up(&self, call: &AdmittedCall) -> Result<u64, CallError> {
        let control = self.changes.control();
        control.catch_up(call.deadline()).await?;
        // The caller's policies decide which secrets a list shows.
        if !call.roles_unchanged()? {
            return Err(CallError::ConcurrentChange);
        }
        Ok(control.applied_index())
    }
}

/// Tells whether the caller may list `PREFIX*`. It reads no secret, so a refusal reveals no name.
fn may_list_prefix(call: &AdmittedCall, instance: InstanceId, prefix: &str) -> bool {
    let name = format!("{prefix}*").parse::<SecretName>().or_else(|_| prefix.parse());
    name.ok().is_none_or(|name| call.allows(Subject::NewSecret(instance, &name, &Tags::new())))
}

/// Returns an entry of a list for a front end that shows only names.
fn shown_name(secret: &Secret) -> v1::Secret {
    v1::Secret {
        name: secret.name.as_str().to_owned(),
        deletion_unix_ms: secret.deletion_ms.unwrap_or(0),
        ..Default::default()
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
            request.number,
        );
        let authorized =
            self.find(call, &Named::parse(&request.name, &request.instance_id)?).await?;
        let secret = authorized.resource();
        secret.check_active()?;
        let both = |one, other| Err(Invalid::Both { one, other, hint: "give one of them" }.into());
        let version = match wanted {
            (None, None, 0) => secret.current()?,
            (Some(id), None, 0) => secret.version(&id)?,
            (None, Some(stage), 0) => secret.staged(&stage)?,
            (None, None, number) => secret.by_number(number)?,
            (Some(_), Some(_), _) => return both("version_id", "stage"),
            (Some(_), None, _) => return both("version_id", "number"),
            (None, Some(_), _) => return both("stage", "number"),
        };
        let shown = self.shown_version(secret, version);
        let instance = call
            .records()
            .instance(secret.instance)?
            .ok_or_else(|| CallError::Missing(secret.instance.to_string()))?;
        let mut fail_closed = false;
        let value = match shown.state() {
            v1::SecretVersionState::Active => {
                // A newer write may have removed this version meanwhile.
                let value = call
                    .records()
                    .secret_value(secret, version.value)?
                    .ok_or(CallError::ConcurrentChange)?;
                authorized.count_read();
                let key = authorized.key(version.key)?;
                fail_closed = recheck::fails_closed(key.resource(), &instance);
                Bytes::from_owner(self.crypto.decrypt_secret(&key, &secret.name, &value).await?)
            }
            _ if request.allow_deleted => Bytes::new(),
            _ => {
                let refusal = if version.has_value() {
                    SecretRefusal::VersionDeleted
                } else {
                    SecretRefusal::VersionDestroyed
                };
                return Err(refusal(secret.name.clone(), version.id.clone()).into());
            }
        };
        self.caches.usage.note(secret, |one| Used::Secret(one.instance, one.name.clone()));
        Ok(v1::GetSecretValueResponse {
            value,
            fail_closed,
            custom_metadata: custom_metadata(secret),
            cas_required: secret
                .metadata
                .settings
                .with(instance.secret_defaults(&secret.name))
                .cas_required,
            name: secret.name.to_string(),
            instance_id: secret.instance.to_string(),
            version: Some(shown),
            revision: secret.revision.get(),
            rotation: shown_rotation(secret).map(|rotation| v1::SecretRotation {
                last_error: String::new(),
                login_error: String::new(),
                ..rotation
            }),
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
            secret: Some(self.described(secret)),
            versions: secret
                .versions
                .iter()
                .map(|version| self.shown_version(secret, version))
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
        check("name_prefix", prefix.len(), SecretName::LEN_MAX, "no name is longer")?;
        for (one, is_set) in
            [("one_per_folder", request.one_per_folder), ("linearizable", request.linearizable)]
        {
            if is_set && request.order != 0 {
                return Err(Invalid::Both { one, other: "order", hint: "give one of them" }.into());
            }
        }
        let state_index = if request.linearizable { self.catch_up(call).await? } else { 0 };
        let instance =
            call.instance_for_secrets(field::optional("instance_id", &request.instance_id)?)?.id;
        // The caller of a linearizable list takes an empty result as proof that nothing exists.
        if request.linearizable && !may_list_prefix(call, instance, prefix) {
            return Err(CallError::Denied(call.permission()));
        }
        let key: Option<KeyId> = field::optional("key_id", &request.key_id)?;
        // An empty list would say that the key is safe to delete.
        if let Some(id) = key
            && call.records().key(id)?.is_none_or(|key| key.instance != instance)
        {
            let problem = "the instance has no such key; give the key's instance (--instance)";
            return Err(Invalid::Text { field: "key_id", problem: problem.to_owned() }.into());
        }
        let tokens = call.page_tokens(self.changes.custody(), instance);
        let is_wanted = |secret: &Secret| {
            tags.iter().all(|(key, wanted)| {
                secret
                    .tags
                    .get(key)
                    .is_some_and(|value| wanted.as_str().is_empty() || value == wanted)
            }) && key.is_none_or(|key| secret.keys().contains(&key))
                && !(request.one_per_folder && secret.deletion_ms.is_some())
        };
        // The filter by key reads the versions.
        let is_brief = call.audit_record().lists_names_only && key.is_none();
        let show: fn(&Secret) -> v1::Secret = if is_brief { shown_name } else { shown };
        let row = |secret: Secret| {
            let row = match call.allows(Subject::Secret(&secret)) {
                true if is_wanted(&secret) => Row::Shown(show(&secret)),
                true => Row::Excluded,
                false => Row::Hidden,
            };
            (secret.name, row)
        };
        let folder = Folder::new(prefix);
        let chunk = |after: Option<SecretName>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let read = |after: Option<&SecretName>, limit: usize| match is_brief {
                true => Secret::page_of_outlines(&*view, instance, prefix, after, limit),
                false => Secret::page(&*view, instance, prefix, after, limit),
            };
            if request.one_per_folder {
                return Ok(folder.chunk(after, limit, read, row)?);
            }
            Ok(read(after.as_ref(), limit)?.into_iter().map(row).collect())
        };
        let (page, sorted) = match Sorting::of(request.order, request.include_total)? {
            Some(sorting) => {
                let list = SortedList {
                    call,
                    tokens: &tokens,
                    instance,
                    sorting,
                    prefix,
                    with_destroyed: false,
                    takes: &is_wanted,
                    is_filtered: !prefix.is_empty() || !tags.is_empty() || key.is_some(),
                };
                let bytes = |secret: &Secret| shown(secret).encoded_len();
                let (page, sorted) = list.page(&request.page_token, size, bytes).await?;
                let shown = page.shown.iter().map(shown).collect();
                (Page { shown, next_token: page.next_token }, sorted)
            }
            None => {
                let after = tokens.read(&request.page_token)?;
                (
                    page::scan(after, size, Some(&tokens), v1::Secret::encoded_len, chunk).await?,
                    None,
                )
            }
        };
        Ok(v1::ListSecretsResponse {
            secrets: page.shown,
            next_page_token: page.next_token,
            sorted,
            linearizable: request.linearizable,
            state_index,
        })
    }
}
