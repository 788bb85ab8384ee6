//! The operation layer of a node, and its gRPC front end.
//!
//! Modules import only from those below them:
//!
//! | module      | contents                                                                        |
//! |-------------|---------------------------------------------------------------------------------|
//! | `grpc`      | gRPC services, streams, status mapping, health                                  |
//! | `handlers`  | [`Operations`], one handler for each RPC, and the scheduler                     |
//! | `pipeline`  | principal, limits, authorization, freshness recheck, audit record               |
//! | `state`     | caches of records and open keys, paging                                         |
//! | [`ports`]   | traits for Raft, the keyring and key backends, which the server implements      |
//! | [`parse`]   | request fields, page tokens, JWTs and policy documents                          |
//! | `error`     | [`CallError`], its stable reason and status code, and [`Failure`]               |
//! | [`metrics`] | metric names and handles                                                        |
//! | [`limits`]  | sizes, counts and timeouts                                                      |
//!
//! Invariants: no handler reaches a key without authorization; no response leaves before its
//! recheck and audit record; a caller without permission learns nothing.

mod error;
mod grpc;
mod handlers;
pub mod limits;
pub mod metrics;
pub mod parse;
mod pipeline;
pub mod ports;
mod state;

pub use error::failure::{Failure, name as code_name};
pub use error::{CallError, Invalid, Unauthenticated};
pub use grpc::{arrival, health, reflection, routes};
pub use handlers::{
    ClientKeyError, EncodedRpc, Home, ListKind, ListSummary, Namespace, NamespaceError, Operations,
    Rpc, XksStatus,
};
pub use limits::OverLimit;
pub use pipeline::trace::{StreamSpans, trace_streams};
pub use pipeline::{
    Bearer, ClientSigned, EncryptMode, FrontEnd, Peer, Principal, RequestContext, Signed,
};
