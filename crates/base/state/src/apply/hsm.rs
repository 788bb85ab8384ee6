//! Hardware instances, the two-step creation of their keys, and HSM auto-unseal.

use twinkeep_core::create::CreateKey;
use twinkeep_core::hsm::{Assignment, HsmChange, HsmCluster, HsmRefusal};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId, Revision};
use twinkeep_core::instance::InstanceRefusal;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{
    BackendKind, ClusterRecord, InstanceEvent, InstanceKind, InstanceRecord, InstanceStatus,
    KeyRecord, KeyVersionRecord, NodeRecord, Origin, Record, RecordKind, Reservation, SealKind,
    SealRecord, SealedRecord, UsageCounter, rules,
};
use twinkeep_core::rules::numbering::next_key_version;
use twinkeep_core::rules::pod_ranges;

use super::keys::restart_rotation_period;
use super::{Apply, Stop, check_revision, is_fresh, next_revision, now_ms};

impl From<HsmRefusal> for Stop {
    fn from(refusal: HsmRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl Apply<'_> {
    pub(super) fn hsm(
        &mut self,
        change: HsmChange,
        actor: Option<CallerName>,
        cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        match change {
            HsmChange::Move { event: InstanceEvent::Succeed, .. } => Err(Refusal::Malformed.into()),
            HsmChange::Move { instance, expected, event, reason } => {
                let moved = self.moved(instance, expected, event)?;
                self.unplug(InstanceRecord { reason, ..moved })
            }
            HsmChange::Connected { instance, expected, connection, credential } => {
                let moved = self.moved(instance, expected, InstanceEvent::Succeed)?;
                self.plug(moved, connection, &credential)
            }
            HsmChange::Reserve { instance, key, version, ttl_ms } => {
                let expires_ms = now_ms(self.state)?.max(self.signed_ms).saturating_add(ttl_ms);
                self.reserve(Reservation { instance, key, version, expires_ms, index: self.index })
            }
            HsmChange::AddKey { reserved, new, origin } => {
                self.add_key(&reserved, new, origin, actor, &cluster)
            }
            HsmChange::AddVersion { reserved, expected, sealed } => {
                self.add_version(&reserved, expected, &sealed, &cluster)
            }
            HsmChange::Abandon { key, version } => self.abandon(key, version),
            HsmChange::AddUsage { more, expected } => self.add_usage(more, expected),
            HsmChange::SetSeal { seal, expected } => self.set_seal(seal, expected, cluster),
            HsmChange::Assign { instance, expected, assignment } => {
                self.assign_hsm(instance, expected, assignment)
            }
        }
    }

    fn assign_hsm(
        &mut self,
        id: InstanceId,
        expected: Revision,
        assignment: Assignment,
    ) -> Result<Applied, Stop> {
        let mut instance = self.hardware(id)?;
        check_revision(instance.revision, expected)?;
        if instance.is_released() {
            return Err(InstanceRefusal::Released(id).into());
        }
        instance.settings.connection_revision.get_or_insert(expected);
        instance.revision = next_revision(expected)?;
        instance.settings.hsm_assignment = Some(Box::new(assignment));
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn hardware(&self, id: InstanceId) -> Result<InstanceRecord, Stop> {
        let instance = InstanceRecord::load(self.state, &id)?.ok_or(Refusal::NoInstance(id))?;
        match instance.kind {
            InstanceKind::Hardware => Ok(instance),
            InstanceKind::Software | InstanceKind::External => {
                Err(HsmRefusal::NotHardware(id).into())
            }
        }
    }

    fn check_connected(&self, instance: InstanceId) -> Result<(), Stop> {
        match self.hardware(instance)?.status {
            InstanceStatus::Connected => Ok(()),
            status => Err(HsmRefusal::Status { instance, status }.into()),
        }
    }

    /// Returns an instance as it is after an event; stores nothing.
    fn moved(
        &self,
        instance: InstanceId,
        expected: Revision,
        event: InstanceEvent,
    ) -> Result<InstanceRecord, Stop> {
        let mut found = self.hardware(instance)?;
        check_revision(found.revision, expected)?;
        if found.is_released() {
            return Err(InstanceRefusal::Released(instance).into());
        }
        found.settings.connection_revision = None;
        let illegal = HsmRefusal::Status { instance, status: found.status };
        let status = found.status.on(event).ok_or(illegal)?;
        Ok(InstanceRecord { status, revision: next_revision(expected)?, reason: None, ..found })
    }

    pub(super) fn plug(
        &mut self,
        mut instance: InstanceRecord,
        mut connection: HsmCluster,
        credential: &SealedRecord,
    ) -> Result<Applied, Stop> {
        if credential.own_row() != credential_row(instance.id) {
            return Err(Refusal::SealedElsewhere.into());
        }
        let nodes = NodeRecord::all(self.state)?;
        let held = instance.addresses_to_avoid(self.state, &nodes)?;
        instance.reserve_sites(&mut connection.access.sites, &nodes, &held)?;
        let pod_ranges = pod_ranges(self.state)?;
        let sites = connection.access.sites.iter_mut();
        sites
            .filter(|site| pod_ranges.contains(&site.vswitch))
            .for_each(|site| site.addresses.clear());
        if !instance.is_hsm_assigned(&connection.access) {
            // A cluster administrator has connected it elsewhere, which replaces the assignment
            // unless that was withdrawn.
            instance.settings.hsm_assignment.take_if(|assigned| !assigned.sites.is_empty());
        }
        instance.hsm = Some(Box::new(connection));
        credential.store(self.state);
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn unplug(&mut self, mut instance: InstanceRecord) -> Result<Applied, Stop> {
        for site in instance.hsm.iter_mut().flat_map(|hsm| &mut hsm.access.sites) {
            site.addresses.clear();
        }
        self.state.delete(SealedRecord::TABLE, &credential_row(instance.id));
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn reserve(&mut self, new: Reservation) -> Result<Applied, Stop> {
        self.check_connected(new.instance)?;
        if let Some(standing) = Reservation::load(self.state, &new.version)? {
            return Ok(Applied::Reserved(Box::new(standing)));
        }
        let now = now_ms(self.state)?;
        // From cluster version 16, the leader's sweep removes other instances' expired ones.
        let all = match rules(self.state)?.has_indexes() {
            true => Reservation::of_instance(self.state, new.instance)?,
            false => Reservation::list(self.state, Reservation::PREFIX, &[], usize::MAX)?,
        };
        let (open, lapsed): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|old| old.expires_ms > now);
        let own = || open.iter().filter(|old| old.instance == new.instance);
        if new.is_lasting(now)
            && own().filter(|old| old.is_lasting(now)).count() >= Reservation::LASTING_MAX
        {
            let what = "unfinished imports of an instance; finish one, or wait until it expires"
                .to_owned();
            return Err(Refusal::LimitReached { what, max: Reservation::LASTING_MAX as u64 }.into());
        }
        if own().count() >= Reservation::OPEN_MAX {
            let what = "keys of an instance that are being created or imported".to_owned();
            return Err(Refusal::LimitReached { what, max: Reservation::OPEN_MAX as u64 }.into());
        }
        for old in lapsed {
            Reservation::remove(self.state, &old.version)?;
        }
        new.save(self.state)?;
        Ok(Applied::Reserved(Box::new(new)))
    }

    fn check_reserved(&self, reserved: &Reservation) -> Result<(), Stop> {
        if Reservation::load(self.state, &reserved.version)? != Some(*reserved) {
            return Err(HsmRefusal::NotReserved(reserved.version).into());
        }
        self.check_connected(reserved.instance)
    }

    fn add_key(
        &mut self,
        reserved: &Reservation,
        new: CreateKey,
        origin: Origin,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        self.check_reserved(&Reservation {
            instance: new.instance,
            key: new.id,
            version: new.version,
            ..*reserved
        })?;
        let version = new.version;
        let applied = self.create_key(new, Some(origin), actor, cluster)?;
        Reservation::remove(self.state, &version)?;
        Ok(applied)
    }

    fn add_version(
        &mut self,
        reserved: &Reservation,
        expected: Revision,
        sealed: &SealedRecord,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        self.check_reserved(reserved)?;
        let key = KeyRecord::load(self.state, &reserved.key)?
            .filter(|key| key.instance == reserved.instance);
        let mut key = key.ok_or(Refusal::NoKey(reserved.key))?;
        check_revision(key.revision, expected)?;
        key.primary =
            next_key_version(cluster, &self.primary(&key)?).ok_or(Refusal::SealedElsewhere)?;
        let material = KeyVersionRecord::material_key(&key.id, key.primary);
        if !is_fresh(sealed, RecordKind::KeyMaterial, &key.instance, &material) {
            return Err(Refusal::SealedElsewhere.into());
        }
        self.touch(&mut key)?;
        let version = KeyVersionRecord {
            key: key.id,
            number: key.primary,
            id: reserved.version,
            backend: BackendKind::Pkcs11,
            public_key: None,
            created_ms: key.updated_ms,
            created_index: self.index,
            origin: Some(Origin::Hsm),
        };
        Reservation::remove(self.state, &reserved.version)?;
        sealed.store(self.state);
        version.store(self.state);
        restart_rotation_period(&mut key, version.created_ms);
        self.save_key(&key)?;
        Ok(Applied::Key(Box::new(key)))
    }

    fn abandon(&mut self, key: KeyId, version: KeyVersionId) -> Result<Applied, Stop> {
        let versions = KeyVersionRecord::list(self.state, key.as_bytes(), &[], usize::MAX)?;
        if versions.iter().any(|recorded| recorded.id == version) {
            return Err(HsmRefusal::InUse(key).into());
        }
        let taken = Reservation::load(self.state, &version)?;
        Reservation::remove(self.state, &version)?;
        Ok(taken.map_or(Applied::Cluster, |taken| Applied::Reserved(Box::new(taken))))
    }

    fn add_usage(&mut self, more: UsageCounter, expected: u64) -> Result<Applied, Stop> {
        let before =
            UsageCounter::load(self.state, &more.version)?.map_or(0, |counter| counter.encryptions);
        if before != expected {
            return Err(HsmRefusal::Recounted.into());
        }
        UsageCounter { encryptions: before.saturating_add(more.encryptions), ..more }
            .store(self.state);
        Ok(Applied::Cluster)
    }

    fn set_seal(
        &mut self,
        new: Option<(SealRecord, SealedRecord)>,
        expected: Revision,
        mut cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        check_revision(cluster.revision, expected)?;
        self.check_no_ceremony()?;
        let seals = SealRecord::all(self.state)?;
        let is_by_hsm = |seal: &SealRecord| matches!(seal.kind, SealKind::Hsm(_));
        let fits = |(seal, root): &(SealRecord, SealedRecord)| {
            is_by_hsm(seal)
                && seals.iter().all(|old| old.id != seal.id)
                && is_fresh(root, RecordKind::RootKey, &InstanceId::CLUSTER, &seal.id.0)
        };
        if !new.as_ref().is_none_or(fits) {
            return Err(Refusal::SealedElsewhere.into());
        }
        for old in seals.iter().filter(|seal| is_by_hsm(seal)) {
            let root = (RecordKind::RootKey, InstanceId::CLUSTER, old.id.0.to_vec());
            self.state.delete(SealedRecord::TABLE, &SealedRecord::row(&root));
            self.state.delete(SealRecord::TABLE, &old.own_row());
        }
        if let Some((seal, root)) = new {
            seal.store(self.state);
            root.store(self.state);
        }
        cluster.revision = next_revision(expected)?;
        cluster.store(self.state);
        Ok(Applied::Cluster)
    }
}

pub(super) fn credential_row(instance: InstanceId) -> Vec<u8> {
    SealedRecord::row(&(
        RecordKind::BackendCredential,
        instance,
        InstanceRecord::CREDENTIAL_KEY.to_vec(),
    ))
}
