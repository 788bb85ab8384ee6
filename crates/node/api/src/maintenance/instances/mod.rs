//! The instances' health, terms and quotas.

pub(crate) mod renewal;
pub(crate) mod reports;
pub(crate) mod warnings;
