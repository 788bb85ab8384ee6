//! Production implementations of the traits (ports) that the API services depend on.

pub(crate) mod cluster;
pub(crate) mod control;
pub(crate) mod custody;
pub(crate) mod databases;
pub(crate) mod diagnosis;
pub(crate) mod hsms;
pub(crate) mod issuer;
pub(crate) mod log_reader;
pub(crate) mod snapshot_saver;
