//! The memory that calls hold, from their first frame until their response is sent (ADR 117).
//!
//! Each connection has an [`Account`], and whatever holds bytes for it holds a [`Charge`]. The
//! node's [`Ledger`] adds the accounts up by caller and by instance.
//!
//! | what                           | charged by                   | what waits                 |
//! |--------------------------------|------------------------------|----------------------------|
//! | frames that h2 has queued      | [`Metered`]                  | the stream's sender        |
//! | a call, and what it has read   | its front end                | [`Account::reserve`]       |
//! | what decoding has added        | [`Charge::decode`]           | nothing                    |
//! | a batch's future response      | [`Account::expect_response`] | the next batch             |
//! | a response, until it is sent   | [`ChargedBody`]              | [`Account::room`]          |
//!
//! Waiting keeps a client that reads its responses below the ledger's limits. Beyond them, the
//! ledger closes connections.
//!
//! No wait can deadlock. A message reserves once and holds nothing while it waits, and a call waits
//! only for responses of its own connection.

mod account;
mod backlog;
mod body;
mod decoded;
mod frames;
mod ledger;
mod request;
mod response;
mod slots;
mod socket;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::sync::Semaphore;

pub use self::account::{Account, Charge, Reservation};
pub use self::body::{BodyError, BodyLimits, attach, read_body};
pub use self::ledger::{Event, Ledger, Limit};
pub use self::request::RequestBody;
pub use self::response::{ChargedBody, Chunk};
pub use self::socket::Metered;

/// Largest message that needs no reservation. Every single cryptographic call of the native API
/// fits.
pub const SMALL_MESSAGE_BYTES: usize = 128 << 10;

/// The memory of one port. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    message_bytes: Arc<Semaphore>,
    connection_message_bytes: usize,
    /// `None` on the peer port, whose connections are never closed for their memory.
    ledger: Option<Arc<Ledger>>,
    connections: Arc<slots::Connections>,
}

impl Budget {
    /// Returns a budget of `bytes` for large messages, of which one connection may reserve
    /// `connection_bytes`. Nothing else is charged.
    #[must_use]
    pub fn new(bytes: usize, connection_bytes: usize) -> Self {
        Self {
            message_bytes: Arc::new(Semaphore::new(bytes)),
            connection_message_bytes: connection_bytes.min(bytes),
            ledger: None,
            connections: Arc::default(),
        }
    }

    /// Returns the budget of a port for callers.
    #[must_use]
    pub fn for_callers(ledger: &Arc<Ledger>) -> Self {
        Self { ledger: Some(Arc::clone(ledger)), ..Self::new(128 << 20, 16 << 20) }
    }
}
