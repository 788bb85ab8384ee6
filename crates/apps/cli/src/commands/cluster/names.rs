//! Nodes by id or by name.

use twinkeep_core::name::NodeName;
pub(super) use twinkeep_ops::members::{id, ids, label};

/// Reads a node's id or name.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let name = NodeName::parse(text.trim()).ok().filter(|name| name.as_str() != "0");
    name.map(|name| name.to_string())
        .ok_or("expected a node's id or name, as listed by `twinkeep cluster members`")
}
