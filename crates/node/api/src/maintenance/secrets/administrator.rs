//! Keeps a connection's administrator working through rotations (ADR 90).

use twinkeep_core::name::ConnectionName;
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::{AccountName, AdminUses, Database, DatabaseConnection, SecretName};
use twinkeep_core::state::Read;
use twinkeep_database::Error as DatabaseError;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::database_credential::Credential;
use twinkeep_pipeline::ports::{DatabaseSession, Databases};

use super::connections;

const TWO_ACCOUNTS: &str = "the second account may lack its privileges; set up the rotation of an \
                            administrator secret with one account";
const OTHER_SERVER: &str = "the password would change at another address; give each address its \
                            own administrator secret or, after a failover, first move the \
                            connection that rotates it";
const OTHER_SECRET: &str =
    "the administrator secret would keep the account's old password; rotate that secret instead";

/// The accounts that a secret rotates, or is about to.
#[derive(Clone, Copy)]
pub struct RotationTarget<'a> {
    /// The secret.
    pub secret: &'a SecretName,
    /// The connection through which the secret rotates.
    pub connection: &'a DatabaseConnection,
    /// The one or two accounts.
    pub accounts: &'a [AccountName],
}

impl RotationTarget<'_> {
    /// Checks that the rotation suits every connection whose administrator secret this is.
    pub fn check_admin_uses(self, view: &dyn Read) -> Result<(), CallError> {
        let instance = self.connection.instance;
        let uses = AdminUses::load(view, &(instance, self.secret.clone()))?;
        for name in uses.into_iter().flat_map(|uses| uses.connections) {
            self.check_admin_of(&name, &connections::load(view, instance, &name)?.database)?;
        }
        Ok(())
    }

    /// Checks that the secret can be the administrator secret of a connection with these settings.
    pub(crate) fn check_admin_of(
        self,
        name: &ConnectionName,
        database: &Database,
    ) -> Result<(), CallError> {
        if self.accounts.len() > 1 {
            return Err(self.locks_out(name, TWO_ACCOUNTS));
        }
        if *name != self.connection.name && database.address != self.connection.database.address {
            return Err(self.locks_out(name, OTHER_SERVER));
        }
        Ok(())
    }

    /// Checks that only the administrator secret rotates the administrator's account.
    pub fn check_admin_account(self, account: &AccountName) -> Result<(), CallError> {
        if self.accounts.contains(account) && !self.is_admin_secret() {
            return Err(self.locks_out(&self.connection.name, OTHER_SECRET));
        }
        Ok(())
    }

    /// Tells whether the secret is the administrator secret of its own connection.
    pub fn is_admin_secret(self) -> bool {
        self.connection.database.admin.as_ref() == Some(self.secret)
    }

    fn locks_out(self, connection: &ConnectionName, cause: &'static str) -> CallError {
        CallError::LocksOutAdministrator(self.secret.clone(), connection.clone(), cause)
    }
}

/// Logs in to an account that may be in mid-rotation.
pub async fn connect_with_either(
    databases: &dyn Databases,
    database: &Database,
    current: &Credential,
    pending: Option<&Credential>,
) -> Result<Box<dyn DatabaseSession>, DatabaseError> {
    match (databases.connect(database, current.login()).await, pending) {
        (Err(DatabaseError::WrongPassword(_)), Some(pending)) => {
            databases.connect(database, pending.login()).await
        }
        (result, _) => result,
    }
}
