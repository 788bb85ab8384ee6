//! Output formats and the spelling of enum values.

pub mod names;
pub mod output;
pub mod yaml;
