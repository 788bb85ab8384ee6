//! Aliases and their indexes.

use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::lifecycle::{
    ALIASES_MAX, AliasName, AliasTargets, AliasTimes, InstanceAlias, LifecycleRefusal, used_aliases,
};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{KeyRecord, Record, rules, shared_name};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, now_ms};

impl Apply<'_> {
    pub(super) fn add_alias(&mut self, key: &mut KeyRecord, name: AliasName) -> Result<(), Stop> {
        if InstanceAlias::load(self.state, &(key.instance, name.clone()))?.is_some() {
            return Err(LifecycleRefusal::AliasExists(name).into());
        }
        check_room(key)?;
        let now = now_ms(self.state)?;
        self.index_alias(key.instance, &name, Some(key.id))?;
        key.lifecycle.former_aliases.retain(|former| *former != name);
        key.lifecycle.aliases.insert(name, AliasTimes { created_ms: now, updated_ms: now });
        Ok(())
    }

    pub(super) fn move_alias(&mut self, key: &mut KeyRecord, name: AliasName) -> Result<(), Stop> {
        let missing = || LifecycleRefusal::NoAlias(name.clone());
        let current =
            InstanceAlias::load(self.state, &(key.instance, name.clone()))?.ok_or_else(missing)?;
        if current.key == key.id {
            return Ok(());
        }
        let mut old = KeyRecord::load(self.state, &current.key)?.ok_or_else(missing)?;
        let times = old.lifecycle.aliases.remove(&name).ok_or_else(missing)?;
        if (old.usage, old.spec.is_asymmetric()) != (key.usage, key.spec.is_asymmetric()) {
            return Err(LifecycleRefusal::AliasKind(name).into());
        }
        check_room(key)?;
        self.remember_alias(&mut old, &name)?;
        self.touch(&mut old)?;
        self.save_key(&old)?;
        self.index_alias(key.instance, &name, Some(key.id))?;
        key.lifecycle.former_aliases.retain(|former| *former != name);
        key.lifecycle.aliases.insert(name, AliasTimes { updated_ms: old.updated_ms, ..times });
        Ok(())
    }

    pub(super) fn remove_alias(
        &mut self,
        key: &mut KeyRecord,
        name: AliasName,
    ) -> Result<(), Stop> {
        if key.lifecycle.aliases.remove(&name).is_none() {
            return Err(LifecycleRefusal::NoAlias(name).into());
        }
        self.remember_alias(key, &name)?;
        Ok(self.index_alias(key.instance, &name, None)?)
    }

    /// Records an alias that a key has lost, and drops the oldest one beyond the limit.
    pub(super) fn remember_alias(
        &self,
        key: &mut KeyRecord,
        name: &AliasName,
    ) -> Result<(), Fault> {
        if rules(self.state)?.has_access_rules() {
            let former = &mut key.lifecycle.former_aliases;
            former.push(name.clone());
            former.drain(..former.len().saturating_sub(ALIASES_MAX));
        }
        Ok(())
    }

    /// Points both indexes at a key, or removes the alias from them.
    pub(super) fn index_alias(
        &mut self,
        instance: InstanceId,
        name: &AliasName,
        key: Option<KeyId>,
    ) -> Result<(), Fault> {
        if InstanceAlias::load(self.state, &(instance, name.clone()))?.is_some()
            && rules(self.state)?.has_login_delegation()
        {
            used_aliases::insert(self.state, instance, name)?;
        }
        let mut keys =
            AliasTargets::load(self.state, name)?.map(|targets| targets.keys).unwrap_or_default();
        let (row, entry) = (AliasTargets::row(name), key.map(|key| (instance, key)));
        shared_name::set_entry(self.state, (&row[..], &mut keys), (instance, entry), |one| one.0)?;
        if keys.is_empty() {
            self.state.delete(AliasTargets::TABLE, &row);
        } else {
            AliasTargets { name: name.clone(), keys }.store(self.state);
        }
        match key {
            Some(key) => InstanceAlias { instance, name: name.clone(), key }.store(self.state),
            None => self
                .state
                .delete(InstanceAlias::TABLE, &InstanceAlias::row(&(instance, name.clone()))),
        }
        Ok(())
    }
}

fn check_room(key: &KeyRecord) -> Result<(), Refusal> {
    if key.lifecycle.aliases.len() < ALIASES_MAX {
        return Ok(());
    }
    Err(Refusal::LimitReached { what: "aliases of a key".to_owned(), max: ALIASES_MAX as u64 })
}
