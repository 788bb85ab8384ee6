//! Sets and tests the passwords of PostgreSQL and MariaDB accounts.
//!
//! Every connection passes the outbound allow-list and verifies the server's certificate.
//! Statements contain a password's verifier, never the password, because servers log statements.

mod check;
mod error;
mod mariadb;
mod postgres;
mod server;
mod session;

use std::time::Duration;

pub use self::check::Check;
pub use self::error::Error;
pub use self::server::Server;
pub use self::session::Session;

/// Deadline of each call of a [`Server`] or [`Session`].
pub const CALL_MAX: Duration = Duration::from_secs(5);
/// The server ends a session that is idle for this long, so a frozen node loses its lock and its
/// session together.
pub const IDLE_MAX: Duration = Duration::from_secs(15);
/// Longest wait for a lock.
const LOCK_WAIT: Duration = Duration::from_secs(2);
/// Most bytes read from one connection.
const RECEIVED_BYTES_MAX: u32 = 1 << 20;

/// A kind of database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// PostgreSQL 14 or later.
    Postgres,
    /// MariaDB 10.6 or later.
    MariaDb,
}

impl Engine {
    /// Rejects an account name that the server would truncate or trim, and so confuse with another
    /// account.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn check_account(self, name: &str) -> Result<(), Error> {
        let problem = match self {
            _ if name.is_empty() => "be empty",
            _ if name.contains(char::is_control) => "contain control characters",
            _ if name.trim() != name => "start or end with a space",
            Self::Postgres if name.len() > 63 => "exceed 63 bytes in PostgreSQL",
            Self::MariaDb if name.chars().count() > 128 => "exceed 128 characters in MariaDB",
            Self::MariaDb if name.contains(|c| c > '\u{ffff}') => {
                "contain characters above U+FFFF in MariaDB"
            }
            Self::MariaDb if name.starts_with('\'') && name.ends_with('\'') => {
                "be enclosed in single quotes in MariaDB"
            }
            _ => return Ok(()),
        };
        Err(Error::Invalid(format!("an account name must not {problem}")))
    }
}

/// An account and its password.
#[derive(Clone, Copy)]
pub struct Login<'a> {
    /// The user name, without MariaDB's host part.
    pub account: &'a str,
    /// The password.
    pub password: &'a str,
}

/// Shortens any name to a number that fits the servers' lock and account names.
fn short_hash(name: &str) -> i64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    i64::from_be_bytes(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}
