//! Results that several commands show.

pub mod hsm;
pub mod rewrap;
pub mod schedule;
