//! The administrative procedures of a node: unsealing, rotating the root key and the CAs, moving
//! leadership, removing a node and raising the cluster version.

pub(crate) mod authorities;
pub(crate) mod hsm_seal;
pub(crate) mod leadership;
pub(crate) mod removal;
pub(crate) mod root_rotation;
pub(crate) mod seal_files;
pub(crate) mod standings;
pub(crate) mod unseal;
pub(crate) mod version;
pub(crate) mod voters;
