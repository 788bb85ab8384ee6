//! Messages of `SecretService`. A record has names, ids and sizes, and nothing that is derived from
//! a value.

use twinkeep_core::name::InstanceName;
use twinkeep_core::secret::{SecretName, Stage, VersionId};
use twinkeep_proto::v1;

use super::{AuditFields, INSTANCE_NAME, ResponseMessage, SECRET, request, response};
use crate::parse::secret_metadata;

impl AuditFields {
    /// Adds an instance that is given by id or name.
    pub(super) fn instance_or_name(&mut self, text: &str) {
        self.instance(text);
        if self.instance.is_none() {
            self.parsed::<InstanceName>(INSTANCE_NAME, text);
        }
    }

    pub(crate) fn secret(&mut self, name: &str, instance: &str) {
        self.parsed::<SecretName>(SECRET, name);
        self.instance_or_name(instance);
    }

    pub(super) fn secret_settings(&mut self, settings: Option<v1::SecretSettings>) {
        let Some(new) = settings else { return };
        new.max_versions.iter().for_each(|max| self.detail("max-versions", max));
        new.cas_required.iter().for_each(|is| self.detail("cas-required", is));
        new.delete_versions_after_seconds
            .iter()
            .for_each(|s| self.detail("delete-after-seconds", s));
    }

    fn custom_metadata(&mut self, entries: &[v1::Tag]) {
        let entries = secret_metadata::custom(entries).unwrap_or_default();
        entries.keys().for_each(|key| self.detail("metadata-key", key));
    }

    fn secret_versions<'a>(&mut self, versions: impl IntoIterator<Item = &'a v1::SecretVersion>) {
        versions.into_iter().for_each(|one| self.detail("secret-version", &one.version_id));
    }
}

request!(CreateSecretRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.key(&m.key_id);
    a.tags(&m.tags);
    a.secret_settings(m.settings);
    a.custom_metadata(&m.custom_metadata);
    a.rotation_policy(m.rotation.as_ref());
    if m.created_unix_ms != 0 {
        a.detail("action", "import");
    }
    a.input_bytes = m.value.len();
});
response!(CreateSecretResponse, |m, a| a.secret_versions(&m.version));
request!(PutSecretValueRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    m.imported.iter().for_each(|_| a.detail("action", "import"));
    m.stages.iter().take(16).for_each(|stage| a.parsed::<Stage>("stage", stage));
    a.input_bytes = m.value.len();
});
response!(PutSecretValueResponse, |m, a| a.detail("secret-version", &m.version_id));
request!(PatchSecretValueRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.input_bytes = m.patch.len();
});
response!(PatchSecretValueResponse, |m, a| a.secret_versions(&m.version));
request!(GetSecretValueRequest, |m, a| a.secret(&m.name, &m.instance_id));

impl ResponseMessage for v1::GetSecretValueResponse {
    fn state_index(&mut self) -> &mut u64 {
        &mut self.state_index
    }

    fn state_age_ms(&mut self) -> Option<&mut u64> {
        Some(&mut self.state_age_ms)
    }

    fn annotate(&self, fields: &mut AuditFields) {
        fields.secret_versions(&self.version);
    }

    fn output_bytes(&self) -> usize {
        self.value.len()
    }
}

request!(DescribeSecretRequest, |m, a| a.secret(&m.name, &m.instance_id));
response!(DescribeSecretResponse);
request!(ListSecretsRequest, |m, a| a.instance(&m.instance_id));
response!(ListSecretsResponse);
request!(UpdateSecretRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    m.description.iter().for_each(|text| a.description(text));
    a.key(&m.key_id);
    a.tags(&m.tags);
    a.tag_keys(&m.remove_tag_keys);
    a.secret_settings(m.settings);
    if m.clear_custom_metadata {
        a.detail("action", "clear-metadata");
    }
    a.custom_metadata(&m.custom_metadata);
});
response!(UpdateSecretResponse);
request!(ReEncryptSecretRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.key(&m.key_id);
});
response!(ReEncryptSecretResponse, |m, a| m
    .secret
    .iter()
    .for_each(|secret| a.detail("new-key", &secret.key_id)));
request!(UpdateSecretVersionStageRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.parsed::<Stage>(if m.remove { "remove-stage" } else { "stage" }, &m.stage);
    a.parsed::<VersionId>("secret-version", &m.version_id);
});
response!(UpdateSecretVersionStageResponse);
request!(DeleteSecretVersionsRequest, |m, a| a.secret(&m.name, &m.instance_id));
response!(DeleteSecretVersionsResponse, |m, a| a.secret_versions(&m.versions));
request!(UndeleteSecretVersionsRequest, |m, a| a.secret(&m.name, &m.instance_id));
response!(UndeleteSecretVersionsResponse, |m, a| a.secret_versions(&m.versions));
request!(DestroySecretVersionsRequest, |m, a| a.secret(&m.name, &m.instance_id));
response!(DestroySecretVersionsResponse, |m, a| a.secret_versions(&m.versions));
request!(DeleteSecretRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    if m.force {
        a.detail("action", "force")
    } else {
        a.detail("window-days", m.recovery_window_days)
    }
});
response!(DeleteSecretResponse);
request!(RestoreSecretRequest, |m, a| a.secret(&m.name, &m.instance_id));
response!(RestoreSecretResponse);
request!(GetRandomPasswordRequest, |_m, _a| ());
response!(GetRandomPasswordResponse);
