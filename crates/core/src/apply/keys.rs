//! Keys.

use super::{
    Apply, Done, Stop, check_when_stale, is_fresh, needs_version, next_revision, now_ms, refuse,
};
use crate::clock::UnixMs;
use crate::command::MinVersion;
use crate::create::CreateKey;
use crate::id::{InstanceId, KeyId, KeyVersionId, KeyVersionNumber, Revision};
use crate::instance::KeyCount;
use crate::key::{KeyEvent, KeyState};
use crate::lifecycle::{Due, Hold, Lifecycle};
use crate::name::{CallerName, Description};
use crate::outcome::{Applied, Refusal};
use crate::record::{
    BackendKind, ClusterRecord, ClusterVersion, InstanceKind, InstanceRecord, KeyRecord,
    KeyVersionRecord, Origin, Record, RecordKind, SealedRecord,
};
use crate::rules::numbering::next_key_version;
use crate::state::Fault;

impl Apply<'_> {
    /// Records a key. Keys in an HSM and imported keys come with an `origin`.
    pub(super) fn create_key(
        &mut self,
        new: CreateKey,
        origin: Option<Origin>,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Done {
        let Some(created_by) = actor else { return refuse(Refusal::NoActor) };
        if let Err(refusal) = check_when_stale(new.when_stale, cluster) {
            return refuse(refusal);
        }
        if let Err(refusal) = needs_version(cluster, new.min_version()) {
            return refuse(refusal);
        }
        let kind = match (origin, new.backend) {
            (None, _) => InstanceKind::Software,
            (Some(Origin::KeyManager), _) => InstanceKind::External,
            (Some(Origin::External), BackendKind::Software)
                if cluster.version >= ClusterVersion::LIFECYCLE =>
            {
                InstanceKind::Software
            }
            (Some(_), _) => InstanceKind::Hardware,
        };
        let Some(instance) =
            InstanceRecord::load(self.state, &new.instance)?.filter(|found| found.kind == kind)
        else {
            return refuse(Refusal::NoInstance(new.instance));
        };
        if let Err(refusal) = instance
            .check_active()
            .map_err(Refusal::from)
            .and(instance.check_key_quota(self.state)?)
        {
            return refuse(refusal);
        }
        if KeyRecord::load(self.state, &new.id)?.is_some() {
            return refuse(Refusal::KeyExists(new.id));
        }
        if !new.spec.usages().contains(&new.usage) {
            return refuse(Refusal::UsageMismatch { spec: new.spec, usage: new.usage });
        }
        let history = new.setup.as_ref().and_then(|setup| setup.history.as_ref());
        let number = history.map_or(KeyVersionNumber::FIRST, |history| history.primary);
        let material = KeyVersionRecord::material_key(&new.id, number);
        if !is_fresh(&new.sealed, RecordKind::KeyMaterial, &new.instance, &material) {
            return refuse(Refusal::SealedElsewhere);
        }
        let now = now_ms(self.state)?;
        let mut version = KeyVersionRecord {
            key: new.id,
            number,
            id: new.version,
            backend: new.backend,
            public_key: new.public_key,
            created_ms: now,
            created_index: self.index,
            origin,
        };
        let mut key = KeyRecord {
            id: new.id,
            instance: new.instance,
            spec: new.spec,
            usage: new.usage,
            state: KeyState::Enabled,
            primary: number,
            description: new.description,
            created_by,
            created_ms: now,
            updated_ms: now,
            revision: Revision::FIRST,
            when_stale: new.when_stale,
            lifecycle: Lifecycle::default(),
        };
        if let Some(setup) = new.setup
            && let Err(stop) = self.set_up(&mut key, &mut version, *setup)
        {
            return Stop::done(Err(stop));
        }
        new.sealed.store(self.state);
        version.store(self.state);
        key.store(self.state);
        self.count_keys(key.instance, 1)?;
        Ok(Ok(Applied::Key(Box::new(key))))
    }

    pub(super) fn move_key(&mut self, id: &KeyId, event: KeyEvent, expected: Revision) -> Done {
        self.change_key(id, expected, |key| {
            key.state = key.state.on(event).map_err(Refusal::IllegalTransition)?;
            Ok(())
        })
    }

    pub(super) fn describe_key(
        &mut self,
        id: &KeyId,
        description: Description,
        expected: Revision,
    ) -> Done {
        self.change_key(id, expected, |key| {
            key.description = description;
            Ok(())
        })
    }

    pub(super) fn rotate_key(
        &mut self,
        id: &KeyId,
        version: KeyVersionId,
        public_key: Option<Vec<u8>>,
        sealed: &SealedRecord,
        expected: Revision,
        cluster: &ClusterRecord,
    ) -> Done {
        if let Err(refusal) = needs_version(cluster, ClusterVersion::ROTATION) {
            return refuse(refusal);
        }
        let instance = InstanceRecord::load(self.state, &sealed.instance)?;
        if instance.is_none_or(|instance| instance.kind != InstanceKind::Software) {
            return refuse(Refusal::NoInstance(sealed.instance));
        }
        let now = now_ms(self.state)?;
        let key = KeyRecord::load(self.state, id)?;
        let primary = key.map(|key| self.primary(&key)).transpose()?;
        let next = primary.and_then(|primary| next_key_version(cluster, &primary));
        let rotated = self.change_key(id, expected, |key| {
            restart_rotation_period(key, now);
            key.primary = next.ok_or(Refusal::SealedElsewhere)?;
            let material = KeyVersionRecord::material_key(id, key.primary);
            let fits = is_fresh(sealed, RecordKind::KeyMaterial, &key.instance, &material);
            if fits { Ok(()) } else { Err(Refusal::SealedElsewhere) }
        })?;
        if let Ok(Applied::Key(key)) = &rotated {
            sealed.store(self.state);
            let version = KeyVersionRecord {
                key: *id,
                number: key.primary,
                id: version,
                backend: BackendKind::Software,
                public_key,
                created_ms: key.updated_ms,
                created_index: self.index,
                origin: None,
            };
            version.store(self.state);
        }
        Ok(rotated)
    }

    /// Changes a key's record if it is at the expected revision and the change is legal.
    fn change_key(
        &mut self,
        id: &KeyId,
        expected: Revision,
        change: impl FnOnce(&mut KeyRecord) -> Result<(), Refusal>,
    ) -> Done {
        let Some(mut key) = KeyRecord::load(self.state, id)? else {
            return refuse(Refusal::NoKey(*id));
        };
        if key.revision != expected {
            let found = Some(key.revision);
            return refuse(Refusal::RevisionMismatch { expected: Some(expected), found });
        }
        if let Err(refusal) = change(&mut key) {
            return refuse(refusal);
        }
        self.touch(&mut key)?;
        self.save_key(&key)?;
        Ok(Ok(Applied::Key(Box::new(key))))
    }

    /// Stores a changed key and updates the due-time index.
    pub(super) fn save_key(&mut self, key: &KeyRecord) -> Result<(), Fault> {
        let before =
            KeyRecord::load(self.state, &key.id)?.as_ref().map(Due::of).unwrap_or_default();
        let after = Due::of(key);
        key.store(self.state);
        if before == after {
            return Ok(());
        }
        for due in before.iter().filter(|due| !after.contains(due)) {
            self.state.delete(Due::TABLE, &due.own_row());
        }
        after.iter().for_each(|due| due.store(self.state));
        self.end_needless_hold()
    }

    /// Updates an instance's key count, if it has one.
    pub(super) fn count_keys(&mut self, instance: InstanceId, change: i64) -> Result<(), Fault> {
        if let Some(count) = KeyCount::load(self.state, &instance)? {
            KeyCount { instance, keys: count.keys.saturating_add_signed(change) }.store(self.state);
        }
        Ok(())
    }

    pub(super) fn end_needless_hold(&mut self) -> Result<(), Fault> {
        if Hold::load(self.state, &())?.is_some() && !Hold::is_needed(self.state)? {
            self.state.delete(Hold::TABLE, &Hold::row(&()));
        }
        Ok(())
    }

    pub(super) fn touch(&self, key: &mut KeyRecord) -> Result<(), Fault> {
        key.revision = next_revision(key.revision)?;
        key.updated_ms = now_ms(self.state)?;
        Ok(())
    }
}

/// Counts the period of automatic rotation from a new primary version.
pub(super) fn restart_rotation_period(key: &mut KeyRecord, now: UnixMs) {
    if let Some(rotation) = &mut key.lifecycle.rotation {
        rotation.last_ms = now;
    }
}
