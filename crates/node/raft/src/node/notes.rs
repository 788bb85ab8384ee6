//! Persists what a node should remember after a crash, but need not: its sync lease, the age of its
//! state, its watermark and its peers' acknowledgements.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use twinkeep_storage::Note;

use super::Shared;
use crate::blocking::blocking;
use crate::observe::observe;

const WRITE_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    pub(super) fn watermark_note(&self) -> Option<Bytes> {
        self.replication.watermark().map(|mark| Bytes::from_owner(mark.index.to_be_bytes()))
    }

    /// Runs for as long as Raft does.
    pub(super) async fn persist_notes(self: Arc<Self>) {
        let mut written = [None, None, None, None];
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            sleep(WRITE_INTERVAL).await;
            let stamp = self.fresh.stamp().map(|stamp| stamp.encode());
            let watermark = self.watermark_note();
            // Commits to the state are not synced. A power cut must not leave a state that is older
            // than these two say.
            if let Err(error) = blocking(|| self.state.flush()) {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "the state cannot be synced; its age is not persisted");
                continue;
            }
            let _turn = self.fresh.persisting.lock();
            let stamp = stamp.filter(|_| !self.fresh.is_given_up());
            let notes = [
                (Note::SyncLease, self.leases.holder.held().map(|lease| lease.encode().into())),
                (Note::Freshness, stamp.map(Bytes::from)),
                (Note::Acknowledged, self.boot.ledger.take_unpersisted()),
                (Note::Watermark, watermark),
            ];
            let mut changed = Vec::new();
            for ((note, bytes), written) in notes.into_iter().zip(&mut written) {
                if let Some(bytes) = bytes.filter(|bytes| written.as_ref() != Some(bytes)) {
                    *written = Some(bytes.clone());
                    changed.push((note, bytes));
                }
            }
            if changed.is_empty() {
                continue;
            }
            if let Err(error) = self.disk.save_notes_then(changed, Box::new(|_| ())) {
                // A log failure stops the node and is reported there.
                return tracing::debug!(%error, "notes were not persisted");
            }
        }
    }
}
