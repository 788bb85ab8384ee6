//! The checks of the [tenant workload](crate::tenant). They have no cases in a history without it.

pub(super) mod audited;
pub(super) mod lifecycle;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod tokens;
