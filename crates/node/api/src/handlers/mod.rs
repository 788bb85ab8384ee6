//! [`Operations`], and a handler for each RPC.

mod access;
mod access_keys;
mod access_points;
mod accounts;
mod approvals;
mod audit;
mod bucket;
mod cluster;
mod convert;
mod credentials;
mod crypto;
mod databases;
mod external;
mod front_end;
mod groups;
mod hsm;
mod instances;
mod keys;
mod list_summary;
mod logins;
mod mounts;
mod network;
mod operations;
mod policies;
mod removal;
mod reports;
mod secrets;
mod sorted;

pub use self::crypto::Crypto;
pub use self::operations::{Directory, EncodedRpc, EncodedStreamRpc, GroupedRpc, Operations, Rpc};
pub use access_points::ClientKeyError;
pub use accounts::{Home, PolicyDraft};
pub use external::XksStatus;
pub use list_summary::ListKind;
pub use mounts::{Namespace, NamespaceError};
