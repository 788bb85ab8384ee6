//! Chooses the `key_id` of a key version, from the history in `kubernetes.state-file`.
//!
//! Kubernetes requires that a `key_id` never returns after another one was reported. A version is
//! `KEY/VERSION` if it is newer than all that were reported of its key, and otherwise
//! `KEY/VERSION/N`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use twinkeep_files::input;

use crate::atomic_file::AtomicFile;

const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct History {
    format: u32,
    /// The key that was reported last.
    key: String,
    /// The newest reported version of each key.
    versions: BTreeMap<String, u32>,
    /// A node that has applied this index knows that key's version.
    pub(super) state_index: u64,
    /// The last `N`.
    #[serde(skip_serializing_if = "Option::is_none")]
    returns: Option<u64>,
    /// The version that was reported last, if its id has an `N`.
    #[serde(skip_serializing_if = "Option::is_none")]
    returned_to: Option<u32>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            format: FORMAT,
            key: String::new(),
            versions: BTreeMap::new(),
            state_index: 0,
            returns: None,
            returned_to: None,
        }
    }
}

impl History {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        // Fails at the start rather than at the next rotation.
        AtomicFile::create(path, 0o600)?;
        Self::read(path)
    }

    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        AtomicFile::check(path)?;
        let text = match input::text(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text?,
        };
        let history = serde_json::from_str::<Self>(&text).ok();
        history.filter(|history| history.format == FORMAT).with_context(|| {
            format!(
                "{} is not a state file of this release; move it away, or use another path",
                path.display()
            )
        })
    }

    pub(super) async fn save(&self, path: &Path) -> anyhow::Result<()> {
        AtomicFile::create(path, 0o600)?.commit(serde_json::to_vec(self)?).await
    }

    /// Returns the version that a current node should have at least, or 0.
    pub(super) fn expected_version(&self, key: &str) -> u32 {
        self.returned_to
            .filter(|_| key == self.key)
            .or_else(|| self.versions.get(key).copied())
            .unwrap_or(0)
    }

    /// Makes a version the current one, and returns whether that changed the `key_id`.
    pub(super) fn advance(&mut self, key: &str, version: u32, state_index: u64) -> bool {
        if key == self.key && version == self.expected_version(key) {
            return false;
        }
        let newest = self.versions.entry(key.to_owned()).or_default();
        if version > *newest {
            (*newest, self.returned_to) = (version, None);
        } else {
            self.returns = Some(self.returns.unwrap_or(0).wrapping_add(1));
            self.returned_to = Some(version);
        }
        (self.key, self.state_index) = (key.to_owned(), state_index);
        true
    }

    pub(super) fn key_id(&self) -> String {
        let (key, version) = (&self.key, self.expected_version(&self.key));
        match self.returned_to.and(self.returns) {
            Some(returns) => format!("{key}/{version}/{returns}"),
            None => format!("{key}/{version}"),
        }
    }
}

/// Tells whether any agent may have given this `key_id` to a version.
pub(super) fn is_id_of(key_id: &str, key: &str, version: u32) -> bool {
    key_id.strip_prefix(&format!("{key}/{version}")).is_some_and(|rest| {
        rest.is_empty() || rest.strip_prefix('/').is_some_and(|n| n.parse::<u64>().is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every sequence of five responses, from two keys with three versions.
    #[test]
    fn no_key_id_is_reported_again_after_another() {
        for sequence in 0..6_u32.pow(5) {
            let (mut history, mut reported) = (History::default(), Vec::<(u32, String)>::new());
            for choice in (0..5).map(|step| sequence / 6_u32.pow(step) % 6) {
                let (key, version) = (if choice < 3 { "a" } else { "b" }, choice % 3 + 1);
                history.advance(key, version, 7);
                let id = history.key_id();
                assert!(is_id_of(&id, key, version), "{id}");
                match reported.last() {
                    Some((last, same)) if *last == choice => assert_eq!(id, *same),
                    _ => assert!(reported.iter().all(|(_, old)| *old != id), "{id}: {reported:?}"),
                }
                reported.push((choice, id));
            }
        }
    }

    #[test]
    fn id_of_another_version_is_refused() {
        for id in ["", "a", "b/1", "a/2/1", "a/11", "a/1/", "a/1/x", "a/1/1/1"] {
            assert!(!is_id_of(id, "a", 1), "{id}");
        }
    }

    #[tokio::test]
    async fn file_has_a_fixed_format_and_others_are_refused() {
        const GOLDEN: &str = r#"{"format":1,"key":"a","versions":{"a":2},"state_index":7}"#;
        const RETURNED: &str = concat!(
            r#"{"format":1,"key":"a","versions":{"a":2},"state_index":7,"#,
            r#""returns":1,"returned_to":1}"#,
        );
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        for (version, text, id) in [(2, GOLDEN, "a/2"), (1, RETURNED, "a/1/1")] {
            let mut history = History::load(&path).unwrap();
            history.advance("a", version, 7);
            history.save(&path).await.unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
            assert_eq!(History::load(&path).unwrap().key_id(), id);
        }
        for bad in ["", "{}", &GOLDEN[..30], &GOLDEN.replace(":1,", ":2,")] {
            std::fs::write(&path, bad).unwrap();
            assert!(History::load(&path).is_err(), "{bad}");
        }
    }
}
