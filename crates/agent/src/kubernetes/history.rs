//! The newest version of each key that the plug-in has reported, kept in `kubernetes.state-file`.
//!
//! Kubernetes requires that a `key_id` never returns after another one was reported.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use twinkeep_pki::input;

use crate::atomic_file::AtomicFile;

const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    format: u32,
    /// The key that was reported last.
    key: String,
    versions: BTreeMap<String, u32>,
    /// A node that has applied this index knows that key's version.
    pub(super) state_index: u64,
}

impl Default for History {
    fn default() -> Self {
        Self { format: FORMAT, key: String::new(), versions: BTreeMap::new(), state_index: 0 }
    }
}

impl History {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        // Fails at the start rather than at the next rotation.
        AtomicFile::create(path, 0o600)?;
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

    /// Returns the history after reporting a version, or why it must not be reported.
    pub(super) fn after(&self, key: &str, version: u32, state_index: u64) -> anyhow::Result<Self> {
        let (newest, mut next) = (self.versions.get(key).copied().unwrap_or(0), self.clone());
        if version > newest {
            next.versions.insert(key.to_owned(), version);
            return Ok(Self { key: key.to_owned(), state_index, ..next });
        }
        ensure!(
            key == self.key,
            "{key} was replaced by {}; to use it again, run `twinkeep key rotate {key}`",
            self.key
        );
        ensure!(
            version == newest,
            "the node has version {version} of {key}, but Kubernetes has seen {newest}; if the \
             cluster was restored, run `twinkeep key rotate {key}`"
        );
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every sequence of five responses, from two keys with three versions.
    #[test]
    fn no_key_id_is_reported_again_after_another() {
        for sequence in 0..6_u32.pow(5) {
            let (mut history, mut reported) = (History::default(), Vec::new());
            for choice in (0..5).map(|step| sequence / 6_u32.pow(step) % 6) {
                let (key, version) = (if choice < 3 { "a" } else { "b" }, choice % 3 + 1);
                let is_allowed = reported.last() == Some(&(key, version))
                    || reported.iter().all(|&(other, old)| other != key || old < version);
                let next = history.after(key, version, 7);
                assert_eq!(next.is_ok(), is_allowed, "{key}/{version} after {reported:?}");
                if let Ok(next) = next {
                    history = next;
                    reported.push((key, version));
                }
            }
        }
    }

    #[tokio::test]
    async fn file_has_a_fixed_format_and_others_are_refused() {
        const GOLDEN: &str = r#"{"format":1,"key":"a","versions":{"a":2},"state_index":7}"#;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let history = History::load(&path).unwrap().after("a", 2, 7).unwrap();
        history.save(&path).await.unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), GOLDEN);
        assert_eq!(History::load(&path).unwrap(), history);
        for bad in ["", "{}", &GOLDEN[..30], &GOLDEN.replace(":1,", ":2,")] {
            std::fs::write(&path, bad).unwrap();
            assert!(History::load(&path).is_err(), "{bad}");
        }
    }
}
