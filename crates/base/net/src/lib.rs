//! TLS listeners and connectors for hyper and tonic.
//!
//! [`server`] and [`connect`] take their TLS configurations from [`twinkeep_pki::tls`]. Both run
//! over [`transport`], which is the kernel's TCP or a simulated network. The integration tests of
//! `twinkeep-pki` cover the handshakes and limits. [`budget`] limits the memory of calls.
//! [`prometheus`] writes the responses of metrics listeners.

#[macro_use]
mod forward;

mod acceptor;
pub mod budget;
mod coalesce;
pub mod connect;
mod counted;
pub mod http2;
pub mod prometheus;
pub mod proxy;
mod read_ahead;
mod resolver;
pub mod server;
mod spare;
pub mod transport;

pub use acceptor::{Incoming, Lane, ServerTls, incoming, lanes};
pub use connect::Connector;
pub use server::{ConnectInfo, Limits};
pub use spare::SpareSlot;
