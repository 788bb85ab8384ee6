//! Database connections: where secrets may rotate passwords.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use super::{RotationRefusal, SecretName};
use crate::closed_set::closed_set;
use crate::id::{InstanceId, Revision};
use crate::name::ConnectionName;
use crate::record::Record;
use crate::state::{Fault, Read, Table};

closed_set! {
    /// A database product.
    DatabaseEngine, "engine", {
        /// PostgreSQL.
        Postgres = 1, "postgresql";
        /// MariaDB.
        MariaDb = 2, "mariadb";
    }
}

/// Names an account exactly as its database does, including case and spaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct AccountName(#[n(0)] String);

impl AccountName {
    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AccountName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        ((1..=128).contains(&text.len()) && !text.contains(char::is_control))
            .then(|| Self(text.to_owned()))
            .ok_or("an account's name has 1 to 128 bytes and no control characters")
    }
}

impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The settings of a [`DatabaseConnection`].
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Database {
    /// The product.
    #[n(0)]
    pub engine: DatabaseEngine,
    /// `HOST:PORT`, normalized.
    #[n(1)]
    pub address: String,
    /// The database that logins select; empty for the engine's default.
    #[n(2)]
    pub name: String,
    /// The trusted CA certificates; empty for those of the system.
    #[n(3)]
    pub ca_pem: String,
    /// The secret with the administrator's credential.
    #[n(4)]
    pub admin: Option<SecretName>,
    /// The accounts that secrets may rotate.
    #[n(5)]
    pub accounts: BTreeSet<AccountName>,
}

/// A database connection. Row of the cluster table: `database/`, instance id, name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct DatabaseConnection {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The connection's name.
    #[n(1)]
    pub name: ConnectionName,
    /// The settings.
    #[n(2)]
    pub database: Database,
    /// Counts changes of the settings.
    #[n(3)]
    pub revision: Revision,
    /// The secret that rotates each account. Two secrets would lock each other out.
    #[n(4)]
    pub claims: BTreeMap<AccountName, SecretName>,
}

impl DatabaseConnection {
    /// The start of all rows.
    pub const PREFIX: &[u8] = b"database/";
    /// Most connections of an instance.
    pub const MAX: usize = 256;
    /// Most accounts of a connection.
    pub const ACCOUNTS_MAX: usize = 256;

    /// Returns the start of an instance's rows.
    #[must_use]
    pub fn prefix(instance: InstanceId) -> Vec<u8> {
        [Self::PREFIX, instance.as_bytes()].concat()
    }

    /// Reads all connections of an instance.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_instance(state: &(impl Read + ?Sized), id: InstanceId) -> Result<Vec<Self>, Fault> {
        Self::list(state, &Self::prefix(id), &[], Self::MAX)
    }

    /// Checks that a secret may start to rotate these accounts.
    ///
    /// # Errors
    /// If an account is not listed or is claimed, or two accounts have no administrator.
    pub fn check_claim(&self, accounts: &[AccountName]) -> Result<(), RotationRefusal> {
        for account in accounts {
            if !self.database.accounts.contains(account) {
                return Err(RotationRefusal::NotListed(self.name.clone(), account.clone()));
            }
            if self.claims.contains_key(account) {
                return Err(RotationRefusal::Claimed(self.name.clone(), account.clone()));
            }
        }
        if accounts.len() > 1 && self.database.admin.is_none() {
            return Err(RotationRefusal::NeedsAdmin(self.name.clone()));
        }
        Ok(())
    }
}

impl Record for DatabaseConnection {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, ConnectionName);

    fn row((instance, name): &Self::Id) -> Vec<u8> {
        [Self::prefix(*instance).as_slice(), name.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.name.clone()))
    }
}

/// The connections that use a secret as their administrator, if any do. Row of the cluster table:
/// `database-admin/`, instance id, secret name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AdminUses {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The secret.
    #[n(1)]
    pub secret: SecretName,
    /// The connections.
    #[n(2)]
    pub connections: BTreeSet<ConnectionName>,
}

impl Record for AdminUses {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, SecretName);

    fn row((instance, secret): &Self::Id) -> Vec<u8> {
        [b"database-admin/".as_slice(), instance.as_bytes(), secret.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.secret.clone()))
    }
}
