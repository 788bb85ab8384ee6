//! Reads secrets for a list of names, without decoding their versions.

use std::collections::BTreeMap;

use super::{Metadata, Secret, SecretName, SecretRotation};
use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, Revision, ValueId};
use crate::name::{CallerName, Description};
use crate::record::policy::Policy;
use crate::record::{Record as _, decode};
use crate::state::{Fault, Read};
use crate::tag::Tags;

/// Every field of a [`Secret`] but its versions and stages, under the same numbers.
///
/// A new field belongs here too: a default in its place could keep a Deny from matching.
#[derive(minicbor::Decode)]
struct Outline {
    #[n(0)]
    instance: InstanceId,
    #[n(1)]
    name: SecretName,
    #[n(2)]
    origin: ValueId,
    #[n(3)]
    key: KeyId,
    #[n(4)]
    description: Description,
    #[n(5)]
    tags: Tags,
    #[n(8)]
    versions_added: u64,
    #[n(9)]
    created_by: CallerName,
    #[n(10)]
    created_ms: UnixMs,
    #[n(11)]
    updated_ms: UnixMs,
    #[n(12)]
    revision: Revision,
    #[n(13)]
    deletion_ms: Option<UnixMs>,
    #[n(14)]
    policy: Option<Box<Policy>>,
    #[cbor(n(15), with = "crate::cbor::omit_default", has_nil)]
    metadata: Metadata,
    #[n(16)]
    rotation: Option<Box<SecretRotation>>,
}

impl Outline {
    fn into_secret(self) -> Secret {
        Secret {
            instance: self.instance,
            name: self.name,
            origin: self.origin,
            key: self.key,
            description: self.description,
            tags: self.tags,
            versions: Vec::new(),
            stages: BTreeMap::new(),
            versions_added: self.versions_added,
            created_by: self.created_by,
            created_ms: self.created_ms,
            updated_ms: self.updated_ms,
            revision: self.revision,
            deletion_ms: self.deletion_ms,
            policy: self.policy,
            metadata: self.metadata,
            rotation: self.rotation,
        }
    }
}

impl Secret {
    /// As [`Self::page`], but with no versions and stages. The results must not be stored.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn page_of_outlines(
        state: &(impl Read + ?Sized),
        instance: InstanceId,
        name_prefix: &str,
        after: Option<&SecretName>,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let (prefix, from) = Self::page_start(instance, name_prefix, after);
        let rows = state.scan(Self::TABLE, &prefix, &from, limit)?;
        let mut secrets = Vec::with_capacity(rows.len());
        for (_, value) in &rows {
            secrets.push(decode::<Outline>(Self::TABLE, value)?.into_secret());
        }
        Ok(secrets)
    }
}
