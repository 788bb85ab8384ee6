//! The databases whose passwords secrets rotate.

use twinkeep_core::secret::{Database, DatabaseEngine};
use twinkeep_database::{Check, Engine, Error, Login};

/// Connects to databases. Every call has a deadline, and no error contains a password.
#[async_trait::async_trait]
pub trait Databases: Send + Sync {
    /// Tests the address and TLS, without a credential.
    async fn probe(&self, database: &Database) -> Result<(), Error>;

    /// Logs in, tests conditions and disconnects.
    async fn test_login(
        &self,
        database: &Database,
        login: Login<'_>,
        checks: &[Check<'_>],
    ) -> Result<(), Error> {
        let mut session = self.connect(database, login).await?;
        let checked = session.check(checks).await;
        session.close().await;
        checked
    }

    /// Opens a session.
    async fn connect(
        &self,
        database: &Database,
        login: Login<'_>,
    ) -> Result<Box<dyn DatabaseSession>, Error>;
}

/// One database session. An implementation must never reconnect: the lock fences only the
/// statements of the session that holds it.
#[async_trait::async_trait]
pub trait DatabaseSession: Send {
    /// Tests conditions in order, until one fails.
    async fn check(&mut self, checks: &[Check<'_>]) -> Result<(), Error>;

    /// Returns other databases of the server that may admit an account by its name.
    async fn other_databases(&mut self, account: &str) -> Result<Vec<String>, Error>;

    /// Takes an exclusive lock until the session ends.
    async fn lock(&mut self, name: &str) -> Result<(), Error>;

    /// Creates an account with another one's privileges, unless it exists.
    async fn create_account(&mut self, new: Login<'_>, like: &str) -> Result<(), Error>;

    /// Sets an account's password.
    async fn set_password(&mut self, login: Login<'_>) -> Result<(), Error>;

    /// Ends the session. So does dropping it, but the database then logs a warning.
    async fn close(self: Box<Self>);
}

/// Returns the driver of a stored engine type.
pub const fn driver(engine: DatabaseEngine) -> Engine {
    match engine {
        DatabaseEngine::Postgres => Engine::Postgres,
        DatabaseEngine::MariaDb => Engine::MariaDb,
    }
}
