//! Rotation of the root key, which also sets the operators. See ADR 63.
//!
//! Operators approve a [`RootOrder`]. A data node generates the new keys and stores them as
//! [`Staged`]. Once enough people have confirmed their part of the [`Handout`], the switch makes
//! the keys current and records a [`RootRotationRecord`]. The leader then re-wraps every
//! [`Wrapped`] record, and retires the old keys.
//!
//! Staging and re-wrapping are independent, so a re-wrap that is stuck blocks no ceremony.

mod change;
mod handout;
mod label;
mod order;
mod records;
mod wrapped;

pub use self::change::{Canceller, RootChange, RootRefusal};
pub use self::handout::{Files, Handout, HeldShare};
pub use self::label::RootLabel;
pub use self::order::{Group, Member, NewAdmin, NewKeys, RootOrder};
pub use self::records::{
    Handover, Progress, Reset, RootRotationRecord, RootState, Staged, Starter,
};
pub use self::wrapped::{Cursor, Wrapped};
