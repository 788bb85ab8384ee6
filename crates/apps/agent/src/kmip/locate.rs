//! Locate, which reflects every write that was acknowledged before it.
//!
//! A secret's custom metadata summarizes its object, so a list can filter without reading keys.
//! A write cannot change that metadata. Once an object's groups change, its versions are therefore
//! named `gN` instead of `vN`, which tells a list to read the object.

use futures::future::try_join_all;
use twinkeep_client::v1;
use twinkeep_kmip::attribute::{Attribute, OBJECT_GROUP, OBJECT_TYPE};
use twinkeep_kmip::id::Id;
use twinkeep_kmip::object::Object;
use twinkeep_kmip::spec::ObjectType;
use twinkeep_kmip::ttlv::{Fields, Value};
use twinkeep_kmip::{Result, filter, require};

use super::budget::Reservation;
use super::folder::Stamp;
use super::store::{OBJECTS, Store};

const SUMMARIZED: [&str; 2] = [OBJECT_TYPE, OBJECT_GROUP];
/// The limit of a value of custom metadata.
const SUMMARY_BYTES_MAX: usize = 512;
const REGROUPED: char = 'g';
const READS_MAX: usize = 10_000;
const PARALLEL_READS: usize = 16;

/// Returns the custom metadata of an object's secret; none if it cannot hold the object's groups.
pub(super) fn summary(object: &Object) -> Vec<v1::Tag> {
    let entry = |name: &str, value| Some(v1::Tag { key: name.to_owned(), value: text(value)? });
    let entries = SUMMARIZED.map(|name| object.values(name).map(move |value| entry(name, value)));
    let entries: Option<Vec<_>> = entries.into_iter().flatten().collect();
    entries.filter(|entries| entries.len() <= SUMMARIZED.len()).unwrap_or_default()
}

/// Returns the id of an object's next version; empty for the cluster's `vN`.
pub(super) fn next_version_id(stamp: &Stamp, is_regrouped: bool) -> String {
    match is_regrouped || stamp.version_id.starts_with(REGROUPED) {
        true => format!("{REGROUPED}{}", stamp.version_number + 1),
        false => String::new(),
    }
}

/// Tells whether a secret has changed by more than new versions, as it does in a restore.
pub(super) fn may_be_restored(version_id: &str, revision: u64) -> bool {
    version_id.strip_prefix(['v', REGROUPED]).and_then(|number| number.parse().ok())
        != Some(revision)
}

/// Tells whether a request lists the folder, and so may find more than one object.
pub(super) fn lists(payload: Fields<'_>) -> bool {
    filter::parse(payload).ok().flatten().is_some_and(|filters| unique_name(&filters).is_none())
}

/// Returns the ids of all matching objects, newest first.
pub(super) async fn matching(store: &Store, payload: Fields<'_>) -> Result<Vec<Id>> {
    let Some(filters) = filter::parse(payload)? else { return Ok(Vec::new()) };
    let matches = |id: Id, object: &Object| object.matches(&id.to_string(), &filters);
    if let Some(name) = unique_name(&filters) {
        let found = store.holder(name).await?.filter(|(id, object)| matches(*id, object));
        return Ok(Vec::from_iter(found.map(|(id, _)| id)));
    }
    let scan = Scan::start(store).await?;
    let candidates = scan
        .list(|secret| {
            let verdicts: Vec<_> = filters.iter().map(|filter| verdict(secret, filter)).collect();
            if verdicts.contains(&Some(false)) {
                Some(false)
            } else {
                verdicts.into_iter().try_fold(true, |_, one| one)
            }
        })
        .await?;
    require!(
        candidates.iter().filter(|candidate| !candidate.is_sure).count() <= READS_MAX,
        GeneralFailure,
        "Locate would read over {READS_MAX} objects; add a Name or an Object Group"
    );
    scan.select(candidates, &matches).await
}

/// Returns the newest restored object that stores a name.
pub(super) async fn restored(store: &Store, name: &str) -> Result<Option<Id>> {
    let scan = Scan::start(store).await?;
    let candidates = scan
        .list(|secret| {
            (!may_be_restored(&secret.current_version_id, secret.revision)).then_some(false)
        })
        .await?;
    let found = scan.select(candidates, &|_, object| object.names().contains(&name)).await?;
    Ok(found.first().copied())
}

fn unique_name(filters: &[Attribute]) -> Option<&str> {
    filters.iter().find_map(Attribute::as_unique_name)
}

/// A pass over a folder, with a part of the memory budget.
struct Scan<'a> {
    store: &'a Store,
    _slot: Reservation<'a>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    created_unix_ms: u64,
    id: Id,
    /// Whether the object matches without being read.
    is_sure: bool,
}

impl<'a> Scan<'a> {
    async fn start(store: &'a Store) -> Result<Self> {
        // Without a quorum, scans fail here together, instead of one after another.
        store.folder.catch_up().await?;
        Ok(Self { store, _slot: store.scans.reserve(1).await })
    }

    /// Returns the objects that `verdict` does not exclude, newest first.
    async fn list(&self, verdict: impl Fn(&v1::Secret) -> Option<bool>) -> Result<Vec<Candidate>> {
        let (mut found, mut token) = (Vec::new(), String::new());
        let prefix = format!("{}{OBJECTS}", self.store.folder.prefix);
        loop {
            let page = self.store.folder.page(OBJECTS, token).await?;
            for secret in &page.secrets {
                let exists = secret.deletion_unix_ms == 0 && !secret.current_version_id.is_empty();
                let id = secret.name.strip_prefix(&prefix).and_then(Id::parse).filter(|_| exists);
                if let (Some(id), verdict @ (None | Some(true))) = (id, verdict(secret)) {
                    let created_unix_ms = secret.created_unix_ms;
                    found.push(Candidate { created_unix_ms, id, is_sure: verdict.is_some() });
                }
            }
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        found.sort_unstable_by(|a, b| b.cmp(a));
        Ok(found)
    }

    async fn select(
        &self,
        candidates: Vec<Candidate>,
        matches: &(impl Fn(Id, &Object) -> bool + Sync),
    ) -> Result<Vec<Id>> {
        let mut ids = Vec::with_capacity(candidates.len());
        for chunk in candidates.chunks(PARALLEL_READS) {
            let reads: Vec<_> = chunk.iter().map(|one| self.confirm(one, matches)).collect();
            ids.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(ids)
    }

    async fn confirm(
        &self,
        &Candidate { id, is_sure, .. }: &Candidate,
        matches: &(impl Fn(Id, &Object) -> bool + Sync),
    ) -> Result<Option<Id>> {
        let is_match =
            is_sure || self.store.read(id).await?.is_some_and(|(object, _)| matches(id, &object));
        Ok(is_match.then_some(id))
    }
}

/// Tells whether a secret matches a filter, if its summary shows that.
fn verdict(secret: &v1::Secret, filter: &Attribute) -> Option<bool> {
    let stored = |key: &str| secret.custom_metadata.iter().find(|entry| entry.key == key);
    // An administrator may have cleared the metadata.
    stored(OBJECT_TYPE)?;
    let is_same =
        Some(stored(&filter.name).map(|entry| &entry.value) == text(&filter.value).as_ref());
    match filter.name.as_str() {
        OBJECT_TYPE => is_same,
        OBJECT_GROUP if !secret.current_version_id.starts_with(REGROUPED) => {
            text(&filter.value).and(is_same)
        }
        _ => None,
    }
}

/// Returns a value as custom metadata, if it can be that.
fn text(value: &Value) -> Option<String> {
    let text = match value {
        Value::Text(text) => text.as_str(),
        other => match ObjectType::of(other.get()?)? {
            ObjectType::SymmetricKey => "Symmetric Key",
            ObjectType::SecretData => "Secret Data",
            ObjectType::Template => "Template",
        },
    };
    let fits = (1..=SUMMARY_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
    fits.then(|| text.to_owned())
}
