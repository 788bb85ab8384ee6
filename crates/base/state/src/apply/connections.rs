//! Creates, changes and deletes database connections.

use std::collections::BTreeSet;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::name::ConnectionName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{ClusterRecord, InstanceRecord, Record};
use twinkeep_core::secret::{
    AdminUses, Database, DatabaseConnection, RotationRefusal, Secret, SecretCount, SecretEdit,
    SecretRefusal, VersionState,
};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, check_revision, next_revision};

impl Apply<'_> {
    pub(super) fn change_connection(
        &mut self,
        id: (InstanceId, ConnectionName),
        database: Option<Database>,
        expected: Revision,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let count = SecretCount::of(self.state, id.0)?;
        check_revision(count.revision, expected)?;
        let old = DatabaseConnection::load(self.state, &id)?;
        old.iter().try_for_each(|old| check_claims_kept(old, database.as_ref()))?;
        let connection = match database {
            Some(database) => self.put_connection(id, database, old, cluster)?,
            None => {
                let old = old.ok_or(RotationRefusal::NoConnection(id.1))?;
                self.delete_connection(&old)?;
                old
            }
        };
        SecretCount { revision: next_revision(count.revision)?, ..count }.store(self.state);
        Ok(Applied::Connection(Box::new(connection)))
    }

    fn put_connection(
        &mut self,
        (instance, name): (InstanceId, ConnectionName),
        database: Database,
        old: Option<DatabaseConnection>,
        cluster: &ClusterRecord,
    ) -> Result<DatabaseConnection, Stop> {
        let owner = InstanceRecord::load(self.state, &instance)?;
        owner.ok_or(Refusal::NoInstance(instance))?.check_active()?;
        let mut admin = None;
        if let Some(name) = &database.admin {
            admin = Secret::load(self.state, &(instance, name.clone()))?;
            admin.as_ref().ok_or_else(|| SecretRefusal::Missing(name.clone()))?.check_active()?;
        }
        let mut others = DatabaseConnection::of_instance(self.state, instance)?;
        others.retain(|other| other.name != name);
        if others.len() >= DatabaseConnection::MAX {
            let what = "database connections in an instance; delete one first";
            return Err(Refusal::limit(what, DatabaseConnection::MAX as u64).into());
        }
        for other in others.into_iter().filter(|other| other.database.address == database.address) {
            if let Some(account) = other.database.accounts.intersection(&database.accounts).next() {
                return Err(RotationRefusal::ListedTwice(other.name, account.clone()).into());
            }
        }
        if let Some(admin) = admin.filter(|_| cluster.rules().has_access_rules()) {
            self.keep_admin(admin, cluster)?;
        }
        old.iter().try_for_each(|old| self.index_admin(old, false))?;
        let revision =
            old.as_ref().map_or(Ok(Revision::FIRST), |old| next_revision(old.revision))?;
        let claims = old.map(|old| old.claims).unwrap_or_default();
        let connection = DatabaseConnection { instance, name, database, revision, claims };
        connection.store(self.state);
        self.index_admin(&connection, true)?;
        Ok(connection)
    }

    pub(super) fn delete_connection(
        &mut self,
        connection: &DatabaseConnection,
    ) -> Result<(), Fault> {
        self.state.delete(DatabaseConnection::TABLE, &connection.own_row());
        self.index_admin(connection, false)
    }

    /// Refuses an edit that takes the administrator's password from a connection. Returns whether
    /// the secret's current version must not expire either.
    pub(super) fn check_admin_kept(
        &self,
        secret: &Secret,
        edit: &SecretEdit,
        cluster: &ClusterRecord,
        now: UnixMs,
    ) -> Result<bool, Stop> {
        let is_checked = cluster.rules().has_access_rules()
            || matches!(edit, SecretEdit::ScheduleDeletion(_) | SecretEdit::ForceDelete);
        if !is_checked {
            return Ok(false);
        }
        let uses = AdminUses::load(self.state, &(secret.instance, secret.name.clone()))?;
        match uses.and_then(|mut uses| uses.connections.pop_first()) {
            Some(user) if secret.loses_current_value(edit, now) => {
                Err(RotationRefusal::IsAdmin(secret.name.clone(), user).into())
            }
            user => Ok(user.is_some()),
        }
    }

    /// Checks that an administrator secret still has the password, and cancels its expiry.
    fn keep_admin(&mut self, mut secret: Secret, cluster: &ClusterRecord) -> Result<(), Stop> {
        let context = self.version_context(secret.instance, &secret.name, cluster)?;
        let current = secret.current()?;
        if current.state_at(context.wall_ms) != VersionState::Active {
            return Err(
                SecretRefusal::VersionDeleted(secret.name.clone(), current.id.clone()).into()
            );
        }
        if current.deletion_ms.is_some() {
            secret.keep_current(None, context);
            (secret.revision, secret.updated_ms) =
                (next_revision(secret.revision)?, context.now_ms);
            secret.store(self.state);
        }
        Ok(())
    }

    fn index_admin(&mut self, connection: &DatabaseConnection, exists: bool) -> Result<(), Fault> {
        let Some(secret) = connection.database.admin.clone() else { return Ok(()) };
        let id = (connection.instance, secret);
        let mut connections =
            AdminUses::load(self.state, &id)?.map(|uses| uses.connections).unwrap_or_default();
        connections.remove(&connection.name);
        connections.extend(exists.then(|| connection.name.clone()));
        if connections.is_empty() {
            self.state.delete(AdminUses::TABLE, &AdminUses::row(&id));
        } else {
            AdminUses { instance: id.0, secret: id.1, connections }.store(self.state);
        }
        Ok(())
    }
}

/// Checks that new settings, or a deletion, take nothing away from the secrets of a connection.
fn check_claims_kept(
    old: &DatabaseConnection,
    new: Option<&Database>,
) -> Result<(), RotationRefusal> {
    let mut secrets = BTreeSet::new();
    for (account, secret) in &old.claims {
        let Some(new) = new.filter(|new| new.accounts.contains(account)) else {
            return Err(RotationRefusal::Claimed(old.name.clone(), account.clone()));
        };
        if !secrets.insert(secret) && new.admin.is_none() {
            return Err(RotationRefusal::NeedsAdmin(old.name.clone()));
        }
    }
    Ok(())
}
