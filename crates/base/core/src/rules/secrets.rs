//! The versions and stages of a secret.

use crate::clock::UnixMs;
use crate::id::ValueId;
use crate::name::CallerName;
use crate::outcome::Refusal;
use crate::secret::{
    CUSTOM_METADATA_MAX, CUSTOM_STAGES_MAX, History, MetadataChange, NewVersion, Secret,
    SecretRefusal, SecretSettings, Selection, Stage, VERSIONS_MAX, Version, VersionId,
    VersionState,
};

/// What a change of a secret's versions depends on, besides the secret.
#[derive(Clone, Copy)]
pub struct VersionContext {
    /// The replicated clock.
    pub now_ms: UnixMs,
    /// The later of that and the leader's clock. Readers compare deletion times with their own.
    pub wall_ms: UnixMs,
    /// The default settings of the secret's mount.
    pub defaults: SecretSettings,
    /// Whether the cluster version stores the numbers of versions.
    pub stores_numbers: bool,
}

impl Secret {
    /// Adds a version. Returns the values of those that had to make room.
    pub fn add_version(
        &mut self,
        new: &NewVersion,
        stages: Vec<Stage>,
        created_by: CallerName,
        context: VersionContext,
    ) -> Result<Vec<ValueId>, Refusal> {
        if context.stores_numbers {
            self.store_numbers();
        }
        let settings = self.metadata.settings.with(context.defaults);
        let first = self.versions.is_empty().then(Stage::current);
        self.versions_added = self.versions_added.saturating_add(1);
        let id = match &new.id {
            Some(id) if self.version(id).is_ok() => {
                return Err(SecretRefusal::VersionExists(self.name.clone(), id.clone()).into());
            }
            Some(id) => id.clone(),
            None => loop {
                let id = VersionId::numbered(self.versions_added);
                if self.version(&id).is_err() {
                    break id;
                }
                self.versions_added = self.versions_added.wrapping_add(1);
            },
        };
        self.versions.push(Version {
            id: id.clone(),
            value: new.value.id,
            key: new.key,
            binary: new.binary,
            created_by,
            created_ms: context.now_ms,
            number: context.stores_numbers.then_some(self.versions_added),
            state: VersionState::Active,
            deletion_ms: settings.deletion_ms(context.wall_ms),
        });
        for stage in stages.into_iter().chain(first) {
            self.set_stage(stage, Some(id.clone()))?;
        }
        // Otherwise a secret could never have fewer than two versions.
        if settings.versions_kept() == 1 {
            self.stages.retain(|stage, holder| *stage != Stage::previous() || *holder == id);
        }
        Ok(self.prune(settings.versions_kept()))
    }

    /// Returns the versions whose values a write would erase to make room.
    #[must_use]
    pub fn pushed_out_by(
        &self,
        new: &NewVersion,
        stages: &[Stage],
        defaults: SecretSettings,
    ) -> Vec<&Version> {
        let context = VersionContext { now_ms: 0, wall_ms: 0, defaults, stores_numbers: true };
        let erased = self
            .clone()
            .add_version(new, stages.to_vec(), self.created_by.clone(), context)
            .unwrap_or_default();
        self.versions.iter().filter(|one| erased.contains(&one.value)).collect()
    }

    /// Removes the oldest versions without a stage, and returns their values.
    fn prune(&mut self, kept: usize) -> Vec<ValueId> {
        let excess = self.versions.len().saturating_sub(kept);
        let stages = &self.stages;
        let unstaged =
            self.versions.extract_if(.., |version| !stages.values().any(|id| *id == version.id));
        unstaged.take(excess).filter(Version::has_value).map(|version| version.value).collect()
    }

    /// Fixes the derived numbers of older versions, which would shift when others come and go.
    fn store_numbers(&mut self) {
        let numbers: Vec<_> = self.numbered().map(|(number, _)| number).collect();
        for (version, number) in self.versions.iter_mut().zip(numbers) {
            version.number = Some(number);
        }
    }

    /// Adds a current version from another system, and removes none.
    pub fn import_version(
        &mut self,
        History { number, created_ms, deletion_ms }: History,
        new: Option<&NewVersion>,
        created_by: CallerName,
        now: UnixMs,
    ) -> Result<(), Refusal> {
        let id = VersionId::numbered(number);
        if number <= self.versions_added {
            return Err(SecretRefusal::NumberUsed(self.name.clone(), self.versions_added).into());
        }
        if self.version(&id).is_ok() {
            return Err(SecretRefusal::VersionExists(self.name.clone(), id).into());
        }
        if self.versions.len() >= VERSIONS_MAX {
            return Err(Refusal::limit("versions of a secret", VERSIONS_MAX as u64));
        }
        self.store_numbers();
        self.versions_added = number;
        let version = Version {
            id: id.clone(),
            value: new.map_or(ValueId::from_bytes([0; 16]), |new| new.value.id),
            key: new.map_or(self.key, |new| new.key),
            binary: new.is_some_and(|new| new.binary),
            created_by,
            // A future time would hide the value from the list of exposed secrets.
            created_ms: created_ms.map_or(now, |at| at.min(now)),
            number: Some(number),
            state: if new.is_some() { VersionState::Active } else { VersionState::Destroyed },
            deletion_ms,
        };
        self.versions.push(Version { state: version.state_at(now), ..version });
        self.set_stage(Stage::current(), Some(id))
    }

    /// Changes the state of versions that are not destroyed. Returns the values to erase.
    pub fn set_state(
        &mut self,
        selection: &Selection,
        state: VersionState,
        VersionContext { wall_ms: now, defaults, .. }: VersionContext,
    ) -> Result<Vec<ValueId>, Refusal> {
        selection.ids.iter().try_for_each(|id| self.version(id).map(drop))?;
        let ids: Vec<_> = self.selected(selection).map(|version| version.id.clone()).collect();
        let (settings, mut erased) = (self.metadata.settings.with(defaults), Vec::new());
        for version in
            self.versions.iter_mut().filter(|one| one.has_value() && ids.contains(&one.id))
        {
            match state {
                VersionState::Active => version.deletion_ms = settings.deletion_ms(now),
                VersionState::Deleted => {
                    version.deletion_ms = Some(version.deletion_ms.map_or(now, |at| at.min(now)))
                }
                VersionState::Destroyed => erased.push(version.value),
            }
            version.state = state;
        }
        Ok(erased)
    }

    /// Changes the secret's settings and custom metadata.
    pub fn change_metadata(&mut self, change: MetadataChange) -> Result<(), Refusal> {
        let metadata = &mut self.metadata;
        metadata.settings = metadata.settings.changed(change.settings);
        if change.clear_custom {
            metadata.custom.clear();
        }
        metadata.custom.extend(change.custom);
        metadata.custom.retain(|_, value| !value.is_empty());
        if metadata.custom.len() > CUSTOM_METADATA_MAX {
            return Err(Refusal::limit(
                "entries of custom metadata on a secret",
                CUSTOM_METADATA_MAX as u64,
            ));
        }
        Ok(())
    }

    /// Moves a stage to a version, or removes the stage.
    pub fn set_stage(&mut self, stage: Stage, version: Option<VersionId>) -> Result<(), Refusal> {
        let Some(version) = version else {
            if stage.is_current() {
                return Err(SecretRefusal::NeedsCurrent.into());
            }
            return self
                .stages
                .remove(&stage)
                .map(drop)
                .ok_or_else(|| SecretRefusal::NoStage(self.name.clone(), stage).into());
        };
        self.version(&version)?;
        let is_current = stage.is_current();
        if let Some(before) = self
            .stages
            .insert(stage, version.clone())
            .filter(|before| is_current && *before != version)
        {
            self.stages.insert(Stage::previous(), before);
        }
        if self.stages.keys().filter(|stage| stage.is_custom()).count() > CUSTOM_STAGES_MAX {
            return Err(Refusal::limit(
                "custom stages on a secret; remove one first",
                CUSTOM_STAGES_MAX as u64,
            ));
        }
        Ok(())
    }
}
