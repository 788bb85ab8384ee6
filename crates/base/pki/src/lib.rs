//! Certificates: SPIFFE identities, the cluster's CAs, reloadable TLS, and the orders that admit a
//! node, rotate the root key or recover a cluster.
//!
//! A certificate's identity is its only URI name ([`identity`]). Three CAs with separate roots
//! issue for nodes, callers and endpoints ([`authority`]), so one kind of certificate can never
//! pass for another. The TLS configurations ([`tls`]) allow only TLS 1.3, prefer X25519MLKEM768,
//! and use neither session tickets nor early data: every connection proves its identity.
//!
//! Certificates and keys come from files that are reloaded on demand ([`credential`]). [`server`]
//! and [`connect`] adapt both ends to tonic, over [`net`]. [`text`] parses orders and
//! configurations; its errors never quote the input, which may be a key file given by mistake.
//!
//! The crate reads no clock except the one inside rustls: the caller passes validity times in unix
//! seconds.

mod acceptor;
mod admin_order;
pub mod authority;
pub mod certificate;
mod coalesce;
pub mod connect;
mod counted;
pub mod credential;
mod domain;
pub mod foreign;
pub mod handout;
pub mod identity;
pub mod input;
pub mod json;
pub mod json_members;
pub mod key;
pub mod net;
mod node_list;
pub mod order;
pub mod pem;
mod pinned;
pub mod proxy;
mod read_ahead;
mod recovery_order;
mod resolver;
pub mod root_order;
pub mod server;
mod share_file;
pub mod sni;
pub mod socket_path;
mod spare;
pub mod supplied;
pub mod text;
pub mod tls;
mod toml_depth;
mod toml_hints;
pub mod verify;

pub use acceptor::{Incoming, Lane, ServerTls, incoming, lanes};
pub use admin_order::AdminOrderFile;
pub use authority::{Authority, Callers, Endpoints, Nodes, Validity, trusted_roots};
pub use certificate::Facts;
pub use connect::Connector;
pub use credential::Credential;
pub use domain::SecurityDomain;
pub use identity::Identity;
pub use key::{PrivateKey, PublicKey};
pub use node_list::NodeList;
pub use order::OrderFile;
pub use pinned::NotPinned;
pub use recovery_order::RecoveryOrderFile;
pub use root_order::RootOrderFile;
pub use rustls::ServerConfig;
pub use rustls_pki_types::CertificateDer;
pub use server::{ConnectInfo, Limits};
pub use spare::SpareSlot;
pub use verify::{EndpointTrust, Fenced, PeerTrust};
