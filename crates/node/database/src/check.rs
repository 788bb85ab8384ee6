//! The conditions under which a rotation leaves applications logging in (ADR 90).

use std::time::Duration;

/// An account's expiry is reported at least this long in advance.
const EXPIRY_NOTICE: Duration = Duration::from_secs(7 * 86_400);

/// A condition that a session tests without changing the database.
///
/// An `interval` is the time between rotations, or zero for rotation on request.
#[derive(Clone, Copy, Debug)]
pub enum Check<'a> {
    /// The server is a writable primary, and accepts password hashes.
    Server,
    /// The session may change other accounts.
    Administrator,
    /// The session can give a working password to each of these accounts that exists.
    Accounts {
        /// The user names.
        names: &'a [&'a str],
        /// `None` if the password only has to work now.
        interval: Option<Duration>,
    },
    /// The session's own password does not expire between two rotations.
    Expiry {
        /// The time between rotations.
        interval: Duration,
    },
}

/// Returns how long an account with a fixed expiry date must remain valid.
pub(crate) fn validity(interval: Option<Duration>) -> Duration {
    interval.map_or(Duration::ZERO, |interval| interval.max(EXPIRY_NOTICE))
}
