//! `CryptoService.CryptoStream`: many calls over one stream.
//!
//! A unary gRPC call costs far more than the encryption that it requests; a message on an open
//! stream costs about the same. A caller can therefore send all its calls over one stream. Each
//! passes the gate like a unary call, with its own permission, audit record, deadline and response.
//!
//! | file          | contents                                                              |
//! |---------------|-----------------------------------------------------------------------|
//! | `driver.rs`   | [`Driver`]: reads calls, yields responses, and ends the stream        |
//! | `inbox.rs`    | [`inbox::Inbox`]: the messages that have arrived and not started      |
//! | `pending.rs`  | [`pending::PendingCalls`]: the calls that did not finish immediately  |
//! | `dispatch.rs` | maps a message to its operation                                       |
//!
//! Symmetric calls run inline, without a task or a queue. A call that must wait (for an RSA worker,
//! an audit sync or newer state) becomes a task, so that it continues while the caller reads
//! slowly.

mod dispatch;
mod driver;
mod inbox;
mod pending;

use std::sync::Arc;

use twinkeep_api::{Crypto, Operations};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::failure::Failure;
use twinkeep_pipeline::metrics::StreamMeter;
use twinkeep_pipeline::operation::{CryptoStream, Declared as _};
use twinkeep_pipeline::{RequestContext, Session};
use twinkeep_proto::v1;

pub(crate) use self::driver::Driver;
use crate::request::Messages;

/// State that all calls of a stream share.
struct Shared {
    session: Session,
    crypto: Arc<Crypto>,
    meter: StreamMeter,
}

/// Opens a stream.
pub(super) async fn open(
    operations: &Operations,
    context: RequestContext,
    incoming: Messages<v1::CryptoStreamRequest>,
) -> Result<(RequestId, Driver), Failure> {
    let opened = operations.gate().open(CryptoStream::SPEC, context).await;
    opened.map(|(id, session)| {
        let shared = Shared {
            session,
            crypto: Arc::new(operations.crypto().clone()),
            meter: StreamMeter::default(),
        };
        (id, Driver::new(shared, incoming, operations.ports().stop.clone()))
    })
}
