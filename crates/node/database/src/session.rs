//! A logged-in connection to either engine.

use crate::{CALL_MAX, Check, Engine, Error, Login, mariadb, postgres, short_hash};

/// A logged-in connection. Dropping it releases its locks.
pub struct Session {
    engine: Engine,
    driver: Driver,
}

pub(crate) enum Driver {
    Postgres(postgres::Session),
    MariaDb(mariadb::Session),
}

/// Calls the same method of either driver, with a deadline.
macro_rules! call {
    ($driver:expr, $($call:tt)+) => {
        match $driver {
            Driver::Postgres(session) => with_deadline(session.$($call)+).await,
            Driver::MariaDb(session) => with_deadline(session.$($call)+).await,
        }
    };
}

impl Session {
    pub(crate) fn new(engine: Engine, driver: Driver) -> Self {
        Self { engine, driver }
    }

    /// Tests a condition of a rotation.
    ///
    /// # Errors
    /// [`Error::Rejected`] names the cause and the remedy.
    pub async fn check(&mut self, check: Check<'_>) -> Result<(), Error> {
        call!(&mut self.driver, check(check))
    }

    /// Returns up to eight other databases that may admit an account by its name. Only PostgreSQL
    /// decides that for each database.
    ///
    /// # Errors
    /// When the query fails.
    pub async fn other_databases(&mut self, account: &str) -> Result<Vec<String>, Error> {
        call!(&mut self.driver, other_databases(account))
    }

    /// Takes an advisory lock until the session ends.
    ///
    /// # Errors
    /// [`Error::Locked`] if another session still holds it after two seconds.
    pub async fn lock(&mut self, name: &str) -> Result<(), Error> {
        call!(&mut self.driver, lock(short_hash(name)))
    }

    /// Atomically creates an account with the privileges of the account `like`. An existing account
    /// is left unchanged, except that a MariaDB account with other privileges is created again.
    ///
    /// # Errors
    /// [`Error::Rejected`] if this session cannot grant those privileges, or an existing PostgreSQL
    /// role lacks them.
    pub async fn create_account(&mut self, new: Login<'_>, like: &str) -> Result<(), Error> {
        self.engine.check_account(new.account)?;
        self.engine.check_account(like)?;
        call!(&mut self.driver, create_account(new, like))
    }

    /// Sets the password of this session's account or, as an administrator, of another.
    ///
    /// # Errors
    /// After [`Error::Unavailable`], the password may or may not have changed.
    pub async fn set_password(&mut self, login: Login<'_>) -> Result<(), Error> {
        self.engine.check_account(login.account)?;
        call!(&mut self.driver, set_password(login))
    }

    /// Logs out, so that the server does not log an aborted connection.
    pub async fn close(self) {
        let _ = call!(self.driver, close());
    }
}

/// Limits a call to [`CALL_MAX`]. Boxes it too, because TLS state makes these futures large.
pub(crate) fn with_deadline<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Error>> {
    let call = Box::pin(call);
    async {
        let late =
            |_| Error::Unavailable(format!("the database did not respond within {CALL_MAX:?}"));
        tokio::time::timeout(CALL_MAX, call).await.map_err(late)?
    }
}
