//! The operations of a node: [`Operations`], and one handler for each RPC.
//!
//! Every call passes the gate of [`twinkeep_pipeline`] before and after its handler.

mod handlers;
pub mod maintenance;

pub use handlers::{
    ClientKeyError, Crypto, Directory, EncodedRpc, EncodedStreamRpc, Home, ListKind, Namespace,
    NamespaceError, Operations, PolicyDraft, Rpc, XksStatus,
};
