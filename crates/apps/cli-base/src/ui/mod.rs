//! Output formats, durations and the spelling of enum values.

pub mod duration;
pub mod effect;
pub mod error;
pub mod failure;
pub mod names;
pub mod outcome;
pub mod output;
pub mod yaml;
