//! Secrets: `twinkeep.v1.SecretService`.

mod folders;
mod password;
mod patch;
mod preflight;
mod put;
mod re_encrypt;
mod read;
mod rotate;
mod rotation_policy;
mod versions;
mod write;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use twinkeep_core::clock::Clock;
use twinkeep_core::secret::{Secret, SecretName, Stage, Version, VersionState};
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};
use twinkeep_proto::v1;

use super::convert;
use super::crypto::Crypto;
use super::keys::Keys;

/// `twinkeep.v1.SecretService`.
pub(crate) struct Secrets {
    changes: Changes,
    crypto: Crypto,
    keys: Keys,
    clock: Arc<dyn Clock>,
    ports: Ports,
    caches: Arc<Caches>,
    stop: CancellationToken,
}

impl Secrets {
    pub(crate) fn new(crypto: Crypto, ports: &Ports, caches: Arc<Caches>) -> Self {
        Self {
            changes: Changes::new(ports),
            crypto,
            keys: Keys::new(ports),
            clock: Arc::clone(&ports.clock),
            ports: ports.clone(),
            caches,
            stop: ports.stop.clone(),
        }
    }

    fn shown_version(&self, secret: &Secret, version: &Version) -> v1::SecretVersion {
        let state = match version.state_at(self.clock.unix_ms()) {
            VersionState::Active => v1::SecretVersionState::Active,
            VersionState::Deleted => v1::SecretVersionState::Deleted,
            VersionState::Destroyed => v1::SecretVersionState::Destroyed,
        };
        v1::SecretVersion {
            version_id: version.id.to_string(),
            stages: secret.stages_of(&version.id).map(Stage::to_string).collect(),
            key_id: if version.has_value() { version.key.to_string() } else { String::new() },
            binary: version.binary,
            created_by: version.created_by.to_string(),
            created_unix_ms: version.created_ms,
            number: secret.number_of(version),
            state: state.into(),
            deletion_unix_ms: version.deletion_ms.unwrap_or(0),
        }
    }
}

/// How a request names a secret.
#[derive(Clone)]
struct Named {
    instance: Option<InstanceRef>,
    name: SecretName,
}

impl Named {
    fn parse(name: &str, instance: &str) -> Result<Self, CallError> {
        Ok(Self {
            name: field::parse("name", name)?,
            instance: field::optional("instance_id", instance)?,
        })
    }

    fn authorize<'a>(
        &self,
        call: &'a AdmittedCall,
    ) -> Result<Authorized<'a, Cached<Secret>>, CallError> {
        call.on_secret(self.instance.clone(), &self.name)
    }
}

pub(super) fn shown(secret: &Secret) -> v1::Secret {
    v1::Secret {
        name: secret.name.to_string(),
        instance_id: secret.instance.to_string(),
        key_id: secret.key.to_string(),
        description: secret.description.as_str().to_owned(),
        tags: convert::tags(&secret.tags),
        current_version_id: secret
            .stages
            .get(&Stage::current())
            .map(ToString::to_string)
            .unwrap_or_default(),
        created_by: secret.created_by.to_string(),
        created_unix_ms: secret.created_ms,
        updated_unix_ms: secret.updated_ms,
        deletion_unix_ms: secret.deletion_ms.unwrap_or(0),
        revision: secret.revision.get(),
        has_policy: secret.policy.is_some(),
        settings: Some(convert::secret_settings(secret.metadata.settings)),
        custom_metadata: custom_metadata(secret),
        rotation: rotate::shown_rotation(secret),
    }
}

fn custom_metadata(secret: &Secret) -> Vec<v1::Tag> {
    let entries = secret.metadata.custom.iter();
    entries.map(|(key, value)| v1::Tag { key: key.clone(), value: value.clone() }).collect()
}
