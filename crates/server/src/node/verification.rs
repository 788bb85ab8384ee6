//! Reads the state and the newest snapshot once after each start, to find corruption that no call
//! has touched (ADR 18).
//!
//! A node reads a fixed amount before it starts, and the rest while it serves. Corrupt data is not
//! used meanwhile: every read of a row or chunk verifies its checksum, and no snapshot is built
//! from a state that has not been read to its end.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use twinkeep_storage::snapshot::{CHUNK_BYTES, Snapshot};
use twinkeep_storage::{SnapshotStore, StateDb};

use super::damage;
use crate::identity::DataDir;

/// Rows of one step, which also reads 1 to 2 MiB of the snapshot and takes a few milliseconds.
const STEP_ROWS: usize = 4096;
/// Steps before the node starts: about 130,000 rows, and at least 32 MiB of the snapshot.
const STEPS_BEFORE_START: usize = 32;
/// Pause before a step is repeated after an error other than corruption, such as a lack of file
/// descriptors, and how often.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const RETRIES_MAX: usize = 6;
/// While this file is in the data folder, the node verifies everything before it starts.
const SUSPECT_FILE: &str = "verify-before-start";

/// Keeps a node that has found damage from serving again after a restart. Returns the error.
pub(super) fn remember(data: &DataDir, damage: anyhow::Error) -> anyhow::Error {
    if let Err(error) = data.write(SUSPECT_FILE, b"") {
        tracing::error!(error = format!("{error:#}"), "the damage cannot be recorded");
    }
    damage
}

/// What is left to verify.
#[derive(Clone)]
pub(crate) struct Verification {
    state: Arc<StateDb>,
    /// Weak, so that a snapshot with erased key material is still deleted at once.
    snapshot: Weak<Snapshot>,
    next_chunk: u64,
}

impl Verification {
    /// Verifies the first part, which is everything in a small cluster. Returns the rest. A corrupt
    /// snapshot is skipped, and the node replaces it like a missing one.
    pub(super) fn begin(
        data: &DataDir,
        state: &Arc<StateDb>,
        snapshots: &mut SnapshotStore,
    ) -> anyhow::Result<Option<Self>> {
        loop {
            match Self::begin_with(data, state, snapshots.latest()) {
                Err(error) if snapshots.skip_torn() => {
                    tracing::warn!(error = format!("{error:#}"), "skipping an invalid snapshot");
                }
                result => return result,
            }
        }
    }

    fn begin_with(
        data: &DataDir,
        state: &Arc<StateDb>,
        snapshot: Option<Arc<Snapshot>>,
    ) -> anyhow::Result<Option<Self>> {
        let snapshot = snapshot.as_ref().map(Arc::downgrade).unwrap_or_default();
        let mut rest = Some(Self { state: Arc::clone(state), snapshot, next_chunk: 0 });
        for _ in 0..STEPS_BEFORE_START {
            rest = rest.map_or(Ok(None), Self::step)?;
        }
        let suspect = data.path(SUSPECT_FILE);
        if suspect.exists() {
            while let Some(next) = rest {
                rest = next.step()?;
            }
            std::fs::remove_file(&suspect)
                .with_context(|| format!("cannot remove {}", suspect.display()))?;
        }
        Ok(rest)
    }

    /// Verifies the rest, in at most half of a core's time.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        let mut retries = 0;
        loop {
            let (began, attempt) = (Instant::now(), self.clone());
            match tokio::task::spawn_blocking(|| attempt.step()).await? {
                Ok(Some(rest)) => (self, retries) = (rest, 0),
                Ok(None) => break,
                Err(error) if retries == RETRIES_MAX || error.chain().any(damage::is_damage) => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "verification is delayed");
                    retries += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            }
            tokio::time::sleep(began.elapsed()).await;
        }
        tracing::info!("the state and the newest snapshot are verified");
        Ok(())
    }

    fn step(mut self) -> anyhow::Result<Option<Self>> {
        let snapshot = self.snapshot.upgrade();
        let chunks = snapshot.as_ref().map_or(0, |snapshot| snapshot.manifest().chunks());
        // Every file ends with a short chunk, and even a small state has dozens of files.
        let mut bytes = 0;
        while let Some(snapshot) = &snapshot
            && self.next_chunk < chunks
            && bytes < CHUNK_BYTES
        {
            let chunk = snapshot.chunk(self.next_chunk);
            bytes += chunk.context("the newest snapshot cannot be prepared for transfer")?.len();
            self.next_chunk += 1;
        }
        let has_rows = self.state.verify_next(STEP_ROWS).context("the state cannot be used")?;
        Ok((self.next_chunk < chunks || has_rows).then_some(self))
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{ClusterId, NodeId};
    use twinkeep_core::state::{Fault, Table, Write as _};
    use twinkeep_storage::Identity;
    use twinkeep_storage::state::Applied;

    use super::*;

    #[test]
    fn small_snapshot_with_many_files_is_verified_before_the_start() {
        let home = tempfile::tempdir().unwrap();
        let owner = Identity { cluster: ClusterId::from_bytes([1; 16]), node: NodeId::FIRST };
        let state = Arc::new(StateDb::open(&home.path().join("state"), owner).unwrap());
        let folder = home.path().join("snapshots");
        let mut snapshots = SnapshotStore::open(&folder, owner.cluster).unwrap();
        // Each snapshot adds a file for each table.
        for index in 1..=3_u64 {
            let mut transaction = state.begin();
            for table in Table::ALL {
                transaction.put(*table, &index.to_be_bytes(), vec![0]);
            }
            state.commit(transaction, &Applied { index, meta: Vec::new() }).unwrap();
            snapshots.build(&state, owner, 1, |_| Ok::<_, Fault>(vec![0; 64])).unwrap();
        }
        assert!(snapshots.latest().unwrap().manifest().chunks() > STEPS_BEFORE_START as u64);
        let data = DataDir::open(&home.path().join("data")).unwrap();
        assert!(Verification::begin(&data, &state, &mut snapshots).unwrap().is_none());
    }

    #[tokio::test]
    async fn damage_beyond_the_first_part_is_found_while_the_node_serves() {
        let home = tempfile::tempdir().unwrap();
        let owner = Identity { cluster: ClusterId::from_bytes([1; 16]), node: NodeId::FIRST };
        let state = Arc::new(StateDb::open(&home.path().join("state"), owner).unwrap());
        let mut transaction = state.begin();
        let mut noise = vec![0; (STEPS_BEFORE_START + 2) << 20];
        twinkeep_crypto::random::fill(&mut noise).unwrap();
        for (row, value) in noise.chunks(1 << 19).enumerate() {
            transaction.put(Table::Keys, &row.to_be_bytes(), value.to_vec());
        }
        state.commit(transaction, &Applied { index: 1, meta: Vec::new() }).unwrap();
        let folder = home.path().join("snapshots");
        let mut snapshots = SnapshotStore::open(&folder, owner.cluster).unwrap();
        snapshots.build(&state, owner, 1, |_| Ok::<_, Fault>(vec![0; 64])).unwrap();
        let data = DataDir::open(&home.path().join("data")).unwrap();
        let mut begin = || Verification::begin(&data, &state, &mut snapshots);
        begin().unwrap().expect("a rest").finish().await.unwrap();

        // This file comes after the table files.
        let folder = std::fs::read_dir(folder).unwrap().next().unwrap().unwrap().path();
        std::fs::remove_file(folder.join("CURRENT")).unwrap();
        let found = begin().unwrap().expect("a rest").finish().await.unwrap_err();
        let error = damage::add_heal_hint(remember(&data, found));
        assert!(error.to_string().contains("start this node again"), "{error}");
        assert!(begin().unwrap().is_none(), "the next start verifies everything");
        assert!(snapshots.latest().is_none() && !data.path(SUSPECT_FILE).exists());
    }
}
