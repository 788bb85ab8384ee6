//! Messages of `SecretService`. A record has names, ids and sizes, and nothing that is derived from
//! a value.

use twinkeep_core::name::InstanceName;
use twinkeep_core::secret::{SecretName, Stage, VersionId};
use twinkeep_proto::v1;

use super::{AuditFields, INSTANCE_NAME, SECRET, in_code};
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
}

in_code!(CreateSecretRequest, |m, a| {
    a.secret_settings(m.settings);
    a.custom_metadata(&m.custom_metadata);
    a.rotation_policy(m.rotation.as_ref());
    if m.created_unix_ms != 0 {
        a.detail("action", "import");
    }
});
in_code!(PutSecretValueRequest, |m, a| {
    m.imported.iter().for_each(|_| a.detail("action", "import"));
    m.stages.iter().take(16).for_each(|stage| a.parsed::<Stage>("stage", stage));
});
in_code!(PutSecretValueResponse, |m, a| a.detail("secret-version", &m.version_id));
in_code!(UpdateSecretRequest, |m, a| {
    a.secret_settings(m.settings);
    if m.clear_custom_metadata {
        a.detail("action", "clear-metadata");
    }
    a.custom_metadata(&m.custom_metadata);
});
in_code!(ReEncryptSecretResponse, |m, a| {
    m.secret.iter().for_each(|secret| a.detail("new-key", &secret.key_id));
});
in_code!(UpdateSecretVersionStageRequest, |m, a| {
    a.parsed::<Stage>(if m.remove { "remove-stage" } else { "stage" }, &m.stage);
    a.parsed::<VersionId>("secret-version", &m.version_id);
});
in_code!(DeleteSecretRequest, |m, a| {
    if m.force {
        a.detail("action", "force")
    } else {
        a.detail("window-days", m.recovery_window_days)
    }
});
