//! RPC helpers.

pub mod admission;
pub mod idempotent;
pub mod init;
pub mod lookup;
pub mod status;

use std::time::Duration;

/// Deadline of a call that may generate an RSA key in an HSM: the longest that a node allows.
pub const SLOW_CALL: Duration = Duration::from_secs(60);
