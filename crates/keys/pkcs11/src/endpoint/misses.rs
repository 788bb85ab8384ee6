//! The keys that an agent was asked to use and did not find.

use std::collections::BTreeSet;

use tokio::sync::watch;
use twinkeep_core::id::KeyVersionId;

/// Most keys that are noted between two looks. Several, so that one which is really gone does not
/// hide one that is overlooked.
const MISSES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Misses(watch::Sender<BTreeSet<KeyVersionId>>);

impl Misses {
    pub(super) fn note(&self, key: KeyVersionId) {
        self.0.send_if_modified(|keys| keys.len() < MISSES_MAX && keys.insert(key));
    }

    pub(super) async fn until_any(&self) {
        // Fails only without a sender, which this is.
        let _ = self.0.subscribe().wait_for(|keys| !keys.is_empty()).await;
    }

    pub(super) fn take(&self) -> BTreeSet<KeyVersionId> {
        self.0.send_replace(BTreeSet::new())
    }
}
