//! The `twinkeep` binary without a cluster.

mod command_line;
mod completions;
mod contexts;
mod layers;
mod shared_contexts;
