//! Stages a new root key, switches to it, re-wraps the records and retires the old keys.
//!
//! The switch and the re-wrap overwrite sealed records, so the switch and the retirement each
//! request a full erasure.

use std::collections::BTreeSet;

use twinkeep_core::admission::Approval;
use twinkeep_core::id::{Epoch, InstanceId};
use twinkeep_core::lifecycle::{Erasure, FullErasure};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{
    Admission, ClusterRecord, CommandKey, Record, RecordKind, SealKind, SealRecord, SealedRecord,
};
use twinkeep_core::root::{
    Canceller, Handout, Handover, Progress, RootChange, RootOrder, RootRefusal, RootRotationRecord,
    RootState, Staged, Wrapped,
};
use twinkeep_core::state::{Fault, Table};

use super::{Apply, Stop, is_fresh, next_revision, now_ms};

impl From<RootRefusal> for Stop {
    fn from(refusal: RootRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl Apply<'_> {
    pub(super) fn change_root(
        &mut self,
        change: RootChange,
        cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        match change {
            RootChange::Stage { staged, replaces } => self.stage_root(&staged, replaces.as_ref()),
            RootChange::Cancel { number, by } => self.cancel_root(number, &by),
            RootChange::Switch { handover, confirmations } => {
                self.switch_root(handover, confirmations, cluster)
            }
            RootChange::Rewrap { records, left } => self.rewrap(records, left, cluster.epoch),
            RootChange::Retire => self.retire_keys(cluster.epoch),
        }?;
        Ok(Applied::Cluster)
    }

    /// Refuses a change of the nodes or seals, which the staged order does not know of.
    pub(super) fn check_no_ceremony(&self) -> Result<(), Stop> {
        match Staged::current(self.state)? {
            Some(_) => Err(RootRefusal::InProgress.into()),
            None => Ok(()),
        }
    }

    fn stage_root(&mut self, new: &Staged, replaces: Option<&CommandKey>) -> Result<(), Stop> {
        let (order, root) = (&new.handout.order, RootState::current(self.state)?);
        order.check(&new.approvals, &*self.state, now_ms(self.state)?, self.verifier)??;
        match (Staged::current(self.state)?, replaces) {
            (None, None) if root.last_order.checked_add(1) == Some(order.number) => {}
            (None, None) => return Err(RootRefusal::Outdated.into()),
            (None, Some(_)) => return Err(RootRefusal::NotStaged.into()),
            (Some(old), Some(key))
                if old.handout.order == *order && old.handout.keys.command_key == *key =>
            {
                if old.starter != new.starter {
                    return Err(RootRefusal::NotYours.into());
                }
            }
            (Some(_), _) => return Err(RootRefusal::InProgress.into()),
        }
        if !self.has_all_keys(new)? {
            return Err(Refusal::SealedElsewhere.into());
        }
        self.stage_reset(new)?;
        new.store(self.state);
        RootState { last_order: order.number, ..root }.store(self.state);
        Ok(self.delete_rows(Admission::TABLE, &[])?)
    }

    /// Tells whether a ceremony has new seals as ordered, the root key under each, and the keys of
    /// the next epoch and of all stored ones.
    fn has_all_keys(&self, staged: &Staged) -> Result<bool, Fault> {
        let Staged { handout: Handout { order, keys, .. }, seals, sealed, .. } = staged;
        let has = |kind, key: &[u8]| {
            let is_match =
                |record: &&SealedRecord| is_fresh(record, kind, &InstanceId::CLUSTER, key);
            sealed.iter().filter(is_match).count() == 1
        };
        let mut ids: BTreeSet<_> =
            SealRecord::all(self.state)?.iter().map(|seal| seal.id).collect();
        let others = sealed.iter().filter(|record| record.kind != RecordKind::EpochKey).count();
        let epochs = self.epochs_with(keys.command_key.epoch)?;
        Ok(order.from.epoch.next() == Some(keys.command_key.epoch)
            && are_as_ordered(seals, order)
            && seals.iter().all(|seal| ids.insert(seal.id) && has(RecordKind::RootKey, &seal.id.0))
            && others == seals.len()
            && epochs.iter().all(|epoch| has(RecordKind::EpochKey, epoch)))
    }

    /// Returns the record keys of the stored epoch keys and of a new one.
    fn epochs_with(&self, new: Epoch) -> Result<BTreeSet<Vec<u8>>, Fault> {
        let stored = self.epoch_keys()?.into_iter().map(|record| record.record_key);
        Ok(stored.chain([new.get().to_be_bytes().to_vec()]).collect())
    }

    fn epoch_keys(&self) -> Result<Vec<SealedRecord>, Fault> {
        let prefix = SealedRecord::kind_prefix(RecordKind::EpochKey);
        SealedRecord::list(self.state, &prefix, &[], usize::MAX)
    }

    /// Also cancels a ceremony that has expired, which erases its shares.
    fn cancel_root(&mut self, number: u64, by: &Canceller) -> Result<(), Stop> {
        let staged = Staged::load(self.state, &())?
            .filter(|staged| staged.handout.order.number == number)
            .ok_or(RootRefusal::NotStaged)?;
        let order = &staged.handout.order;
        let is_allowed = match by {
            Canceller::Starter(caller) => *caller == staged.starter,
            Canceller::Approver(Approval { operator, signature }) => {
                staged.approvals.iter().any(|approval| approval.operator == *operator)
                    && order.approvers.member(operator).is_some_and(|approver| {
                        self.verifier.verify(
                            &approver.signing_key,
                            &order.cancellation(),
                            signature,
                        )
                    })
            }
        };
        if !is_allowed {
            return Err(RootRefusal::NotYours.into());
        }
        self.state.delete(Staged::TABLE, &staged.own_row());
        Erasure { index: self.index }.store(self.state);
        Ok(())
    }

    fn switch_root(
        &mut self,
        handover: Handover,
        confirmations: Vec<Approval>,
        mut cluster: ClusterRecord,
    ) -> Result<(), Stop> {
        if cluster.command_keys.contains(&handover.to) {
            return Ok(());
        }
        let at_ms = now_ms(self.state)?;
        let Staged {
            handout: Handout { order, keys, .. }, approvals, seals, sealed, reset, ..
        } = Staged::load(self.state, &())?
            .filter(|staged| staged.handout.keys.command_key == handover.to)
            .ok_or(RootRefusal::NotStaged)?;
        order.check(&approvals, &*self.state, at_ms, self.verifier)??;
        if !handover.is_signed_by(&order.from.public, cluster.id, self.verifier) {
            return Err(Refusal::Unsigned.into());
        }
        order.check_confirmations(&keys, &confirmations, self.verifier)?;

        self.replace_keyring(&seals, &sealed, keys.command_key.epoch)?;
        let mut root = RootState::current(self.state)?;
        if let Some(reset) = reset {
            cluster.roots = reset.cas.roots.clone();
            self.reset_trust(reset)?;
            root.exposed_before = Some(self.index);
        }
        cluster.epoch = keys.command_key.epoch;
        cluster.command_keys = vec![keys.command_key.clone()];
        cluster.operators.clone_from(&order.operators.members);
        cluster.approvals_min = order.operators.threshold;
        cluster.revision = next_revision(cluster.revision)?;
        cluster.store(self.state);

        let index = self.index;
        root.switch = Some((index, at_ms));
        root.rewrap = Some(Progress { done: 0, left: None });
        root.store(self.state);
        RootRotationRecord { order, approvals, keys, confirmations, handover, index, at_ms }
            .store(self.state);
        self.state.delete(Staged::TABLE, &Staged::row(&()));
        self.delete_rows(Admission::TABLE, &[])?;
        FullErasure::request(self.state, index);
        Ok(())
    }

    /// Replaces the seals, the root key and the epoch keys. An epoch that was retired since the
    /// ceremony was staged does not come back.
    fn replace_keyring(
        &mut self,
        seals: &[SealRecord],
        sealed: &[SealedRecord],
        epoch: Epoch,
    ) -> Result<(), Fault> {
        let epochs = self.epochs_with(epoch)?;
        self.delete_rows(SealRecord::TABLE, &[])?;
        self.delete_sealed(RecordKind::RootKey)?;
        seals.iter().for_each(|seal| seal.store(self.state));
        for record in sealed {
            if record.kind == RecordKind::RootKey || epochs.contains(&record.record_key) {
                record.store(self.state);
            }
        }
        Ok(())
    }

    fn rewrap(&mut self, records: Vec<Wrapped>, left: u64, epoch: Epoch) -> Result<(), Stop> {
        let root = RootState::current(self.state)?;
        let mut done = root.rewrap.ok_or(RootRefusal::NotRewrapping)?.done;
        for record in records {
            done = done.saturating_add(record.replace(self.state, epoch)?.into());
        }
        RootState { rewrap: Some(Progress { done, left: Some(left) }), ..root }.store(self.state);
        Ok(())
    }

    /// Relies on the proposer's scan: since the switch, no command could add an outdated record.
    fn retire_keys(&mut self, current: Epoch) -> Result<(), Stop> {
        let root = RootState::current(self.state)?;
        root.rewrap.ok_or(RootRefusal::NotRewrapping)?;
        for record in self.epoch_keys()? {
            if record.record_key != current.get().to_be_bytes() {
                self.state.delete(SealedRecord::TABLE, &record.own_row());
            }
        }
        self.delete_sealed(RecordKind::InstanceKey)?;
        RootState { rewrap: None, ..root }.store(self.state);
        FullErasure::request(self.state, self.index);
        Ok(())
    }

    /// Deletes all sealed records of a kind.
    pub(super) fn delete_sealed(&mut self, kind: RecordKind) -> Result<(), Fault> {
        self.delete_rows(SealedRecord::TABLE, &SealedRecord::kind_prefix(kind))
    }

    pub(super) fn delete_rows(&mut self, table: Table, prefix: &[u8]) -> Result<(), Fault> {
        for (row, _) in self.state.scan(table, prefix, &[], usize::MAX)? {
            self.state.delete(table, &row);
        }
        Ok(())
    }
}

/// Tells whether there is exactly one seal for people, of the ordered kind, and an HSM seal if the
/// order has one.
fn are_as_ordered(seals: &[SealRecord], order: &RootOrder) -> bool {
    let (by_hsm, manual): (Vec<_>, Vec<_>) =
        seals.iter().map(|seal| &seal.kind).partition(|kind| matches!(kind, SealKind::Hsm(_)));
    let is_ordered = match (manual.as_slice(), &order.holders) {
        ([SealKind::Passphrase { .. }], None) => true,
        ([SealKind::Shamir { threshold, shares }], Some(holders)) => {
            (*threshold, usize::from(*shares)) == (holders.threshold, holders.members.len())
        }
        _ => false,
    };
    is_ordered && by_hsm.len() == usize::from(order.hsm_seal)
}
