//! Certificates: SPIFFE identities, the cluster's CAs and reloadable TLS configurations.
//!
//! A certificate's identity is its only URI name ([`identity`]). Three CAs with separate roots
//! issue for nodes, callers and endpoints ([`authority`]), so one kind of certificate can never
//! pass for another. The TLS configurations ([`tls`]) allow only TLS 1.3, prefer X25519MLKEM768,
//! and use neither session tickets nor early data: every connection proves its identity.
//!
//! Certificates and keys come from files that are reloaded on demand ([`credential`]).
//! `twinkeep-net` opens the connections.
//!
//! The crate reads no clock except the one inside rustls: the caller passes validity times in unix
//! seconds.

pub mod authority;
pub mod certificate;
pub mod credential;
mod domain;
pub mod foreign;
pub mod identity;
pub mod key;
pub mod pem;
mod pinned;
pub mod sni;
pub mod supplied;
pub mod tls;
pub mod verify;

pub use authority::{Authority, Callers, Endpoints, Nodes, Validity, trusted_roots};
pub use certificate::Facts;
pub use credential::Credential;
pub use domain::SecurityDomain;
pub use identity::Identity;
pub use key::{PrivateKey, PublicKey};
pub use pinned::NotPinned;
pub use rustls::ServerConfig;
pub use rustls_pki_types::CertificateDer;
pub use verify::{EndpointTrust, Fenced, PeerTrust};
