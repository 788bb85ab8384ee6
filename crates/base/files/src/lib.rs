//! Reads and parses the files that people supply: configurations, policies, PEM files and secrets.
//!
//! [`input`] reads a file up to a size limit and decodes it, and [`text`] and [`json`] parse it.
//! Errors never quote the input, which may be a key file given by mistake.

pub mod input;
pub mod json;
pub mod json_members;
pub mod socket_path;
pub mod text;
mod toml_depth;
mod toml_hints;
