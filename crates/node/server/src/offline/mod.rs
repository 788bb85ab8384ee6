//! Offline commands, which work on files and need no cluster. The `twinkeep` CLI runs them.

pub(crate) mod audit;
pub(crate) mod ceremony;
pub(crate) mod export;
pub(crate) mod heal;
pub(crate) mod identity;
pub(crate) mod operator;
pub(crate) mod recover;
pub(crate) mod recovery;
pub(crate) mod snapshot;
pub(crate) mod undo;
