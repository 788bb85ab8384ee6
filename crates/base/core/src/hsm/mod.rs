//! The replicated description of a hardware instance's HSM cluster.
//!
//! Endpoints are stored by name only. A file on each node maps the name to a library, so that no
//! API caller can make a node run code. Field numbers are stored and signed; they are not reused.

mod assignment;
mod change;
mod sites;

pub use self::change::{HsmChange, HsmRefusal};
pub use self::sites::{ADDRESSES_PER_VSWITCH, reserve_addresses};
pub use crate::record::hsm::{
    Access, Assignment, Findings, HsmCiphertext, HsmCluster, Offer, Site,
};

/// The HSM's user, unless another one is named.
pub const USER_DEFAULT: &str = "kmsuser";
