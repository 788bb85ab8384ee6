//! MariaDB. A user name has one account for each host pattern, and an administrator changes all of
//! them. A login proves the password of only one, so they must all have the same password.

mod checks;
mod parse;
mod wire;

use std::collections::BTreeSet;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, digest};

use self::parse::account;
use self::wire::Connection;
use crate::error::sanitize;
use crate::{Error, IDLE_MAX, LOCK_WAIT, Login, Server, short_hash};

/// A new password would replace such an account's plugins, and its clone would not be locked.
const IS_RESTRICTED: &str = "JSON_VALUE(Priv, '$.plugin') NOT IN ('', 'mysql_native_password') OR \
                             JSON_EXISTS(Priv, '$.auth_or') OR JSON_CONTAINS(Priv, 'true', \
                             '$.account_locked')";
/// An account's password hash, which has no salt.
const HASH: &str = "UPPER(JSON_VALUE(Priv, '$.authentication_string'))";

pub(crate) struct Session {
    connection: Box<Connection>,
    user: String,
}

pub(crate) async fn probe(server: &Server) -> Result<(), Error> {
    Connection::open(server).await.map(drop)
}

impl Session {
    pub(crate) async fn open(server: &Server, login: Login<'_>) -> Result<Self, Error> {
        let (mut connection, nonce) = Connection::open(server).await?;
        connection.log_in(login, server.database.as_deref().unwrap_or_default(), &nonce).await?;
        // Quoting depends on the first three, whatever the server's defaults are.
        let settings = format!(
            "SET NAMES utf8mb4, sql_mode = 'NO_AUTO_CREATE_USER', sql_quote_show_create = 1, \
             autocommit = 1, wait_timeout = {}, lock_wait_timeout = {}",
            IDLE_MAX.as_secs(),
            LOCK_WAIT.as_secs()
        );
        connection.query(&settings).await?;
        // An anonymous account accepts any user name, so its password proves nothing about that
        // name.
        let matched = connection.query("SELECT CURRENT_USER()").await?;
        if matched.iter().any(|account| account.rfind('@') == Some(0)) {
            return Err(Error::Rejected(format!(
                "the login of {:?} matched an anonymous account; drop that account",
                login.account
            )));
        }
        Ok(Self { connection: Box::new(connection), user: login.account.into() })
    }

    pub(crate) async fn lock(&mut self, key: i64) -> Result<(), Error> {
        let query = format!("SELECT GET_LOCK('twinkeep_{key:x}', {})", LOCK_WAIT.as_secs());
        if self.connection.query(&query).await? == ["1"] { Ok(()) } else { Err(Error::Locked) }
    }

    /// Account statements are not transactional, so the account has a temporary name until it has
    /// every privilege. An existing account with other privileges is replaced in the same way.
    pub(crate) async fn create_account(&mut self, new: Login<'_>, like: &str) -> Result<(), Error> {
        let mut outdated = self.hosts(new.account, "TRUE").await?;
        if !outdated.is_empty() {
            if self.grants(new.account).await? == self.grants(like).await? {
                return Ok(());
            }
            // Its successor would not be locked.
            outdated = self.existing_hosts(new.account).await?;
        }
        self.check_server().await?;
        let mut renames = Vec::new();
        for host in self.existing_hosts(like).await? {
            let draft = account(&format!("twinkeep_{:x}", short_hash(new.account)), &host);
            let create =
                format!("CREATE OR REPLACE USER {draft} IDENTIFIED BY PASSWORD {}", verifier(new));
            self.connection.query(&create).await?;
            if let Err(error) = self.copy_grants(&account(like, &host), &draft).await {
                self.connection.query(&format!("DROP USER {draft}")).await?;
                return Err(error);
            }
            renames.push(format!("{draft} TO {}", account(new.account, &host)));
        }
        for host in outdated {
            self.connection.query(&format!("DROP USER {}", account(new.account, &host))).await?;
        }
        self.connection.query(&format!("RENAME USER {}", renames.join(", "))).await.map(drop)
    }

    /// Returns the grants of a user name's accounts, without that name and its password.
    async fn grants(&mut self, user: &str) -> Result<BTreeSet<String>, Error> {
        let mut all = BTreeSet::new();
        for host in self.hosts(user, "TRUE").await? {
            let (own, unnamed) = (account(user, &host), account("", &host));
            let lines = self.connection.query(&format!("SHOW GRANTS FOR {own}")).await?;
            let grants = lines.iter().filter_map(|line| parse::regrant(line, &own, &unnamed));
            // A copy may lack this option.
            all.extend(grants.map(|one| one.trim_end_matches(" WITH ADMIN OPTION").to_owned()));
        }
        Ok(all)
    }

    async fn copy_grants(&mut self, from: &str, to: &str) -> Result<(), Error> {
        let failed = |cause: &str| {
            Error::Rejected(format!("cannot copy the first account's privileges: {cause}"))
        };
        for line in self.connection.query(&format!("SHOW GRANTS FOR {from}")).await? {
            let grant = parse::regrant(&line, from, to);
            let mut grant = grant.ok_or_else(|| {
                failed("a grant is not supported; create the second account yourself")
            })?;
            // This line only carries TLS requirements and limits. As a GRANT, it would need the
            // global grant option.
            if let Some(options) = grant.strip_prefix("GRANT USAGE ON *.* TO ") {
                grant = format!("ALTER USER {options}");
            }
            match self.connection.query(&grant).await {
                Err(Error::Rejected(cause)) => {
                    return Err(failed(&format!(
                        "{cause}; the administrator needs them WITH GRANT OPTION"
                    )));
                }
                result => result?,
            };
        }
        Ok(())
    }

    pub(crate) async fn set_password(&mut self, login: Login<'_>) -> Result<(), Error> {
        // `read_only` does not stop an administrator with all privileges, and a switchover may have
        // happened since the caller's check.
        self.check_server().await?;
        let verifier = verifier(login);
        // SET PASSWORD needs no privilege, but changes only the host that logged in.
        let statement = if login.account == self.user && self.own_hosts().await?.len() == 1 {
            format!("SET PASSWORD = {verifier}")
        } else {
            let change = |host: &String| {
                format!("{} IDENTIFIED BY PASSWORD {verifier}", account(login.account, host))
            };
            let changes: Vec<_> =
                self.existing_hosts(login.account).await?.iter().map(change).collect();
            format!("ALTER USER {}", changes.join(", "))
        };
        self.connection.query(&statement).await.map(drop)
    }

    pub(crate) async fn close(self) -> Result<(), Error> {
        self.connection.close().await
    }

    async fn hosts(&mut self, user: &str, condition: &str) -> Result<Vec<String>, Error> {
        // Roles have no host.
        let query = format!(
            "SELECT Host FROM mysql.global_priv WHERE Host <> '' AND User = X'{}' AND \
             ({condition})",
            hex::encode(user)
        );
        self.connection.query(&query).await
    }

    /// Returns the hosts of a user name, if all its accounts may be changed and copied together.
    async fn existing_hosts(&mut self, user: &str) -> Result<Vec<String>, Error> {
        if let Some(host) = self.hosts(user, IS_RESTRICTED).await?.first() {
            let account = sanitize(&account(user, host));
            return Err(Error::Rejected(format!(
                "{account} must be unlocked and use only mysql_native_password"
            )));
        }
        let hosts = self.hosts(user, "TRUE").await?;
        let missing = || Error::Rejected(format!("account {user:?} does not exist"));
        let first = hosts.first().ok_or_else(missing)?;
        let differs = format!(
            "NOT ({HASH} <=> (SELECT {HASH} FROM mysql.global_priv WHERE User = X'{}' AND Host = \
             X'{}'))",
            hex::encode(user),
            hex::encode(first)
        );
        if let Some(other) = self.hosts(user, &differs).await?.first() {
            let [first, other] = [first, other].map(|host| sanitize(&account(user, host)));
            return Err(Error::Rejected(format!(
                "{first} and {other} have different passwords; give them the same password, or \
                 rename one"
            )));
        }
        Ok(hosts)
    }
}

/// Returns the hash that `mysql_native_password` stores, as a literal.
fn verifier(login: Login<'_>) -> String {
    let hash = digest(&SHA1, digest(&SHA1, login.password.as_bytes()).as_ref());
    format!("'*{}'", hex::encode_upper(hash))
}
