//! Finds the entities and groups that change what a role's tokens may do.
//!
//! Their policies are merged with the role's, and a more specific path in them takes access away.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;

use super::method::Method;
use crate::{CONCURRENCY, Migration};

/// An entity or a group.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Identity {
    pub(super) name: String,
    disabled: bool,
    policies: Option<Vec<String>>,
    /// Of an entity, with the inherited ones.
    group_ids: Option<Vec<String>>,
    parent_group_ids: Option<Vec<String>>,
    aliases: Option<Vec<Alias>>,
    /// Of an external group.
    alias: Option<Alias>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Alias {
    mount_accessor: String,
    name: String,
}

impl Identity {
    /// Tells whether a role's logins can have this identity. Only an AppRole's alias names the
    /// role.
    pub(super) fn applies_to(&self, method: &Method, role_id: Option<&str>) -> bool {
        self.aliases.iter().flatten().chain(&self.alias).any(|alias| {
            alias.mount_accessor == method.accessor
                && role_id.is_none_or(|id| id.eq_ignore_ascii_case(&alias.name))
        })
    }

    fn may_have_policies(&self) -> bool {
        self.policies.iter().chain(&self.parent_group_ids).any(|list| !list.is_empty())
    }
}

/// Returns the identities that are disabled, or have policies directly or through a group.
pub(super) async fn with_own_access(
    migration: &Migration,
    methods: &[Method],
) -> anyhow::Result<Vec<Identity>> {
    if methods.is_empty() || migration.options.logins.ignore_identity {
        return Ok(Vec::new());
    }
    let mut groups = read_all(migration, "identity/group/id/").await?;
    groups.retain(|_, group| group.may_have_policies());
    let mut entities = read_all(migration, "identity/entity/id/").await?;
    entities.retain(|_, entity| {
        entity.disabled
            || entity.may_have_policies()
            || entity.group_ids.iter().flatten().any(|id| groups.contains_key(id))
    });
    Ok(groups.into_values().chain(entities.into_values()).collect())
}

async fn read_all(
    migration: &Migration,
    folder: &str,
) -> anyhow::Result<BTreeMap<String, Identity>> {
    let reads = migration.vault.list(folder).await?.into_iter().map(async |id| {
        let found: Option<Identity> = migration.vault.find(&format!("{folder}{id}")).await?;
        anyhow::Ok((id, found.unwrap_or_default()))
    });
    stream::iter(reads).buffer_unordered(CONCURRENCY).try_collect().await
}
