//! The scope of a grant, a caller's policy or an approval rule (ADR 120).
//!
//! A command has a scope if it has the flag `--cluster-wide`. An omitted scope is the context's
//! instance, and never the whole cluster.

use super::Invocation;
use crate::ui::exit::Usage;

/// The arguments that say where a command applies, besides `--instance`.
const OTHER_SCOPES: [&str; 3] = ["cluster_wide", "key", "all"];

impl Invocation {
    /// Returns whether the command has a scope, and no argument names it.
    pub(super) fn omits_scope(&self) -> bool {
        self.arguments.iter().any(|(one, _)| one.get_id() == "cluster_wide")
            && !self.has("instance")
            && !OTHER_SCOPES.iter().any(|id| self.has(id))
    }

    /// Refuses a command whose request would mean the whole cluster only because the context has no
    /// instance. In the other requests, the cluster uses the caller's default instance.
    pub(super) fn check_scope(&self, instance: Option<&str>) -> Result<(), Usage> {
        let is_wide_if_empty = match self.path.last().map_or("", String::as_str) {
            "grant" | "revoke" => self.path.len() == 2,
            "put-policy" | "get-policy" | "delete-policy" => self.has("caller"),
            _ => self.group() == "approval",
        };
        if instance.is_some() || !is_wide_if_empty || !self.omits_scope() {
            return Ok(());
        }
        let command = self.path.join(" ");
        Err(Usage(format!(
            "the context has no instance, so say where this applies: `twinkeep {command} … \
             --instance INSTANCE`, or `twinkeep {command} … --cluster-wide` for all instances"
        )))
    }
}
