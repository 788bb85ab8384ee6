//! Seals, root, epoch and instance keys, command signing, the recovery bundle, operators' keys.
//!
//! ```text
//! seal key ── root key ── epoch key ── instance key ── key material
//! (a seal)    (level 0)   (level 1)    (level 2)        (level 3)
//! ```
//!
//! A node obtains its [`Keyring`] in one of five ways:
//!
//! - **The first node** calls [`initialize`], hands out the shares and the recovery bundle, and
//!   puts the records into the first Raft command.
//! - **A restarted node** collects shares ([`UnsealProgress`]) or reads a passphrase
//!   ([`seal::passphrase::open`]), and decrypts its stored records ([`Keyring::open`]).
//! - **A node with auto-unseal** uses the secrets that it stored before the restart
//!   ([`auto_unseal`]).
//! - **A joining data node** receives the root key ([`join`]) and decrypts its copy of the records
//!   ([`Keyring::open_with_root`]).
//! - **A node that restores a saved snapshot** recovers the root key from the recovery bundle
//!   ([`saved`]).
//!
//! A root key rotation replaces it with its [successor](Keyring::successor).
//!
//! The unsealed keyring is held in the node's [`KeyringSlot`]. Sealing the node drops the keyring,
//! which wipes every key. A process must call [`self_test()`] before it loads any key.
//!
//! In function names, `seal` and `open` mean authenticated encryption and decryption, as in `ring`.
//!
//! Compatibility: labels, record keys and wrap headers are stored, and operators keep shares and
//! recovery bundles offline. None of these formats may change.

pub mod auto_unseal;
mod init;
mod instances;
pub mod join;
mod kem;
mod keyring;
mod label;
pub mod operator;
mod protected;
mod random;
mod records;
pub mod recovery;
pub mod recovery_file;
pub mod rotation;
pub mod saved;
pub mod seal;
mod self_test;
mod shamir;
mod signing;
mod slot;

#[cfg(test)]
mod tests;

pub use init::{
    InitError, InitOptions, InitOutput, NewSeal, OPERATORS_MIN, Resealed, initialize, reseal,
};
pub use keyring::{EPOCHS_MAX, GenerateError, Keyring, UnsealError};
pub use operator::{InvalidOperatorKey, OperatorKey};
pub use records::{CaName, RecordError};
pub use recovery::Bundle;
pub use rotation::{Package, Received, RotationError};
pub use seal::SealKey;
pub use seal::progress::{OfferError, Step, UnsealProgress};
pub use seal::share::ShareText;
pub use self_test::{SelfTestFailed, self_test};
pub use shamir::{InvalidQuorum, Quorum};
pub use signing::CommandVerifier;
pub use slot::{KeyringSlot, Sealed};
