//! KMIP 1.0 to 1.4 for symmetric keys and secret data, without I/O. The agent adds TLS and storage.
//!
//! | module        | contents                                                |
//! |---------------|---------------------------------------------------------|
//! | [`ttlv`]      | the binary encoding                                     |
//! | [`spec`]      | the specification's tags and enumerations               |
//! | [`message`]   | headers and batches                                     |
//! | [`attribute`] | which attributes a client may set                       |
//! | [`object`]    | a managed object: creation, lifecycle and stored format |
//! | [`id`]        | an object's Unique Identifier                           |
//! | [`filter`]    | the filters of Locate                                   |
//! | [`cipher`]    | Encrypt, Decrypt and Check                              |
//! | [`discovery`] | Query and Discover Versions                             |

pub mod attribute;
pub mod cipher;
pub mod discovery;
pub mod filter;
pub mod id;
pub mod message;
pub mod object;
pub mod spec;
#[cfg(test)]
mod tests;
pub mod ttlv;

use crate::spec::Reason;

/// Why an operation failed, as the client is told. The message never contains key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({reason:?})")]
pub struct Error {
    /// The Result Reason.
    pub reason: Reason,
    /// The Result Message.
    pub message: String,
}

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

impl Reason {
    /// Returns an error with this reason.
    pub fn error(self, message: impl Into<String>) -> Error {
        Error { reason: self, message: message.into() }
    }
}

/// Returns an [`Error`] with a reason and a formatted message, unless a condition holds.
#[macro_export]
macro_rules! require {
    ($condition:expr, $reason:ident, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::spec::Reason::$reason.error(format!($($message)+)));
        }
    };
}
