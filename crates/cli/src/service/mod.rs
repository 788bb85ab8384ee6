//! RPC helpers that several commands share.

pub(crate) mod deadline;

pub(crate) use twinkeep_cli_base::service::{idempotent, lookup, status};
