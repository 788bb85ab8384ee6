//! Instances.

use twinkeep_core::create::CreateInstance;
use twinkeep_core::id::{Epoch, InstanceId, InstanceKeyVersion, Revision};
use twinkeep_core::instance::{KeyCount, Settings};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{
    ClusterRecord, Holding, InstanceKind, InstanceRecord, InstanceStatus, Record, RecordKind,
};

use super::{Apply, Stop, check_when_stale, now_ms};

/// Most instances of a cluster, not counting released ones.
const INSTANCES_MAX: u64 = 4096;

impl Apply<'_> {
    pub(super) fn create_instance(
        &mut self,
        new: CreateInstance,
        settings: Settings,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let created_by = actor.ok_or(Refusal::NoActor)?;
        check_when_stale(new.when_stale)?;
        let status = match new.kind {
            InstanceKind::Software if settings.awaits_enable => InstanceStatus::Uninitialized,
            InstanceKind::Software => InstanceStatus::Connected,
            InstanceKind::Hardware => InstanceStatus::Uninitialized,
            InstanceKind::External => InstanceStatus::Uninitialized,
        };
        if new.id == InstanceId::CLUSTER
            || InstanceRecord::load(self.state, &new.id)?.is_some()
            || !InstanceRecord::holding(self.state, Holding::Name(&new.name), 1)?.is_empty()
        {
            return Err(Refusal::InstanceExists { id: new.id, name: new.name }.into());
        }
        if InstanceRecord::counted(self.state)? >= INSTANCES_MAX {
            let what = "instances in a cluster".to_owned();
            return Err(Refusal::LimitReached { what, max: INSTANCES_MAX }.into());
        }
        let record_key = InstanceRecord::instance_key(&new.id, InstanceKeyVersion::FIRST);
        if !super::is_fresh(&new.sealed, RecordKind::InstanceKey, &InstanceId::CLUSTER, &record_key)
        {
            return Err(Refusal::SealedElsewhere.into());
        }
        let instance = InstanceRecord {
            id: new.id,
            name: new.name,
            kind: new.kind,
            status,
            key_version: InstanceKeyVersion::FIRST,
            created_by,
            created_ms: now_ms(self.state)?,
            revision: Revision::FIRST,
            when_stale: new.when_stale,
            hsm: None,
            reason: None,
            settings: Settings { aws_region: new.aws_region, ..settings },
        };
        if cluster.rules().counts_keys() {
            KeyCount { instance: new.id, keys: 0 }.store(self.state);
        }
        // From the second epoch, an instance's key is derived from the epoch key.
        if cluster.epoch == Epoch::FIRST {
            new.sealed.store(self.state);
        }
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }
}
