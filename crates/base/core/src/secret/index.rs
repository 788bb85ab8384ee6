//! Rows that find and count secrets.

use std::collections::BTreeSet;

use super::{Secret, SecretName};
use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, Revision};
use crate::record::{Record, impl_record, shared_name};
use crate::state::{Fault, Read, Table};

/// The instances that have a secret of one name. Row of the cluster table: `secret-name/`, name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretInstances {
    /// The name.
    #[n(0)]
    pub name: SecretName,
    /// The instances. With [`SHARED_NAME_LISTED_MAX`](crate::record::SHARED_NAME_LISTED_MAX) of
    /// them, there may be more.
    #[n(1)]
    pub instances: Vec<InstanceId>,
}

impl SecretInstances {
    /// Returns all instances, including those that the list has no room for.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn completed(&self, state: &(impl Read + ?Sized)) -> Result<Vec<InstanceId>, Fault> {
        let mut all: BTreeSet<InstanceId> = self.instances.iter().copied().collect();
        all.extend(shared_name::overflow::<InstanceId>(state, &self.own_row())?);
        // A deletion may have moved an entry into the list since that was read.
        all.extend(Self::load(state, &self.name)?.into_iter().flat_map(|now| now.instances));
        Ok(all.into_iter().collect())
    }
}

impl_record!(
    SecretInstances in Cluster,
    name: SecretName => [b"secret-name/", name.as_str().as_bytes()]
);

/// How many secrets an instance has. Row of the cluster table: `secret-count/`, instance id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretCount {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// Its secrets, including those scheduled for deletion.
    #[n(1)]
    pub secrets: u64,
    /// Counts deletions, so that a replayed command cannot bring a secret back. Also counts changes
    /// of database connections.
    #[n(2)]
    pub revision: Revision,
}

impl SecretCount {
    /// Reads the count of an instance.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), instance: InstanceId) -> Result<Self, Fault> {
        Ok(Self::load(state, &instance)?.unwrap_or(Self {
            instance,
            secrets: 0,
            revision: Revision::FIRST,
        }))
    }
}

impl_record!(
    SecretCount in Cluster,
    instance: InstanceId => [b"secret-count/", instance.as_bytes()]
);

/// How many secrets [use](Secret::keys) a key, if any do. Row of the cluster table: `secret-key/`,
/// key id. Kept from cluster version 15.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeySecretCount {
    /// The key.
    #[n(0)]
    pub key: KeyId,
    /// Its secrets, including those scheduled for deletion.
    #[n(1)]
    pub secrets: u64,
}

impl KeySecretCount {
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"secret-key/";

    /// Reads the count of a key.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), key: KeyId) -> Result<u64, Fault> {
        Ok(Self::load(state, &key)?.map_or(0, |count| count.secrets))
    }
}

impl_record!(KeySecretCount in Cluster, key: KeyId => [Self::PREFIX, key.as_bytes()]);

/// A scheduled deletion. Row of the cluster table: `secret-due/`, time, instance id, name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretDue {
    /// When.
    #[n(0)]
    pub at_ms: UnixMs,
    /// The secret's instance.
    #[n(1)]
    pub instance: InstanceId,
    /// Its name.
    #[n(2)]
    pub name: SecretName,
}

impl SecretDue {
    const PREFIX: &[u8] = b"secret-due/";

    /// Returns the index entry for a secret's deletion, if one is scheduled.
    pub fn of(secret: &Secret) -> Option<Self> {
        Some(Self {
            at_ms: secret.deletion_ms?,
            instance: secret.instance,
            name: secret.name.clone(),
        })
    }

    /// Reads the earliest ones.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn first(state: &(impl Read + ?Sized), limit: usize) -> Result<Vec<Self>, Fault> {
        Self::list(state, Self::PREFIX, &[], limit)
    }
}

impl Record for SecretDue {
    const TABLE: Table = Table::Cluster;
    type Id = Self;

    fn row(due: &Self) -> Vec<u8> {
        [
            Self::PREFIX,
            &due.at_ms.to_be_bytes(),
            due.instance.as_bytes(),
            due.name.as_str().as_bytes(),
        ]
        .concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(self)
    }
}
