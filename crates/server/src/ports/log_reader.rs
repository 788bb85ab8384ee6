//! Reads committed log entries for the continuous backup, and encrypts them like a saved snapshot.

use std::error::Error;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Instant;

use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::id::{Epoch, Incarnation};
use twinkeep_core::root::RootLabel;
use twinkeep_keyring::Keyring;
use twinkeep_keyring::saved::SnapshotInfo;
use twinkeep_pipeline::ports::{ClusterError, ControlError, ControlPlane as _, LogPart};
use twinkeep_raft::{CommandSigner as _, Committed};

use super::control::Control;
use super::custody::NodeCustody;

/// Bytes of entries after which a part is full.
const PART_BYTES: usize = 4 << 20;

/// Reads one node's log.
#[derive(Clone)]
pub(crate) struct LogReader {
    pub(crate) control: Arc<Control>,
    pub(crate) custody: Arc<NodeCustody>,
    pub(crate) incarnation: Incarnation,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LogReader {
    /// Implements [`twinkeep_pipeline::ports::ClusterControl::read_log`].
    pub(crate) async fn read(
        &self,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<LogPart, ClusterError> {
        let keyring = self.custody.keyring().map_err(|_| ControlError::Sealed)?;
        // Before the read index, which then covers every write acknowledged before this time.
        let now_ms = self.clock.unix_ms();
        let (index, is_confirmed) = match self.read_index(deadline).await {
            Ok(index) => (index, true),
            // The other nodes may have stopped already. Applied entries are committed.
            Err(_) if self.control.is_stopping() => (self.control.applied_index(), false),
            Err(error) => return Err(error.into()),
        };
        let reader = self.clone();
        let read = move || reader.part(&keyring, after, index, now_ms);
        let part = tokio::task::spawn_blocking(read).await.map_err(failed)??;
        Ok(LogPart { complete_ms: part.complete_ms.filter(|_| is_confirmed), ..part })
    }

    /// Returns an applied index that covers every acknowledged write.
    async fn read_index(&self, deadline: Instant) -> Result<u64, ControlError> {
        let index = self.control.node().read_index(deadline.into()).await;
        let index = index.map_err(|_| ControlError::NoLeader)?;
        self.control.wait_applied(index, deadline).await?;
        Ok(index)
    }

    fn part(
        &self,
        keyring: &Keyring,
        after: Option<u64>,
        index: u64,
        now_ms: UnixMs,
    ) -> Result<LogPart, ClusterError> {
        let read = after.map(|after| self.control.node().read_committed(after, index, PART_BYTES));
        let (after, Committed { last, has_changes, framed }) =
            after.zip(read.transpose().map_err(failed)?.flatten()).unwrap_or_else(|| {
                let last = self.control.applied_index();
                (last, Committed { last, has_changes: false, framed: Vec::new() })
            });
        // After the read: an old root key must not encrypt the switch or any later entry.
        let epoch = keyring.epoch();
        if self.control.epoch().map_err(ControlError::Fault)? != epoch
            || self.custody.epoch().is_some_and(|now| now != epoch)
        {
            return Err(ControlError::EpochChanged.into());
        }
        let root = (epoch > Epoch::FIRST).then(|| RootLabel::of(&keyring.command_key()));
        let about = SnapshotInfo {
            cluster: keyring.cluster(),
            incarnation: self.incarnation,
            index: last,
            saved_ms: now_ms,
            root,
        };
        let payload = encrypt(keyring, &about, &framed).map_err(failed)?;
        let (key, complete_ms) = (keyring.audit_key(), (last >= index).then_some(now_ms));
        Ok(LogPart { epoch, root, key, after, last, has_changes, complete_ms, payload })
    }
}

fn encrypt(keyring: &Keyring, about: &SnapshotInfo, plaintext: &[u8]) -> io::Result<Vec<u8>> {
    let mut writer = keyring.save(about, Vec::new())?;
    writer.write_all(plaintext)?;
    writer.finish()
}

fn failed(error: impl Error + Send + Sync + 'static) -> ClusterError {
    ClusterError::Failed(Box::new(error))
}
