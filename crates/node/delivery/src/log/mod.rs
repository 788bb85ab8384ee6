//! Raft log entries in a bucket, for continuous backup. A leader writes them with
//! [`Writer`](crate::snapshots::Writer); [`scan`] and [`verify()`] need no cluster.
//!
//! Each object names the hash of the previous one. A new leader repeats the entries since the last
//! replicated position, so the objects form a tree whose branches hold the same committed entries.

mod authenticity;
mod chain;
mod history;
mod name;
mod object;
mod read;
mod verify;

#[cfg(test)]
mod tests;

pub(crate) use self::authenticity::is_authentic;
pub use self::chain::{Chain, Finding, Scan, Stored};
pub use self::name::Folder;
pub(crate) use self::name::{Name, cluster_folder};
pub use self::object::{Cause, Header, Link, Object, open, sign};
pub(crate) use self::read::Listing;
pub use self::read::{folders, last_listed, scan};
pub use self::verify::{Checks, Report, verify};
