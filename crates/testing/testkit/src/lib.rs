//! Test support: a crash-model file system, clocks, history checkers and initial records.

pub mod clock;
pub mod crashfs;
pub mod database;
pub mod history;
pub mod layers;
pub mod memory;
pub mod records;
pub mod tier;
