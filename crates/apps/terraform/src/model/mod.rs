//! Terraform's data model. Nothing here does I/O.

pub(crate) mod plan;
pub(crate) mod private;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
pub(crate) mod time;
pub(crate) mod validate;
pub(crate) mod value;
