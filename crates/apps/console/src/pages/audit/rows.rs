//! Audit records as table rows that link to what they name.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use twinkeep_client::audit::Group;
use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;
use twinkeep_core::id::{InstanceId, KeyId};

use super::operation;
use crate::pages::access::caller;
use crate::pages::directory::Directory;
use crate::pages::{NODE_TIME_MAX, PAGE_SIZE};
use crate::request::{On, Request};
use crate::view::{Action, Block, Cell, Tone, pretty, row, shortened, time, url};

/// The row's JSON has all of them.
const RESOURCES_MAX: usize = 2;
const DISPLAY_NAME: &str = "display-name/";

type Aliases = BTreeMap<KeyId, String>;

/// Looks up the present aliases of the records' keys. A key without one is shown by its id.
async fn aliases(r: &Request<'_>, groups: &[Group]) -> Aliases {
    let mut keys = BTreeSet::<KeyId>::new();
    for Group { record, .. } in groups {
        // A look-up that fails would itself appear in the list.
        if record.outcome == "OK" && r.may(P::DescribeKey, On::Instance(&record.instance_id)) {
            keys.extend(
                record
                    .resources
                    .iter()
                    .filter_map(|one| one.split('/').next()?.parse::<KeyId>().ok()),
            );
        }
    }
    let alias = |id: KeyId| async move {
        let request = v1::DescribeKeyRequest { key_id: id.to_string(), ..Default::default() };
        let key = r.client.with_deadline(NODE_TIME_MAX).describe_key(request).await.ok()?.key?;
        Some((id, key.aliases.into_iter().next()?))
    };
    join_all(keys.into_iter().take(PAGE_SIZE as usize).map(alias))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Returns the keys, secrets and callers of a record, or else its other details.
fn resources(record: &v1::AuditRecord, aliases: &Aliases) -> Cell {
    let link = |text: &String| {
        let (kind, name) = text.split_once('/').unwrap_or((text, ""));
        match (kind, kind.parse::<KeyId>()) {
            (id, Ok(key)) => {
                let label = aliases.get(&key).cloned().unwrap_or_else(|| format!("{id:.12}…"));
                Action::link(label, url("keys/view", &[("key", id)]))
            }
            ("secret", _) => Action::link(
                text,
                url("secrets/view", &[("instance", &record.instance_id), ("secret", name)]),
            ),
            ("caller", _) => Action::link(text, caller::href(name)),
            _ => Action::link(shortened(text), ""),
        }
    };
    let named = record.resources.iter().filter(|text| text.parse::<InstanceId>().is_err());
    let (links, details): (Vec<_>, Vec<_>) = named.map(link).partition(|one| !one.href.is_empty());
    let mut shown = if links.is_empty() { details } else { links };
    shown.dedup_by(|one, other| (&one.label, &one.href) == (&other.label, &other.href));
    shown.truncate(RESOURCES_MAX);
    Cell::Links(shown)
}

fn line(
    Group { record, duplicates }: &Group,
    directory: &Directory,
    aliases: &Aliases,
) -> Vec<Cell> {
    let tone = match record.outcome.as_str() {
        "OK" => Tone::Good,
        "ATTEMPTED" | "UNANSWERED" => Tone::Info,
        _ => Tone::Bad,
    };
    let title = match (operation(record), record.count, duplicates.len()) {
        (name, 0, 0) => name.to_owned(),
        (name, 0, others) => t!("audit-attempts", name = name, count = others + 1),
        (name, count, _) => t!("audit-calls", name = name, count = count),
    };
    let texts: Vec<_> =
        [record].into_iter().chain(duplicates).map(|one| pretty(&one.json)).collect();
    let instance = match record.instance_id.as_str() {
        "" => Cell::from(""),
        id => Cell::name(directory.name(id), "", &url("instances/view", &[("instance", id)])),
    };
    let name = record.resources.iter().find_map(|one| one.strip_prefix(DISPLAY_NAME));
    let caller = caller::described(&record.caller, "", name.unwrap_or_default());
    row![
        time(record.time_unix_ns / 1_000_000),
        caller,
        Cell::Details(title, texts.join("\n")),
        Cell::badge(tone, &record.outcome),
        instance,
        resources(record, aliases)
    ]
}

pub(super) async fn table(r: &Request<'_>, directory: &Directory, groups: &[Group]) -> Block {
    let aliases = aliases(r, groups).await;
    Block::table(
        &[
            t!("audit-time"),
            t!("caller"),
            t!("audit-operation"),
            t!("audit-outcome"),
            t!("instance"),
            t!("access-resources"),
        ],
        groups.iter().map(|group| line(group, directory, &aliases)),
    )
}
