//! Production implementations of the traits (ports) that the API services depend on.

pub(crate) mod authorities;
pub(crate) mod cluster;
pub(crate) mod control;
pub(crate) mod diagnosis;
pub(crate) mod hsm_seal;
pub(crate) mod hsms;
pub(crate) mod issuer;
mod leadership;
pub(crate) mod log_reader;
mod removal;
pub(crate) mod root_rotation;
pub(crate) mod seal_files;
pub(crate) mod snapshot_saver;
pub(crate) mod unseal;
pub(crate) mod vault;
mod version;
