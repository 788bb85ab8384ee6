//! Receipts: signed records that tell a backup's expiry from its loss (ADR 89).
//!
//! Each scheduled snapshot has a [`Receipt`]. Receipts and log objects hold [`Reference`]s to
//! earlier objects, so that every object except the newest is named by another.

mod catalog;
mod document;
mod name;
mod reference;
pub(crate) mod survey;

pub use self::catalog::Catalog;
pub use self::document::Receipt;
pub use self::name::Name;
pub use self::reference::Reference;
