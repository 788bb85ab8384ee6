//! What every call of a node goes through, whichever front end carried it and whichever handler
//! runs it.
//!
//! Modules import only from those below them:
//!
//! | module      | contents                                                                        |
//! |-------------|---------------------------------------------------------------------------------|
//! | `steps`     | [`Gate`]: principal, limits, authorization, freshness recheck, audit record     |
//! | [`state`]   | caches of records and open keys, paging                                         |
//! | [`ports`]   | traits for Raft, the keyring and key backends, which the server implements      |
//! | [`parse`]   | request fields, page tokens, JWTs and policy documents                          |
//! | [`error`]   | [`CallError`], its stable reason and status code, and [`Failure`]               |
//! | [`metrics`] | metric names and handles                                                        |
//! | [`limits`]  | sizes, counts and timeouts                                                      |
//!
//! Invariants: no handler reaches a key without authorization; no response leaves before its
//! recheck and audit record; a caller without permission learns nothing.

pub mod error;
pub mod limits;
pub mod metrics;
pub mod parse;
pub mod ports;
pub mod state;
mod steps;

pub use error::failure::{Failure, name as code_name};
pub use error::{CallError, Invalid, Unauthenticated};
pub use limits::OverLimit;
pub use state::signing_keys::{Scheme, Signature, SignatureError};
pub use steps::trace::{StreamSpans, trace_streams};
pub use steps::*;

#[cfg(test)]
mod tests {
    #[test]
    fn imports_point_to_lower_layers() {
        twinkeep_testkit::layers::assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[
                &["limits"],
                &["metrics"],
                &["error"],
                &["parse"],
                &["ports"],
                &["state"],
                &["steps"],
            ],
        );
    }
}
