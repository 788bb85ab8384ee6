//! The operators' procedures, each of which can be interrupted and run again.
//!
//! The crate parses no arguments and prints nothing. Its caller supplies a [`user::User`] for
//! progress and questions, and a [`context::Context`] for clients and results.
//!
//! | module        | procedure                                                    |
//! |---------------|--------------------------------------------------------------|
//! | [`bootstrap`] | installs, grows and restores a cluster, or sets up one host  |
//! | [`root`]      | rotates the root key, and changes the operators              |
//! | [`ca`]        | rotates the CAs                                              |
//! | [`recovery`]  | writes the order that recovers from a lost quorum            |

/// Reports progress, or a warning, to the user.
macro_rules! say {
    ($($argument:tt)+) => { $crate::user::tell(&format!($($argument)+)) };
}

pub mod bootstrap;
pub mod bucket;
pub mod ca;
pub mod caller_files;
pub mod context;
#[cfg(test)]
mod faults;
pub mod members;
mod procedure;
pub mod recovery;
pub mod root;
pub mod schedule;
pub mod user;
mod work_dir;
