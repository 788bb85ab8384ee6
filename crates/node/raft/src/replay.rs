//! Applies the log of a continuous backup to the state of a saved snapshot. Offline only.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_state::apply::{Trust, signed_ms};
use twinkeep_storage::StateDb;

use crate::codec::Applied;
use crate::recovery::{RecoveryError, commit};
use crate::state_machine::apply_one;
use crate::types::{Entry, Payload};

/// Where a replay stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// After the last entry.
    End,
    /// After the entry with this index.
    Index(u64),
    /// Before the first batch that a data node signed after this time. Other entries do not count,
    /// because the witness can propose anything.
    Time(UnixMs),
}

/// Applies the entries that the state does not hold yet, in one transaction. Returns whether it
/// stopped at `until`.
///
/// # Errors
/// [`RecoveryError::Missing`] when an entry is missing, and other variants when the state fails.
/// Nothing was applied then.
pub fn replay(
    state: &StateDb,
    entries: Vec<Entry>,
    until: Until,
    trust: &Trust,
    verifier: &dyn SignatureVerifier,
) -> Result<bool, RecoveryError> {
    let marker = state.applied()?.ok_or(RecoveryError::Empty)?;
    let mut applied = Applied::decode(&marker.meta)?;
    let is_last = |index: u64| matches!(until, Until::Index(last) if index >= last);
    let (mut transaction, mut index) = (state.begin(), marker.index);
    let mut has_stopped = is_last(index);
    for entry in entries {
        if has_stopped {
            break;
        }
        if entry.log_id.index <= index {
            continue;
        }
        if entry.log_id.index != index + 1 {
            return Err(RecoveryError::Missing(index + 1));
        }
        if let (Until::Time(last_ms), Payload::Normal(batch)) = (until, &entry.payload)
            && signed_ms(&transaction, &batch.0, trust, verifier)? > Some(last_ms)
        {
            has_stopped = true;
            break;
        }
        apply_one(&mut transaction, &mut applied, entry, trust, verifier)?;
        index += 1;
        has_stopped = is_last(index);
    }
    if index > marker.index {
        commit(state, transaction, &applied)?;
    }
    Ok(has_stopped)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;
    use twinkeep_core::clock::now_ms;
    use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
    use twinkeep_core::record::Record as _;
    use twinkeep_state::command::{Batch, Command, Proposal, SignedBatch};
    use twinkeep_storage::Identity;
    use twinkeep_testkit::records::{cluster_record, node_record};

    use super::*;
    use crate::types::{LeaderId, LogId, SignedBytes};

    const TRUST: Trust = Trust { cluster: ClusterId::from_bytes([1; 16]), genesis_key: [2; 32] };
    const VALID: [u8; 64] = [3; 64];

    struct FixedSignature;

    impl SignatureVerifier for FixedSignature {
        fn verify(&self, _: &[u8; 32], _: &[u8], signature: &[u8; 64]) -> bool {
            *signature == VALID
        }
    }

    /// A state that holds entry 10.
    struct Saved {
        state: StateDb,
        _folder: TempDir,
    }

    impl Saved {
        fn new() -> Self {
            let folder = TempDir::new().unwrap();
            let identity = Identity { cluster: TRUST.cluster, node: NodeId::FIRST };
            let state = StateDb::open(&folder.path().join("state"), identity).unwrap();
            let mut transaction = state.begin();
            cluster_record(TRUST.cluster, TRUST.genesis_key, [4; 32]).store(&mut transaction);
            node_record(1).store(&mut transaction);
            let applied = Applied { last_log_id: Some(log_id(10)), ..Applied::default() };
            commit(&state, transaction, &applied).unwrap();
            Self { state, _folder: folder }
        }

        /// Returns whether the replay stopped, the applied index, and the replicated clock.
        fn replay(&self, entries: Vec<Entry>, until: Until) -> (bool, u64, UnixMs) {
            let stopped = replay(&self.state, entries, until, &TRUST, &FixedSignature).unwrap();
            let index = self.state.applied().unwrap().unwrap().index;
            (stopped, index, now_ms(&self.state.latest()).unwrap())
        }
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, index)
    }

    /// An entry that is dated `unix_ms`, and advances the clock to that time.
    fn entry(index: u64, unix_ms: UnixMs, signature: [u8; 64]) -> Entry {
        let commands = vec![Proposal::new(None, Command::Clock { unix_ms })];
        let batch = Batch { not_after_ms: Batch::expiry(unix_ms, 0), commands }.to_bytes();
        let (incarnation, epoch, signer) = (Incarnation::FIRST, Epoch::FIRST, NodeId::FIRST);
        let signed = SignedBatch { incarnation, epoch, signer, batch, signature };
        let payload = Payload::Normal(SignedBytes(signed.to_bytes().into()));
        Entry { log_id: log_id(index), payload }
    }

    fn ticks(indexes: &[u64]) -> Vec<Entry> {
        indexes.iter().map(|index| entry(*index, index * 100, VALID)).collect()
    }

    #[test]
    fn replay_skips_applied_entries_and_includes_the_named_index() {
        let saved = Saved::new();
        assert_eq!(saved.replay(ticks(&[9, 10]), Until::End), (false, 10, 0));
        assert_eq!(saved.replay(ticks(&[11]), Until::Index(10)), (true, 10, 0));
        assert_eq!(saved.replay(ticks(&[10, 11]), Until::Index(12)), (false, 11, 1100));
        assert_eq!(saved.replay(ticks(&[12, 13]), Until::Index(12)), (true, 12, 1200));
        assert_eq!(saved.replay(ticks(&[12, 13, 14]), Until::End), (false, 14, 1400));
    }

    #[test]
    fn missing_entry_is_refused_and_nothing_is_applied() {
        let saved = Saved::new();
        let refused = replay(&saved.state, ticks(&[11, 13]), Until::End, &TRUST, &FixedSignature);
        assert!(matches!(refused, Err(RecoveryError::Missing(12))), "{refused:?}");
        assert_eq!(saved.replay(Vec::new(), Until::End), (false, 10, 0));
    }

    #[test]
    fn unsigned_entry_does_not_move_the_point() {
        let entries = vec![
            entry(11, 9000, [0; 64]),
            entry(12, 1200, VALID),
            entry(13, 1201, VALID),
            entry(14, 1100, VALID),
        ];
        assert_eq!(Saved::new().replay(entries, Until::Time(1200)), (true, 12, 1200));
    }
}
