//! The scope of a grant, a caller's policy or an approval rule (ADR 120).
//!
//! A command has a scope if it has the flag `--cluster-wide`. An omitted scope is the context's
//! instance, and never the whole cluster.

use twinkeep_client::v1;
use twinkeep_core::access::{Class, Permission};

use super::Invocation;
use crate::ui::exit::Usage;
use crate::ui::names::Named as _;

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
        let command = self.path.join(" ");
        if instance.is_some() && self.omits_scope() && self.may_need_cluster() {
            return Err(Usage(format!(
                "this role or action may concern the whole cluster, so say where it applies: \
                 `twinkeep {command} … --cluster-wide`, or `twinkeep {command} … --instance \
                 INSTANCE`"
            )));
        }
        let is_wide_if_empty = match self.path.last().map_or("", String::as_str) {
            "grant" | "revoke" => self.path.len() == 2,
            "put-policy" | "get-policy" | "delete-policy" => self.has("caller"),
            _ => self.group() == "approval",
        };
        if instance.is_some() || !is_wide_if_empty || !self.omits_scope() {
            return Ok(());
        }
        Err(Usage(format!(
            "the context has no instance, so say where this applies: `twinkeep {command} … \
             --instance INSTANCE`, or `twinkeep {command} … --cluster-wide` for all instances"
        )))
    }

    /// Tells whether the command names a role or an action that means little or nothing in one
    /// instance.
    fn may_need_cluster(&self) -> bool {
        let is_for_cluster = |(_, name)| {
            matches!(v1::Role::parse(name), Ok(v1::Role::Operator | v1::Role::Unsealer))
        };
        let is_administrative = |(_, name): (_, &str)| {
            let name = name.strip_prefix("kms:").unwrap_or(name).replace('_', "");
            let mut all = Permission::ALL.iter().filter(|one| !one.is_delegable());
            all.any(|one| {
                one.class() == Class::Administrative && one.action().eq_ignore_ascii_case(&name)
            })
        };
        self.path == ["access", "grant"] && self.values("ROLES").any(is_for_cluster)
            || self.path == ["access", "explain"] && self.values("ACTION").any(is_administrative)
    }
}
