//! The XKS Proxy API, version 1: the public protocol between a KMS and a customer's key manager.
//!
//! [`XksBackend`] is its client. The gateway serves it with the same [`messages`].

mod backend;
mod config;
mod credential;
mod endpoint;
mod failure;
pub mod messages;
pub mod metrics;
pub mod sigv4;
mod store;
mod tls;

pub use self::backend::{Attribution, XksBackend};
pub use self::config::ConfigFile;
pub use self::credential::Credential;
pub use self::store::{EndpointReport, Node, Store};
pub use self::tls::{InvalidSetting, fingerprints};
