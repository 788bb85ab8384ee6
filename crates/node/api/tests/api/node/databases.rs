//! One database in memory, at every address, with faults on request.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_core::secret::Database;
use twinkeep_database::{Check, Error, Login};
use twinkeep_pipeline::ports::{DatabaseSession, Databases};

/// The only account that may change others.
const ADMIN: &str = "keeper";

#[derive(Clone, Default)]
pub(crate) struct FakeDatabase(pub(crate) Arc<Mutex<State>>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) passwords: HashMap<String, String>,
    pub(crate) locks: HashSet<String>,
    /// Every operation so far, as `VERB ACCOUNT`.
    pub(crate) log: Vec<String>,
    /// The operation that would get this position in the log fails.
    pub(crate) fault: Option<(usize, Fault)>,
    /// Whether any password logs in.
    pub(crate) trusts_all: bool,
    pub(crate) is_replica: bool,
    /// An account that fails its check once it exists.
    pub(crate) unfit: Option<&'static str>,
    /// How long a password is valid.
    pub(crate) lifetime: Option<Duration>,
    /// Connections to this address wait.
    pub(crate) hanging: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The connection breaks before the operation.
    RequestLost,
    /// The connection breaks after the operation.
    ResponseLost,
    /// The driver panics before the operation.
    Panic,
}

impl FakeDatabase {
    pub(crate) fn set(&self, account: &str, password: &str) {
        self.0.lock().passwords.insert(account.to_owned(), password.to_owned());
    }

    fn run(
        &self,
        verb: &str,
        account: &str,
        work: impl FnOnce(&mut State) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut state = self.0.lock();
        let fault = state.fault.filter(|(at, _)| *at == state.log.len()).map(|(_, fault)| fault);
        state.log.push(format!("{verb} {account}"));
        assert_ne!(fault, Some(Fault::Panic));
        if fault != Some(Fault::RequestLost) {
            work(&mut state)?;
        }
        fault.map_or(Ok(()), |_| Err(broken()))
    }
}

fn broken() -> Error {
    Error::Unavailable("the connection broke".to_owned())
}

#[tonic::async_trait]
impl Databases for FakeDatabase {
    async fn probe(&self, database: &Database) -> Result<(), Error> {
        self.run("probe", &database.address, |_| Ok(()))
    }

    async fn connect(
        &self,
        database: &Database,
        login: Login<'_>,
    ) -> Result<Box<dyn DatabaseSession>, Error> {
        while self.0.lock().hanging.as_ref() == Some(&database.address) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.run("login", login.account, |state| match state.passwords.get(login.account) {
            Some(password) if password == login.password || state.trusts_all => Ok(()),
            // As PostgreSQL does if pg_hba.conf names roles.
            None => Err(Error::Rejected("no pg_hba.conf entry".to_owned())),
            Some(_) => Err(Error::WrongPassword(login.account.to_owned())),
        })?;
        let account = login.account.to_owned();
        Ok(Box::new(Session { database: self.clone(), account, lock: None, is_broken: false }))
    }
}

struct Session {
    database: FakeDatabase,
    account: String,
    lock: Option<String>,
    is_broken: bool,
}

impl Session {
    fn change(&mut self, verb: &str, login: Login<'_>, replaces: bool) -> Result<(), Error> {
        assert!(self.lock.is_some(), "{verb} without the lock");
        assert!(self.account == ADMIN || self.account == login.account);
        if self.is_broken {
            return Err(broken());
        }
        let result = self.database.run(verb, login.account, |state| {
            if state.passwords.contains_key(login.account) == replaces {
                state.passwords.insert(login.account.to_owned(), login.password.to_owned());
            }
            Ok(())
        });
        self.is_broken = result.is_err();
        result
    }
}

#[tonic::async_trait]
impl DatabaseSession for Session {
    async fn check(&mut self, checks: &[Check<'_>]) -> Result<(), Error> {
        let state = self.database.0.lock();
        let unfit = state.unfit.filter(|name| state.passwords.contains_key(*name));
        checks.iter().try_for_each(|check| match check {
            Check::Accounts { names, .. } if unfit.is_some_and(|name| names.contains(&name)) => {
                Err(Error::Rejected("unfit".to_owned()))
            }
            Check::Expiry { interval }
                if state.lifetime.is_some_and(|lifetime| lifetime <= *interval) =>
            {
                Err(Error::Rejected("expires".to_owned()))
            }
            Check::Server if state.is_replica => Err(Error::Rejected("a replica".to_owned())),
            Check::Administrator if self.account != ADMIN => {
                Err(Error::Rejected("not an administrator".to_owned()))
            }
            _ => Ok(()),
        })
    }

    async fn other_databases(&mut self, _: &str) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    async fn lock(&mut self, name: &str) -> Result<(), Error> {
        self.database.run("lock", name, |state| {
            self.lock = state.locks.insert(name.to_owned()).then(|| name.to_owned());
            if self.lock.is_some() { Ok(()) } else { Err(Error::Locked) }
        })
    }

    async fn create_account(&mut self, new: Login<'_>, _: &str) -> Result<(), Error> {
        self.change("create", new, false)
    }

    async fn set_password(&mut self, login: Login<'_>) -> Result<(), Error> {
        self.change("set", login, true)
    }

    async fn close(self: Box<Self>) {}
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(name) = &self.lock {
            self.database.0.lock().locks.remove(name);
        }
    }
}
