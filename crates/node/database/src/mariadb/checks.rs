//! Each [`Check`] in MariaDB.

use std::time::Duration;

use super::parse::{self, account};
use super::{HASH, IS_RESTRICTED, Session};
use crate::error::sanitize;
use crate::{Check, Error};

/// A replica is writable by default. Primaries that replicate from each other have replicas too.
const SERVER: &str = "SELECT CASE
    WHEN CAST(@@global.read_only AS CHAR) NOT IN ('0', 'OFF')
        THEN 'the server is read-only; set the connection''s address to the primary'
    WHEN (SELECT SUM(VARIABLE_NAME = 'SLAVES_RUNNING') > SUM(VARIABLE_NAME = 'SLAVES_CONNECTED')
            FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME LIKE 'SLAVES%' AND \
                      VARIABLE_VALUE <> '0')
        THEN 'the server is a replica; set the connection''s address to the primary, or run STOP \
                      ALL SLAVES if it has taken over'
    WHEN @@global.strict_password_validation AND EXISTS (SELECT 1 FROM information_schema.PLUGINS
            WHERE PLUGIN_TYPE = 'PASSWORD VALIDATION' AND PLUGIN_STATUS = 'ACTIVE')
        THEN 'a password validation plugin rejects password hashes; turn \
                      strict_password_validation off'
    END";

impl Session {
    pub(crate) async fn check(&mut self, check: Check<'_>) -> Result<(), Error> {
        match check {
            Check::Server => self.check_server().await,
            Check::Administrator => self.check_administrator().await,
            // A new password starts a new lifetime, so the interval is no reason to refuse it.
            Check::Accounts { names, interval: _ } => self.check_accounts(names).await,
            Check::Expiry { interval } => self.check_lifetime(interval).await,
        }
    }

    pub(crate) async fn other_databases(&self, _: &str) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    pub(super) async fn check_server(&mut self) -> Result<(), Error> {
        let problem = self.value(SERVER).await?;
        if problem.is_empty() { Ok(()) } else { Err(Error::Rejected(sanitize(&problem))) }
    }

    async fn check_administrator(&mut self) -> Result<(), Error> {
        let grants = self.connection.query("SHOW GRANTS").await?;
        let mut global = grants.iter().filter_map(|line| line.split_once(" ON *.* TO "));
        let may_alter =
            global.any(|(list, _)| list.contains("CREATE USER") || list.contains("ALL PRIVILEGES"));
        match self.hosts("", IS_RESTRICTED).await {
            Ok(_) if may_alter => Ok(()),
            Ok(_) | Err(Error::Rejected(_)) => Err(Error::Rejected(
                "the administrator account needs CREATE USER on *.* and SELECT on mysql.*".into(),
            )),
            Err(error) => Err(error),
        }
    }

    async fn check_accounts(&mut self, names: &[&str]) -> Result<(), Error> {
        if names.is_empty() {
            return Ok(());
        }
        let is_own = names == [self.user.as_str()];
        let own_hosts = if is_own { self.own_hosts().await? } else { Vec::new() };
        if own_hosts.len() == 1 {
            return Ok(());
        }
        match (self.check_administrator().await, &own_hosts[..]) {
            (Err(Error::Rejected(_)), [first, other, ..]) => {
                let [first, other] =
                    [first, other].map(|host| sanitize(&account(&self.user, host)));
                return Err(Error::Rejected(format!(
                    "{first} and {other} cannot change each other's password; give the connection \
                     an administrator secret"
                )));
            }
            (result, _) => result?,
        }
        let names: Vec<_> = names.iter().map(|name| format!("X'{}'", hex::encode(name))).collect();
        let unfit = format!(
            "SELECT User FROM mysql.global_priv WHERE Host <> '' AND User IN ({}) GROUP BY User \
             HAVING MAX({IS_RESTRICTED}) OR COUNT(DISTINCT COALESCE({HASH}, '')) > 1 LIMIT 1",
            names.join(", ")
        );
        match self.value(&unfit).await?.as_str() {
            "" => Ok(()),
            user => self.existing_hosts(user).await.map(drop),
        }
    }

    /// Returns the hosts of this session's user name. Applications may log in through any of them.
    pub(super) async fn own_hosts(&mut self) -> Result<Vec<String>, Error> {
        match self.hosts(&self.user.clone(), "TRUE").await {
            Err(Error::Rejected(_)) => {}
            result => return result,
        }
        let matched = self.value("SELECT CURRENT_USER()").await?;
        let own = sanitize(&account(&self.user, matched.rsplit('@').next().unwrap_or_default()));
        Err(Error::Rejected(format!(
            "only {own} would get the new password, and it cannot see whether its name has other \
             hosts; give the connection an administrator secret, or run GRANT SELECT (User, Host) \
             ON mysql.global_priv TO {own}"
        )))
    }

    async fn check_lifetime(&mut self, interval: Duration) -> Result<(), Error> {
        let days = match parse::lifetime_days(&self.value("SHOW CREATE USER").await?) {
            Some(days) => days,
            None => {
                self.value("SELECT @@global.default_password_lifetime").await?.parse().unwrap_or(0)
            }
        };
        if days == 0 || u64::from(days) * 86_400 > interval.as_secs() {
            return Ok(());
        }
        Err(Error::Rejected(format!(
            "passwords of account {:?} expire after {days}d; choose a shorter rotation interval",
            self.user
        )))
    }

    /// Returns the first column of the first row. It is empty for NULL, or without a row.
    async fn value(&mut self, query: &str) -> Result<String, Error> {
        Ok(self.connection.query(query).await?.into_iter().next().unwrap_or_default())
    }
}
