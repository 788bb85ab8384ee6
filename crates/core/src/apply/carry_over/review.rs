//! Lists the later changes to resources and access rules, which a restore does not apply.

use std::collections::{BTreeMap, BTreeSet};

use super::Item;
use super::diff::Change::{Added, Changed, Removed};
use super::diff::changes;
use crate::access_point::{AccessPoint, Definition, NamedPolicy, NetworkRule};
use crate::audit::Destination;
use crate::key::KeyState::{Destroyed, PendingDeletion};
use crate::record::{Binding, InstanceRecord, KeyRecord};
use crate::secret::{DatabaseConnection, Secret, Version};
use crate::state::{Fault, Read};

pub(super) const LOST: &str = "lost: created after the point";
pub(super) const CHANGED: &str = "changed after the point";
const NOT_DELETED: &str = "deletion not repeated";
const NOT_CANCELLED: &str = "deletion is scheduled again: it was cancelled after the point";
const POLICY_CHANGED: &str = "its policy changed after the point";

/// Returns the differences other than credentials and disabled keys.
pub(super) fn differences(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let parts = [
        bindings(point, newest)?,
        definitions::<AccessPoint>("access point", point, newest)?,
        definitions::<NamedPolicy>("access point policy", point, newest)?,
        definitions::<NetworkRule>("network rule", point, newest)?,
        destinations(point, newest)?,
        instances(point, newest)?,
        keys(point, newest)?,
        secrets(point, newest)?,
        connections(point, newest)?,
    ];
    Ok(parts.into_iter().flatten().collect())
}

fn bindings(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let mut items = Vec::new();
    for change in changes::<Binding>(point, newest, &[])? {
        let (old, new) = match change {
            Added(new) => (Binding::empty(new.caller.clone()), new),
            Removed(old) => (old.clone(), Binding::empty(old.caller)),
            Changed(old, new) => (old, new),
        };
        let mut list = |detail| items.push(Item::new("caller", &old.caller, detail));
        if old.grants.iter().any(|grant| !new.grants.contains(grant)) {
            list("has roles again that were revoked after the point");
        }
        if new.grants.iter().any(|grant| !old.grants.contains(grant)) {
            list("lost roles that were granted after the point");
        }
        if old.attached.policies != new.attached.policies {
            list("its policies changed after the point");
        }
    }
    Ok(items)
}

fn definitions<T: Definition + PartialEq>(
    kind: &'static str,
    point: &dyn Read,
    newest: &dyn Read,
) -> Result<Vec<Item>, Fault> {
    let (old, new) = (all_definitions::<T>(point)?, all_definitions::<T>(newest)?);
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let item = |name: &T::Name| match (old.get(name), new.get(name)) {
        (None, _) => Some(Item::new(kind, name, LOST)),
        (_, None) => Some(Item::new(kind, name, NOT_DELETED)),
        (old, new) => (old != new).then(|| Item::new(kind, name, CHANGED)),
    };
    Ok(names.into_iter().filter_map(item).collect())
}

/// Reads by definition, not by row, because the two states may store them differently.
fn all_definitions<T: Definition>(state: &dyn Read) -> Result<BTreeMap<T::Name, T>, Fault> {
    let mut all = BTreeMap::<T::Name, T>::new();
    loop {
        let page = T::page(state, all.keys().next_back())?;
        all.extend(page.entries);
        if !page.has_more {
            return Ok(all);
        }
    }
}

fn destinations(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    const ENABLED_AGAIN: &str = "enabled again: it was disabled after the point";
    let mut items = Vec::new();
    for change in changes::<Destination>(point, newest, Destination::PREFIX)? {
        let (destination, detail) = match change {
            Added(new) => (new, LOST),
            Removed(old) | Changed(old, _) if old.disabled.is_some() => continue,
            Changed(old, new) if new.disabled.is_none() => (old, CHANGED),
            Removed(old) | Changed(old, _) => (old, ENABLED_AGAIN),
        };
        let detail = format!("{detail} ({})", destination.bucket.url);
        let item = Item::new("audit destination", &destination.id, detail);
        items.push(item.within(destination.scope));
    }
    Ok(items)
}

fn instances(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let mut items = Vec::new();
    for change in changes::<InstanceRecord>(point, newest, &[])? {
        let (instance, detail) = match change {
            Added(new) if !new.is_released() => (new, LOST),
            Changed(old, new) if old.settings.release != new.settings.release => {
                (old, if new.settings.release.is_some() { NOT_DELETED } else { NOT_CANCELLED })
            }
            Added(_) | Removed(_) | Changed(..) => continue,
        };
        items.push(Item::new("instance", &instance.name, detail).within(instance.id));
    }
    Ok(items)
}

fn keys(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let mut items = Vec::new();
    for change in changes::<KeyRecord>(point, newest, &[])? {
        let (key, details) = match change {
            Added(new) if new.state != Destroyed => (new, vec![LOST.to_owned()]),
            Changed(old, new) => {
                let details = key_differences(&old, &new);
                (old, details)
            }
            // A destroyed key keeps its record.
            Added(_) | Removed(_) => continue,
        };
        let item = |detail: String| Item::new("key", &key.id, detail).within(key.instance);
        items.extend(details.into_iter().map(item));
    }
    Ok(items)
}

fn key_differences(old: &KeyRecord, new: &KeyRecord) -> Vec<String> {
    let mut details = Vec::new();
    if new.primary > old.primary {
        details.push(format!("lost: the versions after {}, up to {}", old.primary, new.primary));
    }
    let is_deleted = matches!(new.state, PendingDeletion | Destroyed);
    let is_erased = new.lifecycle.material_deleted && !old.lifecycle.material_deleted;
    if is_erased || (is_deleted && old.state != new.state) {
        details.push(NOT_DELETED.to_owned());
    } else if old.state == PendingDeletion && !is_deleted {
        details.push(NOT_CANCELLED.to_owned());
    }
    // Destruction removes the policy.
    if new.state != Destroyed && old.lifecycle.policy != new.lifecycle.policy {
        details.push(POLICY_CHANGED.to_owned());
    }
    details
}

fn secrets(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let mut items = Vec::new();
    for change in changes::<Secret>(point, newest, Secret::PREFIX)? {
        let (details, secret) = match change {
            Added(new) => (vec![LOST], new),
            Removed(old) => (vec![NOT_DELETED], old),
            Changed(old, new) => (secret_differences(&old, &new), old),
        };
        let item = |detail| Item::new("secret", &secret.name, detail).within(secret.instance);
        items.extend(details.into_iter().map(item));
    }
    Ok(items)
}

fn connections(point: &dyn Read, newest: &dyn Read) -> Result<Vec<Item>, Fault> {
    let mut items = Vec::new();
    for change in changes::<DatabaseConnection>(point, newest, DatabaseConnection::PREFIX)? {
        let (DatabaseConnection { instance, name, .. }, detail) = match change {
            Added(new) => (new, LOST),
            Removed(old) => (old, NOT_DELETED),
            Changed(old, _) => (old, CHANGED),
        };
        items.push(Item::new("database connection", &name, detail).within(instance));
    }
    Ok(items)
}

fn secret_differences(old: &Secret, new: &Secret) -> Vec<&'static str> {
    if old.origin != new.origin {
        return vec![NOT_DELETED, "lost: a later secret with the same name"];
    }
    let has_other_versions = old.versions_added != new.versions_added || old.stages != new.stages;
    let has_other_state = |version: &Version| {
        new.version(&version.id).is_ok_and(|later| later.state != version.state)
    };
    let details = [
        (has_other_versions, "its versions or stages changed after the point"),
        (
            old.versions.iter().any(has_other_state),
            "deletion, undeletion or destruction of versions not repeated",
        ),
        (old.metadata != new.metadata, "its settings or custom metadata changed after the point"),
        (old.deletion_ms.is_none() && new.deletion_ms.is_some(), NOT_DELETED),
        (old.deletion_ms.is_some() && new.deletion_ms.is_none(), NOT_CANCELLED),
        (old.policy != new.policy, POLICY_CHANGED),
    ];
    details.into_iter().filter_map(|(applies, detail)| applies.then_some(detail)).collect()
}
