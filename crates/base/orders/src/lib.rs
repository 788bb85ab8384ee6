//! The files that operators review and approve: orders that admit a node, rotate the root key or
//! recover a cluster. Also the handouts and share files of a root key ceremony.
//!
//! `twinkeep-core` defines the bytes that an approval signs. This crate converts them to and from
//! text.

mod admin_order;
pub mod handout;
mod node_list;
pub mod order;
mod recovery_order;
pub mod root_order;
mod share_file;

pub use admin_order::AdminOrderFile;
pub use node_list::NodeList;
pub use order::OrderFile;
pub use recovery_order::RecoveryOrderFile;
pub use root_order::RootOrderFile;
pub use share_file::{InvalidPin, as_share, share_file, share_pins};
