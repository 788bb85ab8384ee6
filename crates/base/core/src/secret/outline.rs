//! Reads secrets for a list of names, without decoding their versions.

use std::collections::BTreeMap;

use super::{Metadata, Secret, SecretName};
use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, Revision, ValueId};
use crate::name::{CallerName, Description};
use crate::record::policy::Policy;
use crate::record::{Record as _, decode};
use crate::state::{Fault, Read};
use crate::tag::Tags;

/// Some fields of a [`Secret`], under the same numbers. They include all that policies read.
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
    #[n(5)]
    tags: Tags,
    #[n(9)]
    created_by: CallerName,
    #[n(12)]
    revision: Revision,
    #[n(13)]
    deletion_ms: Option<UnixMs>,
    #[n(14)]
    policy: Option<Box<Policy>>,
}

impl Outline {
    fn into_secret(self) -> Secret {
        let Self { instance, name, origin, key, tags, created_by, revision, deletion_ms, policy } =
            self;
        Secret {
            instance,
            name,
            origin,
            key,
            description: Description::default(),
            tags,
            versions: Vec::new(),
            stages: BTreeMap::new(),
            versions_added: 0,
            created_by,
            created_ms: 0,
            updated_ms: 0,
            revision,
            deletion_ms,
            policy,
            metadata: Metadata::default(),
            rotation: None,
        }
    }
}

impl Secret {
    /// As [`Self::page`], with only what it takes to authorize the secrets and to list their names.
    /// The results must not be stored.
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
