//! Keys in an HSM, reached through PKCS#11.
//!
//! ```text
//!  node                                                     twinkeep-hsm-agent
//!  backend ─► route ─► endpoint ─► link ═══ socketpair ═══► workers ─► vendor's library ─► HSM
//!  formats,   which    breaker,    frames,                  one session
//!  limits     one      login       hangs                    each
//! ```
//!
//! The vendor's library is C that nobody here has read, so it runs in an [`agent`] and never beside a node's keys. Whatever goes
//! wrong with it has one cure: end the agent and start another. [`survey()`] connects for the first time, [`Pkcs11Backend`]
//! serves from then on, [`seal`] guards the root key.
//!
//! What must not break: no secret or private key is ever read; a password that was refused is not sent again; nothing that a
//! caller sends opens a breaker; a broken HSM never makes a good ciphertext "invalid".

pub mod agent;
mod backend;
mod config;
mod der;
mod endpoint;
mod fault;
mod frames;
mod link;
mod login;
pub mod metrics;
mod outbox;
mod quirks;
mod route;
pub mod seal;
mod survey;
mod wire;

pub use backend::Pkcs11Backend;
pub use config::{AGENT, Installation, Target};
pub use fault::Fault;
pub use login::Credential;
pub use survey::survey;
