//! Importing and destroying key material.

use std::cmp::Reverse;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::create::CreateKey;
use twinkeep_core::external::KeyLink;
use twinkeep_core::id::{InstanceId, KeyVersionId};
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::index::empty_row;
use twinkeep_core::lifecycle::{Erasure, Fingerprint, LifecycleRefusal, OpenImport};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_core::record::{
    BackendKind, ClusterRecord, KeyRecord, KeyVersionRecord, Origin, Record, RecordKind,
    SealedRecord, Token,
};
use twinkeep_core::state::{Fault, Table};

use super::lifecycle::suspend;
use super::{Apply, Stop, is_fresh, now_ms};

impl Apply<'_> {
    pub(super) fn begin_import(&mut self, new: &OpenImport) -> Result<(), Stop> {
        let now = now_ms(self.state)?;
        let all = OpenImport::list(
            self.state,
            &OpenImport::prefix(new.wrapping_key.instance),
            &[],
            usize::MAX,
        )?;
        let (open, expired): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|import| import.expires_ms > now);
        if open.len() >= OpenImport::MAX {
            let what = "unfinished imports of an instance; finish one, or wait until it expires";
            let displaced = self
                .displaced(&open, new)?
                .ok_or_else(|| Refusal::limit(what, OpenImport::MAX as u64))?;
            self.state.delete(OpenImport::TABLE, &displaced.own_row());
        }
        for import in expired {
            self.state.delete(OpenImport::TABLE, &import.own_row());
        }
        new.store(self.state);
        Ok(())
    }

    /// Chooses the import that makes room for a new one: one whose key accepts no material, or else
    /// the oldest of the key that has the most. A key's only import stays.
    fn displaced<'a>(
        &self,
        open: &'a [OpenImport],
        new: &OpenImport,
    ) -> Result<Option<&'a OpenImport>, Fault> {
        let accepts_material = |key: KeyRecord| {
            key.instance == new.wrapping_key.instance
                && !matches!(key.state, KeyState::PendingDeletion | KeyState::Destroyed)
        };
        for import in open {
            if let Some(id) = import.key
                && !KeyRecord::load(self.state, &id)?.is_some_and(accepts_material)
            {
                return Ok(Some(import));
            }
        }
        let count =
            |key| open.iter().filter(|one| one.key == key).count() + usize::from(new.key == key);
        let spare = open.iter().filter(|one| one.key.is_some() && count(one.key) > 1);
        Ok(spare.min_by_key(|one| (Reverse(count(one.key)), one.expires_ms)))
    }

    /// Deletes an import, or with a token reserves it for that request.
    pub(super) fn claim_import(
        &mut self,
        instance: InstanceId,
        id: KeyVersionId,
        token: Option<Token>,
    ) -> Result<(), Stop> {
        let (now, reserved_for) = (now_ms(self.state)?, token.map(Box::new));
        let open = OpenImport::load(self.state, &(instance, id))?.filter(|import| {
            import.expires_ms > now
                && (import.reserved_for.is_none() || import.reserved_for == reserved_for)
        });
        let import = open.ok_or(LifecycleRefusal::NoImport(id))?;
        if reserved_for.is_some() {
            OpenImport { reserved_for, ..import }.store(self.state);
        } else {
            self.state.delete(OpenImport::TABLE, &import.own_row());
        }
        Ok(())
    }

    pub(super) fn import_key(
        &mut self,
        new: CreateKey,
        fingerprint: &Fingerprint,
        expires_ms: Option<UnixMs>,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        if new.backend != BackendKind::Software || fingerprint.key != new.id {
            return Err(Refusal::SealedElsewhere.into());
        }
        let mut applied = self.create_key(new, Some(Origin::External), actor, cluster)?;
        if let Applied::Key(key) = &mut applied {
            fingerprint.store(self.state);
            key.lifecycle.material_expires_ms = expires_ms;
            self.save_key(key)?;
        }
        Ok(applied)
    }

    pub(super) fn await_import(
        &mut self,
        new: CreateKey,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        // The public key arrives with the material.
        if new.backend != BackendKind::Software || new.public_key.is_some() {
            return Err(Refusal::Malformed.into());
        }
        let placeholder = new.sealed.own_row();
        let mut applied = self.create_key(new, Some(Origin::External), actor, cluster)?;
        if let Applied::Key(key) = &mut applied {
            self.state.delete(SealedRecord::TABLE, &placeholder);
            self.state.put(Table::Cluster, &empty_row(key), Vec::new());
            key.lifecycle.material_deleted = true;
            key.state = KeyState::PendingImport;
            self.save_key(key)?;
        }
        Ok(applied)
    }

    pub(super) fn first_import(
        &mut self,
        key: &mut KeyRecord,
        sealed: &SealedRecord,
        expires_ms: Option<UnixMs>,
        fingerprint: &Fingerprint,
        public_key: Option<Vec<u8>>,
    ) -> Result<(), Stop> {
        // Of two concurrent imports, the second must not replace the first one's material.
        if key.state != KeyState::PendingImport || Fingerprint::load(self.state, &key.id)?.is_some()
        {
            return Err(LifecycleRefusal::State(key.id, key.state).into());
        }
        if fingerprint.key != key.id {
            return Err(Refusal::SealedElsewhere.into());
        }
        if public_key.is_some() != key.spec.is_asymmetric() {
            return Err(Refusal::Malformed.into());
        }
        self.store_imported(key, sealed, expires_ms)?;
        if public_key.is_some() {
            KeyVersionRecord { public_key, ..self.primary(key)? }.store(self.state);
        }
        fingerprint.store(self.state);
        Ok(())
    }

    pub(super) fn reimport(
        &mut self,
        key: &mut KeyRecord,
        sealed: &SealedRecord,
        expires_ms: Option<UnixMs>,
    ) -> Result<(), Stop> {
        self.check_imported(key)?;
        if key.lifecycle.imported.is_empty() {
            self.store_imported(key, sealed, expires_ms)
        } else {
            self.restore_version(key, sealed, expires_ms)
        }
    }

    fn store_imported(
        &mut self,
        key: &mut KeyRecord,
        sealed: &SealedRecord,
        expires_ms: Option<UnixMs>,
    ) -> Result<(), Stop> {
        let place = KeyVersionRecord::material_key(&key.id, key.primary);
        if !is_fresh(sealed, RecordKind::KeyMaterial, &key.instance, &place) {
            return Err(Refusal::SealedElsewhere.into());
        }
        key.lifecycle.material_expires_ms = expires_ms;
        if key.lifecycle.material_deleted {
            sealed.store(self.state);
            self.state.delete(Table::Cluster, &empty_row(key));
            key.lifecycle.material_deleted = false;
            key.state = key.lifecycle.idle_state();
        }
        Ok(())
    }

    pub(super) fn expire_imported(&mut self, key: &mut KeyRecord) -> Result<(), Stop> {
        if key.lifecycle.imported.is_empty() {
            return self.delete_imported(key);
        }
        let now = now_ms(self.state)?;
        self.delete_versions(key, |one| one.expires_ms.is_some_and(|at_ms| at_ms <= now));
        Ok(())
    }

    pub(super) fn delete_imported(&mut self, key: &mut KeyRecord) -> Result<(), Stop> {
        if key.state != KeyState::PendingImport {
            self.check_imported(key)?;
        }
        self.erase(key)?;
        if key.state != KeyState::PendingDeletion {
            suspend(key, KeyState::PendingImport);
        }
        Ok(())
    }

    /// Destroys a key. Its record and version metadata stay, so its id is not reused and grants on
    /// it can be revoked.
    pub(super) fn destroy(&mut self, key: &mut KeyRecord) -> Result<(), Fault> {
        self.erase(key)?;
        for name in std::mem::take(&mut key.lifecycle.aliases).keys() {
            self.index_alias(key.instance, name, None)?;
        }
        key.lifecycle.former_aliases.clear();
        key.lifecycle.imported.clear();
        self.delete_certificate(key.id)?;
        self.unindex_grace(key);
        self.state.delete(Fingerprint::TABLE, &Fingerprint::row(&key.id));
        if let Some(external) = key.lifecycle.external_key_id.clone() {
            self.state.delete(KeyLink::TABLE, &KeyLink::row(&(key.instance, external)));
        }
        self.drop_policy(
            &PolicyLocation { scope: key.instance, target: Target::Key(key.id) },
            key.lifecycle.policy.take().as_deref(),
        )?;
        // For the fingerprint, if the material was erased earlier.
        Erasure { index: self.index }.store(self.state);
        key.lifecycle.hsm_objects_left = self.primary(key)?.backend == BackendKind::Pkcs11;
        key.lifecycle.deletion_ms = Some(now_ms(self.state)?);
        key.lifecycle.rotation = None;
        key.state = KeyState::Destroyed;
        self.count_keys(key.instance, -1)
    }

    /// Deletes the sealed material of all versions.
    fn erase(&mut self, key: &mut KeyRecord) -> Result<(), Fault> {
        if !key.lifecycle.imported.is_empty() {
            self.delete_versions(key, |_| true);
            return Ok(());
        }
        key.lifecycle.material_expires_ms = None;
        if std::mem::replace(&mut key.lifecycle.material_deleted, true) {
            return Ok(());
        }
        let prefix =
            SealedRecord::row(&(RecordKind::KeyMaterial, key.instance, key.id.as_bytes().to_vec()));
        for (row, _) in self.state.scan(SealedRecord::TABLE, &prefix, &[], usize::MAX)? {
            self.state.delete(SealedRecord::TABLE, &row);
        }
        self.state.put(Table::Cluster, &empty_row(key), Vec::new());
        Erasure { index: self.index }.store(self.state);
        Ok(())
    }

    pub(super) fn check_imported(&self, key: &KeyRecord) -> Result<(), Stop> {
        match Fingerprint::load(self.state, &key.id)? {
            Some(_) => Ok(()),
            None => Err(LifecycleRefusal::NotImported(key.id).into()),
        }
    }
}
