//! The part of a secret that an idempotency record keeps.

use std::collections::BTreeMap;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{InstanceId, KeyId, Revision, ValueId};
use twinkeep_core::name::{CallerName, Description};
use twinkeep_core::secret::{
    Metadata, Secret, SecretName, Stage, Version, VersionId, VersionState,
};
use twinkeep_core::tag::Tags;

/// The fields of a secret that a repeated write must return as the first one did.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretSummary {
    /// The secret's instance.
    #[n(0)]
    pub instance: InstanceId,
    /// Its name.
    #[n(1)]
    pub name: SecretName,
    /// Distinguishes it from a later secret with the same name.
    #[n(2)]
    pub origin: ValueId,
    /// The key for new versions.
    #[n(3)]
    pub key: KeyId,
    /// The revision after the write.
    #[n(4)]
    pub revision: Revision,
    /// The time of the write.
    #[n(5)]
    pub updated_ms: UnixMs,
    /// When it was or will be deleted.
    #[n(6)]
    pub deletion_ms: Option<UnixMs>,
    /// The newest version.
    #[n(7)]
    pub newest: Option<VersionSummary>,
    /// The number of the current version.
    #[n(8)]
    pub current: Option<u64>,
    /// Completed rotations. A repeated RotateSecret waits for the same next one.
    #[n(9)]
    pub rotations: u64,
    /// Whether `key` encrypted all versions. ReEncryptSecret reports the others as lost.
    #[n(10)]
    pub has_one_key: bool,
}

/// The newest version in a [`SecretSummary`].
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct VersionSummary {
    /// The version's id.
    #[n(0)]
    pub id: VersionId,
    /// Its number.
    #[n(1)]
    pub number: u64,
    /// Whether its writer marked it as binary.
    #[n(2)]
    pub binary: bool,
    /// Its state.
    #[n(3)]
    pub state: VersionState,
    /// When it was or will be deleted.
    #[n(4)]
    pub deletion_ms: Option<UnixMs>,
}

impl SecretSummary {
    pub(super) fn of(secret: &Secret) -> Self {
        let newest = secret.numbered().last().map(|(number, version)| VersionSummary {
            id: version.id.clone(),
            number,
            binary: version.binary,
            state: version.state,
            deletion_ms: version.deletion_ms,
        });
        Self {
            instance: secret.instance,
            name: secret.name.clone(),
            origin: secret.origin,
            key: secret.key,
            revision: secret.revision,
            updated_ms: secret.updated_ms,
            deletion_ms: secret.deletion_ms,
            newest,
            current: secret.current().ok().map(|version| secret.number_of(version)),
            rotations: secret.rotation.as_ref().map_or(0, |rotation| rotation.completed),
            has_one_key: secret.stored_versions().all(|version| version.key == secret.key),
        }
    }

    /// Returns a secret with these fields, and the others from `now`. Use it only for a response.
    pub(super) fn completed(&self, now: Option<Secret>, writer: &CallerName) -> Secret {
        let is_unchanged = now.as_ref().is_some_and(|now| now.revision == self.revision);
        let mut secret = now.unwrap_or_else(|| self.without_details(writer));
        if !is_unchanged {
            secret.versions = self.versions(&secret, writer);
            secret.stages = self.stages(&secret);
        }
        if let Some(rotation) = &mut secret.rotation {
            rotation.completed = self.rotations;
        }
        let Self { key, revision, updated_ms, deletion_ms, .. } = *self;
        Secret { key, revision, updated_ms, deletion_ms, ..secret }
    }

    /// Returns the versions up to the summary's newest, which is included even if it was pruned.
    fn versions(&self, now: &Secret, writer: &CallerName) -> Vec<Version> {
        let Some(newest) = &self.newest else { return Vec::new() };
        let key_of = |version: &Version| if self.has_one_key { self.key } else { version.key };
        let stored = now.by_number(newest.number).ok();
        let last = Version {
            id: newest.id.clone(),
            value: stored.map_or(self.origin, |stored| stored.value),
            key: stored.map_or(self.key, key_of),
            binary: newest.binary,
            created_by: stored.map_or(writer, |stored| &stored.created_by).clone(),
            created_ms: stored.map_or(self.updated_ms, |stored| stored.created_ms),
            number: Some(newest.number),
            state: newest.state,
            deletion_ms: newest.deletion_ms,
        };
        now.numbered()
            .take_while(|(number, _)| *number < newest.number)
            .map(|(number, old)| Version { number: Some(number), key: key_of(old), ..old.clone() })
            .chain([last])
            .collect()
    }

    /// Returns the stages of a secret's remaining versions, with the summary's current version.
    fn stages(&self, secret: &Secret) -> BTreeMap<Stage, VersionId> {
        let current = self.current.and_then(|number| secret.by_number(number).ok());
        let current = current.map(|version| &version.id);
        let mut stages = secret.stages.clone();
        stages.retain(|stage, id| {
            secret.version(id).is_ok()
                && !stage.is_current()
                && (stage.is_custom() || Some(&*id) != current)
        });
        stages.extend(current.map(|id| (Stage::current(), id.clone())));
        stages
    }

    fn without_details(&self, writer: &CallerName) -> Secret {
        Secret {
            instance: self.instance,
            name: self.name.clone(),
            origin: self.origin,
            key: self.key,
            description: Description::default(),
            tags: Tags::default(),
            versions: Vec::new(),
            stages: BTreeMap::new(),
            versions_added: 0,
            created_by: writer.clone(),
            created_ms: self.updated_ms,
            updated_ms: self.updated_ms,
            revision: self.revision,
            deletion_ms: self.deletion_ms,
            policy: None,
            metadata: Metadata::default(),
            rotation: None,
        }
    }
}
