//! Role bindings as the `access` commands list and show them.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::defaults::Defaults;
use crate::service::{caller_names, instance_names};
use crate::ui::effect::{Effect, durable};
use crate::ui::names::Named;
use crate::ui::output::{Show, columns};

pub(super) async fn all(client: &Client) -> anyhow::Result<Vec<v1::RoleBinding>> {
    let mut request = v1::ListRoleBindingsRequest::default();
    let mut bindings = Vec::new();
    loop {
        let page = client.list_role_bindings(request.clone()).await?;
        bindings.extend(page.bindings);
        if page.next_page_token.is_empty() {
            return Ok(bindings);
        }
        request.page_token = page.next_page_token;
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Bindings {
    pub(super) bindings: Vec<Binding>,
    /// The durability of the change when it was acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) durability: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    pub(super) revoked: Option<Revoked>,
}

/// The result of a revocation.
#[derive(Debug, Serialize)]
pub(super) struct Revoked {
    /// Whether anything was taken; `null` if that is not known.
    pub(super) taken: Option<bool>,
    /// Where it may still be used.
    #[serde(flatten)]
    pub(super) effect: Effect,
}

#[derive(Debug, Serialize)]
pub(super) struct Binding {
    pub(super) caller: String,
    pub(super) revision: u64,
    pub(super) grants: Vec<Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) policy_count: Option<u32>,
    #[serde(flatten)]
    pub(super) defaults: Defaults,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) local_instance_ids: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Grant {
    pub(super) role: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) instance_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) key_id: String,
}

impl Binding {
    pub(super) fn of(binding: &v1::RoleBinding) -> Self {
        Self {
            caller: binding.caller.clone(),
            revision: binding.revision,
            policy_count: Some(binding.policy_count).filter(|count| *count != 0),
            grants: binding.grants.iter().map(Grant::of).collect(),
            defaults: Defaults::of(binding.default_instance_ids.clone()),
            local_instance_ids: binding.local_instance_ids.clone(),
        }
    }

    /// Says what is to be taken and was not seen to be held: a name or a place that is mistyped
    /// must not read as if access were gone. Not a refusal: the node that was asked may be behind,
    /// and a revocation may be repeated to see where it is in force.
    pub(super) fn missing(&self, asked: &[v1::Grant]) -> Option<String> {
        let missing = asked.iter().map(Grant::of).find(|grant| !self.grants.contains(grant))?;
        let held: Vec<_> = self.grants.iter().map(Grant::describe).collect();
        let held = if held.is_empty() { "no roles".to_owned() } else { held.join(", ") };
        Some(format!(
            "{} did not appear to have {} (it had {held}); if this is unexpected, check the \
             caller name and the scope",
            self.caller,
            missing.describe()
        ))
    }

    /// Tells whether the revocation that left `after` took anything; `None` if it found something
    /// else than this.
    pub(super) fn lost(&self, after: &Self) -> Option<bool> {
        // Each change counts the revision up by one, also one that takes nothing.
        let found = self.revision.checked_add(1) == Some(after.revision);
        found.then(|| self.grants != after.grants)
    }

    fn rows(&self) -> Vec<[String; 3]> {
        let caller = caller_names::label(&self.caller);
        let policies = self.policy_count.map(|count| {
            [caller.clone(), format!("policies: {count}"), "see `access list-policies`".to_owned()]
        });
        let none = (self.grants.is_empty() && policies.is_none())
            .then(|| [caller.clone(), "none".to_owned(), String::new()]);
        let defaults = self.defaults.default_instance_ids.iter();
        let defaults = defaults
            .map(|id| [caller.clone(), "default instance".to_owned(), instance_names::label(id)]);
        let row = |grant: &Grant| [caller.clone(), grant.role.to_owned(), grant.scope()];
        let local = self
            .local_instance_ids
            .iter()
            .map(|id| [caller.clone(), "login roles only".to_owned(), instance_names::label(id)]);
        let held = self.grants.iter().map(row).chain(policies).chain(none);
        held.chain(defaults).chain(local).collect()
    }
}

impl Grant {
    pub(super) fn of(grant: &v1::Grant) -> Self {
        Self {
            role: v1::Role::name(grant.role),
            instance_id: grant.instance_id.clone(),
            key_id: grant.key_id.clone(),
        }
    }

    pub(super) fn describe(&self) -> String {
        format!("{} in {}", self.role, self.scope())
    }

    pub(super) fn scope(&self) -> String {
        [&self.key_id, &self.instance_id]
            .into_iter()
            .find(|id| !id.is_empty())
            .map_or_else(|| "the whole cluster".to_owned(), |id| instance_names::label(id))
    }
}

impl Show for Bindings {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.bindings.iter().flat_map(Binding::rows).collect();
        columns(out, ["CALLER", "ROLE", "WHERE"], &rows)?;
        if let Some(revoked) = &self.revoked {
            revoked.table(out)?;
        }
        durable(out, self.durability)
    }
}

impl Revoked {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.taken != Some(false) {
            return self.effect.table(out);
        }
        if self.effect.is_everywhere() {
            // `effective everywhere` would suggest that something changed. A caller who repeats a
            // revocation waits for this text.
            let text = "nothing: the caller did not have this grant, and no node still honors it";
            return writeln!(out, "taken        {text}");
        }
        writeln!(out, "taken        nothing: the caller no longer had this grant")?;
        self.effect.table(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(revision: u64, roles: &[&'static str]) -> Binding {
        let everywhere = |role| Grant { role, instance_id: String::new(), key_id: String::new() };
        let grants = roles.iter().copied().map(everywhere).collect();
        Binding {
            caller: "ann".to_owned(),
            revision,
            grants,
            policy_count: None,
            defaults: Defaults::default(),
            local_instance_ids: Vec::new(),
        }
    }

    fn table(shown: &impl Show) -> String {
        let mut out = Vec::new();
        shown.table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn revocation_effect_is_known_only_without_a_concurrent_change() {
        let before = binding(3, &["KEY_USER"]);
        assert_eq!(before.lost(&binding(4, &[])), Some(true));
        assert_eq!(before.lost(&binding(4, &["KEY_USER"])), Some(false));
        assert_eq!(before.lost(&binding(5, &["KEY_USER"])), None);
        assert_eq!(binding(0, &[]).lost(&binding(1, &[])), Some(false), "it had no record");
    }

    #[test]
    fn revocation_of_a_missing_grant_is_reported() {
        let shown = |taken, everywhere| {
            let pending = v1::PendingZone { zone: "b".to_owned(), until_unix_ms: 0 };
            let pending = if everywhere { Vec::new() } else { vec![pending] };
            let revoked = Some(Revoked { taken, effect: Effect::of(everywhere, pending) });
            let durability = Some("EVERY_ZONE");
            table(&Bindings { bindings: vec![binding(4, &[])], durability, revoked })
        };
        let nothing = shown(Some(false), true);
        assert!(nothing.contains("taken        nothing: "), "{nothing}");
        assert!(!nothing.contains("effective"), "{nothing}");
        let earlier = shown(Some(false), false);
        assert!(earlier.contains("nothing: ") && earlier.contains("NOT in b"), "{earlier}");
        for taken in [Some(true), None] {
            let text = shown(taken, true);
            assert!(
                text.ends_with("\neffective    everywhere\ndurable      EVERY_ZONE\n"),
                "{text}"
            );
            assert!(!text.contains("nothing"), "{text}");
        }
    }
}
