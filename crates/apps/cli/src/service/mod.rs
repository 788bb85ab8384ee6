//! RPC helpers that several commands share.

pub(crate) mod caller_names;
pub(crate) mod deadline;
pub(crate) mod instance_names;
pub(crate) mod key_names;
pub(crate) mod newest_state;
pub(crate) mod overwrite;

pub(crate) use twinkeep_cli_base::service::{idempotent, lookup, status};
