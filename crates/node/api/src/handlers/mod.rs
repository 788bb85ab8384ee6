//! [`Operations`], and a handler for each RPC.

mod access;
mod access_keys;
mod access_points;
mod accounts;
mod approvals;
mod audit;
mod backup_chain;
mod bucket;
mod cluster;
mod convert;
mod credentials;
mod crypto;
mod databases;
mod external;
mod front_end;
mod hsm;
mod instances;
mod keys;
mod list_summary;
mod logins;
pub mod maintenance;
mod material;
mod mounts;
mod network;
mod objects;
mod operations;
mod policies;
mod secrets;
mod sorted;

pub use self::crypto::Crypto;
pub use self::operations::{Directory, EncodedRpc, EncodedStreamRpc, Operations, Rpc};
pub use access_points::ClientKeyError;
pub use accounts::Home;
pub use external::XksStatus;
pub use list_summary::{ListKind, ListSummary};
pub use mounts::{Namespace, NamespaceError};
