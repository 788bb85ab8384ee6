//! Finds the key version of a `CKA_ID` after a rotation or a moved alias.
//!
//! An id is a hash, so the search computes the ids of each key that has or had a shown alias.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;

use crate::Result;
use crate::agent::Agent;
use crate::config::Instance;
use crate::object::{self, ID_BYTES, PublicKey};
use crate::search::{Listed, PAGES_MAX, Page};

/// Each costs a call.
const DESCRIBED_MAX: usize = 256;
/// Of a certificate chain.
const ISSUERS_MAX: usize = 4;

/// A key id, a version and a label.
type Source = (String, u32, String);

#[derive(Deserialize)]
struct Identity {
    grants: Vec<Grant>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Grant {
    key_id: String,
}

#[derive(Deserialize)]
struct Described {
    key: Listed,
}

/// Returns the source of an id. `current` has aliases with the keys that they refer to now.
pub(crate) fn find(
    agent: &Agent,
    instance: &Instance,
    id: &[u8],
    current: &[(String, PublicKey)],
) -> Result<Option<Source>> {
    if id.len() != ID_BYTES {
        return Ok(None);
    }
    let search = Search { agent, instance, id };
    for (alias, key) in current {
        if let Some(found) = search.among_versions(&key.key_id, key.key_version, alias) {
            return Ok(Some(found));
        }
    }
    match search.among_known_keys(current)? {
        None => search.among_listed_keys(),
        found => Ok(found),
    }
}

struct Search<'a> {
    agent: &'a Agent,
    instance: &'a Instance,
    id: &'a [u8],
}

impl Search<'_> {
    /// Tries the shown keys and those of the caller's grants, since many callers may list nothing.
    fn among_known_keys(&self, current: &[(String, PublicKey)]) -> Result<Option<Source>> {
        let name = &self.instance.name;
        let identity: Identity = self.agent.call("GetCallerIdentity", name, &json!({}))?;
        let granted = identity.grants.iter().map(|grant| &grant.key_id).filter(|id| !id.is_empty());
        let known: BTreeSet<_> =
            current.iter().map(|(_, key)| &key.key_id).chain(granted).collect();
        for key_id in known.into_iter().take(DESCRIBED_MAX) {
            let request = json!({"keyId": key_id});
            let described = self.agent.try_call::<Described>("DescribeKey", key_id, &request)?;
            if let Some(found) = described.and_then(|described| self.among_aliases(&described.key))
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn among_listed_keys(&self) -> Result<Option<Source>> {
        let (name, mut token) = (&self.instance.name, String::new());
        for _ in 0..PAGES_MAX {
            let request =
                json!({"instanceId": name, "state": "KEY_STATE_ENABLED", "pageToken": token});
            let Some(page) = self.agent.try_call::<Page>("ListKeys", name, &request)? else {
                break;
            };
            let found = page.keys.iter().find_map(|key| self.among_aliases(key));
            token = page.next_page_token;
            if found.is_some() || token.is_empty() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn among_aliases(&self, key: &Listed) -> Option<Source> {
        let newest = key.primary_version.as_ref().filter(|_| key.is_usable())?.number;
        let aliases = key.aliases.iter().chain(&key.former_aliases);
        let mut aliases = aliases.filter_map(|alias| alias.strip_prefix("alias/"));
        aliases.find_map(|alias| self.among_versions(&key.key_id, newest, alias))
    }

    fn among_versions(&self, key_id: &str, newest: u32, alias: &str) -> Option<Source> {
        let shows_alias = self.instance.shows(alias);
        (1..=newest).rev().find_map(|version| {
            let numbered = format!("{alias}@{version}");
            let is_shown = shows_alias || self.instance.shows(&numbered);
            let has_id = |label: &str| object::id(key_id, version, label) == self.id;
            let is_source = |label: &&str| {
                is_shown
                    && (has_id(label)
                        || (1..=ISSUERS_MAX)
                            .any(|depth| has_id(&format!("{label} issuer {depth}"))))
            };
            let label = [alias, &numbered].into_iter().find(is_source)?;
            Some((key_id.to_owned(), version, label.to_owned()))
        })
    }
}
