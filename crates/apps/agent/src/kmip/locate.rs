//! Locate, which reflects every write that was acknowledged before it.

use futures::future::try_join_all;
use twinkeep_client::v1;
use twinkeep_kmip::attribute::{Attribute, NAME, OBJECT_GROUP, OBJECT_TYPE};
use twinkeep_kmip::object::Object;
use twinkeep_kmip::spec::{ObjectType, Tag};
use twinkeep_kmip::ttlv::{Fields, Value};
use twinkeep_kmip::{Result, require};

use super::store::{OBJECTS, Store, is_id};

/// Attributes that never change. They are copied to the secret's custom metadata, so that a list
/// can filter by them without reading keys.
const SUMMARIZED: [&str; 2] = [OBJECT_TYPE, OBJECT_GROUP];
const READS_MAX: usize = 10_000;
const PARALLEL_READS: usize = 16;
/// A bit of Storage Status Mask.
const ON_LINE: i32 = 1;

/// Returns the custom metadata of an object's secret.
pub(super) fn summary(object: &Object) -> Vec<v1::Tag> {
    let entry =
        |name: &str| Some(v1::Tag { key: name.to_owned(), value: text(object.value(name)?)? });
    SUMMARIZED.into_iter().filter_map(entry).collect()
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Text(text) => Some(text.clone()),
        other => ObjectType::of(other.get()?).map(|kind| match kind {
            ObjectType::SymmetricKey => "Symmetric Key".to_owned(),
            ObjectType::SecretData => "Secret Data".to_owned(),
        }),
    }
}

/// Returns the ids of all matching objects, newest first.
pub(super) async fn matching(store: &Store, payload: Fields<'_>) -> Result<Vec<String>> {
    payload.only(&[Tag::MaximumItems, Tag::OffsetItems, Tag::StorageStatusMask, Tag::Attribute])?;
    if payload
        .optional::<i32>(Tag::StorageStatusMask)?
        .is_some_and(|mask| mask != 0 && mask & ON_LINE == 0)
    {
        return Ok(Vec::new());
    }
    let filters = Attribute::all(payload)?;
    let is_valid = filters.iter().all(|filter| filter.name != NAME || filter.as_name().is_some());
    require!(is_valid, InvalidField, "Name must be a structure with a NameValue");
    let name = filters.iter().find_map(Attribute::as_unique_name);
    let candidates = match name {
        Some(name) => Vec::from_iter(store.claimant(name).await?.map(|(id, _)| id)),
        None => match list(store, &filters).await? {
            (ids, true) => return Ok(ids),
            (ids, false) => ids,
        },
    };
    require!(
        candidates.len() <= READS_MAX,
        GeneralFailure,
        "Locate would read over {READS_MAX} objects; add a Name or an Object Group"
    );
    let mut ids = Vec::new();
    for chunk in candidates.chunks(PARALLEL_READS) {
        let reads: Vec<_> = chunk.iter().map(|id| store.read(id)).collect();
        for (found, id) in try_join_all(reads).await?.into_iter().zip(chunk) {
            if found.is_some_and(|(object, _)| object.matches(id, &filters)) {
                ids.push(id.clone());
            }
        }
    }
    Ok(ids)
}

/// Returns the objects that their summaries do not exclude, and whether all of them surely match.
async fn list(store: &Store, filters: &[Attribute]) -> Result<(Vec<String>, bool)> {
    let (mut found, mut is_sure, mut token) = (Vec::new(), true, String::new());
    let prefix = format!("{}{OBJECTS}", store.folder.prefix);
    loop {
        let page = store.folder.page(OBJECTS, token).await?;
        for secret in &page.secrets {
            let id = secret.name.strip_prefix(&prefix).unwrap_or_default();
            let exists =
                is_id(id) && secret.deletion_unix_ms == 0 && !secret.current_version_id.is_empty();
            let verdicts: Vec<_> = filters.iter().map(|filter| verdict(secret, filter)).collect();
            if exists && !verdicts.contains(&Some(false)) {
                is_sure &= !verdicts.contains(&None);
                found.push((secret.created_unix_ms, id.to_owned()));
            }
        }
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
    }
    found.sort_unstable();
    Ok((found.into_iter().rev().map(|(_, id)| id).collect(), is_sure))
}

/// Tells whether a secret matches a filter, if its summary shows that.
fn verdict(secret: &v1::Secret, filter: &Attribute) -> Option<bool> {
    let stored = |key: &str| secret.custom_metadata.iter().find(|entry| entry.key == key);
    // An administrator may have cleared the metadata.
    stored(OBJECT_TYPE).filter(|_| SUMMARIZED.contains(&filter.name.as_str()))?;
    let value = stored(&filter.name).map_or("", |entry| entry.value.as_str());
    Some(text(&filter.value).as_deref() == Some(value))
}
