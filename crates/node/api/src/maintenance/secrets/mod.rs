//! The rotation of secrets.

pub(crate) mod administrator;
pub(crate) mod clones;
pub(crate) mod connections;
pub(crate) mod password;
pub(crate) mod problems;
pub(crate) mod values;
