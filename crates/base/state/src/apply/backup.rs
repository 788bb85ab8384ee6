//! Commands about scheduled snapshots, continuous backup and restores.

use twinkeep_core::audit::Destination;
use twinkeep_core::backup::{
    BackupChange, BackupEdit, BackupLinks, Backups, ChainEnd, LogBackup, LogReport, Plan, Schedule,
};
use twinkeep_core::id::Incarnation;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{ClusterRecord, Record, RestoreRecord, SealedRecord};
use twinkeep_core::rules::{BucketOwner, check_overlap};

use super::{Apply, Stop, check_revision, is_fresh, next_revision};

impl Apply<'_> {
    pub(super) fn backup(
        &mut self,
        BackupChange { edit, expected }: BackupChange,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let Backups { schedule: old, revision } = Backups::current(self.state)?;
        check_revision(revision, expected)?;
        let schedule = match edit {
            BackupEdit::Set(plan, secret) => {
                if cluster.rules().has_tenants() {
                    let (owner, url) = (BucketOwner::Snapshots, &plan.bucket.url);
                    check_overlap(self.state, owner, url, true, |_| false)??;
                }
                Some(self.set_schedule(old, plan, secret.as_deref())?)
            }
            BackupEdit::Disable => {
                old.iter().for_each(|old| self.delete_schedule_secret(old));
                if old.is_some_and(|old| old.plan.is_continuous()) {
                    LogBackup::delete(self.state);
                }
                None
            }
            BackupEdit::Saved(new) => {
                old.map(|old| Schedule { success: Some(new), failure: None, ..old })
            }
            BackupEdit::SavedWithReceipt(new, objects) => {
                if objects.len() > BackupLinks::OBJECTS_MAX {
                    return Err(Refusal::Malformed.into());
                }
                if let Some(old) = &old {
                    BackupLinks { objects, ..BackupLinks::of(self.state, &old.plan)? }
                        .store(self.state);
                }
                old.map(|old| Schedule { success: Some(new), failure: None, ..old })
            }
            BackupEdit::Failed(new) => old.map(|old| Schedule { failure: Some(new), ..old }),
        };
        Backups { schedule, revision: next_revision(revision)? }.store(self.state);
        Ok(Applied::Cluster)
    }

    /// Stores the leader's progress. The revision of [`Backups`] stays, so that reports never
    /// conflict with an operator's change.
    pub(super) fn log_shipped(
        &mut self,
        LogReport { credential, backup }: LogReport,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let stored = LogBackup::load(self.state, &())?.ok_or(Refusal::StaleLogReport)?;
        let plan = Backups::current(self.state)?.schedule.ok_or(Refusal::StaleLogReport)?.plan;
        let last = |backup: &LogBackup| backup.head.as_ref().map(|head| head.last);
        if plan.credential != credential
            || !(last(&stored)..Some(self.index)).contains(&last(&backup))
        {
            return Err(Refusal::StaleLogReport.into());
        }
        if cluster.rules().has_stamps()
            && let Some(head) =
                backup.head.clone().filter(|head| stored.head.as_ref() != Some(head))
        {
            let restore = RestoreRecord::load(self.state, &())?.map(|restore| restore.id);
            let mut links = BackupLinks::of(self.state, &plan)?;
            links.advance(ChainEnd { restore, head });
            links.store(self.state);
        }
        backup.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn restore_recorded(&mut self, begins: Incarnation) -> Result<Applied, Stop> {
        if let Some(record) = RestoreRecord::load(self.state, &())?.filter(|r| r.begins == begins) {
            RestoreRecord { is_recorded: true, ..record }.store(self.state);
        }
        Ok(Applied::Cluster)
    }

    fn set_schedule(
        &mut self,
        old: Option<Schedule>,
        plan: Plan,
        secret: Option<&SealedRecord>,
    ) -> Result<Schedule, Refusal> {
        let (kind, owner, key) = Destination::secret_id(plan.credential);
        if secret.is_some_and(|secret| !is_fresh(secret, kind, &owner, &key)) {
            return Err(Refusal::SealedElsewhere);
        }
        if !Plan::INTERVAL_S.contains(&plan.interval_s)
            || plan.keep > Plan::KEEP_MAX
            || plan.continuous == Some(false)
        {
            return Err(Refusal::Malformed);
        }
        old.iter().for_each(|old| self.delete_schedule_secret(old));
        secret.iter().for_each(|secret| secret.store(self.state));
        let was_continuous = old.as_ref().is_some_and(|old| old.plan.is_continuous());
        let continued = old.filter(|old| !old.is_paused && old.plan.bucket.url == plan.bucket.url);
        if plan.is_continuous() && !(was_continuous && continued.is_some()) {
            LogBackup { head: None, complete_ms: self.signed_ms, gap: None, failure: None }
                .store(self.state);
        } else if was_continuous && !plan.is_continuous() {
            LogBackup::delete(self.state);
        }
        Ok(match continued {
            Some(old) => Schedule { plan, ..old },
            None => Schedule {
                plan,
                enabled_ms: self.signed_ms,
                enabled_index: self.index,
                is_paused: false,
                success: None,
                failure: None,
            },
        })
    }

    fn delete_schedule_secret(&mut self, schedule: &Schedule) {
        let id = Destination::secret_id(schedule.plan.credential);
        self.state.delete(SealedRecord::TABLE, &SealedRecord::row(&id));
    }
}
