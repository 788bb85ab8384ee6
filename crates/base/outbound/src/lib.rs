//! Connections that leave the cluster, such as those to audit buckets and key proxies.
//!
//! Callers of the API choose these destinations, so a node connects only where its own
//! configuration allows ([`AllowList`]). The check is made on the address that is dialed.
//! [`Client`] has a deadline and a size limit for every response, and neither follows redirects nor
//! uses a proxy.

mod allow;
mod client;
mod pinned;
mod server;

pub use self::allow::{AllowList, Denied, Guard, InvalidRule, Rule};
pub use self::client::{Client, Error, Limits, trusting};
pub use self::pinned::{Identity, trusting_or_pinning};
pub use self::server::{Server, dial};
