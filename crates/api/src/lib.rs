//! The operations of a node: [`Operations`], one handler for each RPC, the scheduler and the gRPC
//! front end.
//!
//! Every call passes the gate of [`twinkeep_pipeline`] before and after its handler.

mod grpc;
mod handlers;

pub use grpc::{arrival, health, reflection, routes};
pub use handlers::{
    ClientKeyError, EncodedRpc, Home, ListKind, ListSummary, Namespace, NamespaceError, Operations,
    Rpc, XksStatus,
};
