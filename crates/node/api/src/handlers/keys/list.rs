//! ListKeys.

use twinkeep_core::arn::KeyUuid;
use twinkeep_core::id::KeyId;
use twinkeep_core::key::{KeySpec, KeyState, KeyUsage};
use twinkeep_core::lifecycle::{keys_of, live_keys_of};
use twinkeep_core::policy::Subject;
use twinkeep_core::record::{KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_core::tag::Tags;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::Row;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Keys;
use crate::handlers::sorted::{SortedList, Sorting};
use crate::handlers::{convert, instances};

const SEARCH_BYTES_MAX: usize = 256;

/// Which keys a list shows; `None` takes all.
#[derive(Default, PartialEq)]
struct Filter {
    spec: Option<KeySpec>,
    usage: Option<KeyUsage>,
    state: Option<KeyState>,
    tags: Tags,
    /// In lower case.
    search: String,
}

impl Filter {
    fn of(request: &v1::ListKeysRequest) -> Result<Self, CallError> {
        check("search", request.search.len(), SEARCH_BYTES_MAX, "search for a part of it")?;
        Ok(Self {
            spec: KeySpec::optional("spec", request.spec)?,
            usage: KeyUsage::optional("usage", request.usage)?,
            state: KeyState::optional("state", request.state)?,
            tags: field::tags(&request.tags)?,
            search: request.search.to_lowercase(),
        })
    }

    fn matches_search(&self, key: &KeyRecord) -> bool {
        let has = |text: &str| text.to_lowercase().contains(&self.search);
        has(key.description.as_str())
            || has(&key.id.to_string())
            || self.search.contains(&KeyUuid::of(key.id).to_string())
            || key.lifecycle.aliases.keys().any(|alias| has(&alias.to_string()))
    }

    fn takes(&self, key: &KeyRecord) -> bool {
        self.spec.is_none_or(|spec| spec == key.spec)
            && self.usage.is_none_or(|usage| usage == key.usage)
            && self.state.map_or(key.state != KeyState::Destroyed, |state| state == key.state)
            && (self.search.is_empty() || self.matches_search(key))
            && self.tags.iter().all(|(name, new_key)| {
                key.lifecycle
                    .tags
                    .get(name)
                    .is_some_and(|value| new_key.as_str().is_empty() || value == new_key)
            })
    }
}

/// Returns the size of the parts of a key that its owner chooses.
fn text_bytes(key: &KeyRecord) -> usize {
    let tags = key.lifecycle.tags.iter().map(|(name, value)| [name.as_str(), value.as_str()]);
    let aliases = key.lifecycle.aliases.keys().map(|alias| alias.as_str());
    tags.flatten().chain(aliases).chain([key.description.as_str()]).map(str::len).sum()
}

impl Handle<op::ListKeys> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListKeysRequest,
    ) -> Result<v1::ListKeysResponse, CallError> {
        let filter = Filter::of(request)?;
        let size = field::page_size(request.page_size)?;
        let instance = instances::named_or_only(call, &request.instance_id)?;
        let authorized = call.on_instance(instance)?;
        let instance = authorized.resource().id;
        let tokens = call.page_tokens(self.changes.custody(), instance);
        let with_destroyed = filter.state == Some(KeyState::Destroyed);
        let chunk = |after: Option<KeyId>, limit: usize| -> Result<Vec<_>, CallError> {
            let (view, mut rows) = (self.changes.control().view(), Vec::new());
            let ids_of = if with_destroyed { keys_of } else { live_keys_of };
            let ids = ids_of(&*view, instance, after, limit)?;
            for (&id, key) in ids.iter().zip(KeyRecord::load_each(&*view, &ids)?) {
                let row = match key.filter(|key| call.allows(Subject::Key(key))) {
                    Some(key) if filter.takes(&key) => Row::Shown(key),
                    Some(_) => Row::Excluded,
                    None => Row::Hidden,
                };
                rows.push((id, row));
            }
            Ok(rows)
        };
        let (page, sorted) = match Sorting::of(request.order, request.include_total)? {
            Some(sorting) => {
                let list = SortedList {
                    call,
                    tokens: &tokens,
                    instance,
                    sorting,
                    prefix: "",
                    with_destroyed,
                    takes: &|key: &KeyRecord| filter.takes(key),
                    is_filtered: filter != Filter::default(),
                };
                list.page(&request.page_token, size, text_bytes).await?
            }
            None => {
                let after = tokens.read(&request.page_token)?;
                (page::scan(after, size, Some(&tokens), text_bytes, chunk).await?, None)
            }
        };
        // Not through the cache of versions: a long list would fill it, and then pay for an
        // eviction with each key.
        let versions: Vec<_> = page.shown.iter().map(|key| (key.id, key.primary)).collect();
        let primaries = KeyVersionRecord::load_each(&*self.changes.control().view(), &versions)?;
        let shown = |(key, primary): (&KeyRecord, Option<KeyVersionRecord>)| match primary {
            Some(primary) => Ok(convert::key(key, &primary, authorized.resource())),
            None => Err(CallError::Missing(format!("{} version {}", key.id, key.primary))),
        };
        Ok(v1::ListKeysResponse {
            keys: page.shown.iter().zip(primaries).map(shown).collect::<Result<_, _>>()?,
            next_page_token: page.next_token,
            sorted,
            state_index: 0,
        })
    }
}
