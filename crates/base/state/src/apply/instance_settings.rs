//! Commands that manage instances and the network. Each makes all its checks before it writes.

use twinkeep_core::hsm::{HsmCluster, HsmRefusal};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::instance::{
    self, InstanceChange, InstanceEdit, InstanceRefusal, KeyCount, Placement, Properties, Release,
    Settings, Terms,
};
use twinkeep_core::lifecycle::{DAY_MS, DELETION_DAYS};
use twinkeep_core::name::{CallerName, InstanceName};
use twinkeep_core::network::{self, Network, NetworkEdit, NetworkRefusal};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{
    ClusterRecord, Holding, InstanceEvent, InstanceKind, InstanceRecord, InstanceStatus, Record,
    SealedRecord,
};
use twinkeep_core::tag::TAGS_MAX;

use super::{Apply, Stop, check_revision, next_revision, now_ms};

impl From<InstanceRefusal> for Stop {
    fn from(refusal: InstanceRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl Apply<'_> {
    pub(super) fn edit_network(
        &mut self,
        edit: NetworkEdit,
        expected: Revision,
    ) -> Result<Applied, Stop> {
        let network = Network::current(self.state)?;
        check_revision(network.revision, expected)?;
        let dependents = network.dependents(self.state, &edit)?;
        let edited = network.edited(edit, &network::members(self.state)?, &dependents)?;
        Network { revision: next_revision(expected)?, ..edited }.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn manage_instance(
        &mut self,
        change: InstanceChange,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        match change {
            InstanceChange::Create { new, awaits_enable, terms } => self.create_instance(
                new,
                Settings { awaits_enable, terms, ..Settings::default() },
                actor,
                cluster,
            ),
            InstanceChange::Edit { instance, edit, expected } => {
                self.edit_instance(instance, edit, expected)
            }
        }
    }

    fn edit_instance(
        &mut self,
        id: InstanceId,
        edit: InstanceEdit,
        expected: Revision,
    ) -> Result<Applied, Stop> {
        let mut instance = InstanceRecord::load(self.state, &id)?.ok_or(Refusal::NoInstance(id))?;
        check_revision(instance.revision, expected)?;
        if !matches!(edit, InstanceEdit::CancelRelease | InstanceEdit::ContinueRelease) {
            instance.check_not_released()?;
        }
        instance.settings.connection_revision.get_or_insert(expected);
        instance.revision = next_revision(expected)?;
        let may_end_hold = edit == InstanceEdit::CancelRelease;
        match edit {
            InstanceEdit::Enable { wanted, hsm } => {
                return self.enable(instance, &wanted, hsm);
            }
            InstanceEdit::SetGrace(to) => self.set_instance_grace(&mut instance, to)?,
            InstanceEdit::SetTerms(terms) => self.set_terms(&mut instance, terms)?,
            InstanceEdit::SetProperties(name, properties) => {
                self.set_properties(&mut instance, name, properties)?
            }
            InstanceEdit::ScheduleRelease(_) if instance.settings.properties.protected => {
                return Err(InstanceRefusal::Protected(id).into());
            }
            InstanceEdit::ScheduleRelease(days) if !DELETION_DAYS.contains(&days) => {
                return Err(Refusal::Malformed.into());
            }
            InstanceEdit::ScheduleRelease(days) => {
                let now = now_ms(self.state)?.max(self.signed_ms);
                instance.settings.release =
                    Some(Release::Pending(now.saturating_add(u64::from(days) * DAY_MS)));
            }
            InstanceEdit::CancelRelease => match instance.settings.release.take() {
                Some(Release::Pending(_)) => {}
                Some(_) => return Err(InstanceRefusal::Released(id).into()),
                None => return Err(InstanceRefusal::NotPendingRelease(id).into()),
            },
            InstanceEdit::ContinueRelease => self.continue_release(&mut instance)?,
        }
        instance.save(self.state)?;
        if may_end_hold {
            self.end_needless_hold()?;
        }
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn enable(
        &mut self,
        mut instance: InstanceRecord,
        wanted: &instance::PlacementRequest,
        hsm: Option<Box<(HsmCluster, SealedRecord)>>,
    ) -> Result<Applied, Stop> {
        let network = Network::current(self.state)?;
        let placement = Placement::plan(self.state, &instance, wanted)??;
        instance.settings.properties.more_vpcs.remove(&placement.vpc);
        instance.settings.placement = Some(placement.clone());
        instance.settings.awaits_enable = false;
        let illegal = HsmRefusal::Status { instance: instance.id, status: instance.status };
        match (instance.kind, hsm, instance.hsm.as_mut()) {
            (InstanceKind::Software, None, _) => instance.status = InstanceStatus::Connected,
            (InstanceKind::External, None, _) => {
                if let Some(proxy) = instance.connected_proxy() {
                    proxy.connectivity.check_zones(&instance, &[])?;
                }
            }
            (InstanceKind::Software | InstanceKind::External, Some(_), _) => {
                return Err(HsmRefusal::NotHardware(instance.id).into());
            }
            (InstanceKind::Hardware, Some(hsm), _) => {
                instance.status = instance.status.on(InstanceEvent::Succeed).ok_or(illegal)?;
                (instance.reason, instance.settings.connection_revision) = (None, None);
                let (connection, credential) = *hsm;
                let applied = self.plug(instance, connection, &credential)?;
                network.store(self.state);
                return Ok(applied);
            }
            (InstanceKind::Hardware, None, Some(connection))
                if instance.status == InstanceStatus::Connected =>
            {
                placement.place_sites(&mut connection.access.sites)?;
            }
            (InstanceKind::Hardware, None, _) => return Err(illegal.into()),
        }
        network.store(self.state);
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn set_terms(&mut self, instance: &mut InstanceRecord, terms: Terms) -> Result<(), Stop> {
        let check = |quota: &str, limit: Option<u32>, used: u64| match limit {
            Some(limit) if u64::from(limit) < used => {
                Err(InstanceRefusal::BelowUsage { quota: quota.to_owned(), limit, used })
            }
            _ => Ok(()),
        };
        check("VPCs", terms.vpcs, instance.settings.associated_vpcs().count() as u64)?;
        check(
            "secrets",
            terms.secrets,
            twinkeep_core::secret::SecretCount::of(self.state, instance.id)?.secrets,
        )?;
        if terms.keys.is_some() {
            let count = KeyCount::of(self.state, instance.id)?;
            check("keys", terms.keys, count.keys)?;
            count.store(self.state);
        }
        instance.settings.terms = terms;
        Ok(())
    }

    fn set_properties(
        &mut self,
        instance: &mut InstanceRecord,
        name: InstanceName,
        properties: Properties,
    ) -> Result<(), Stop> {
        if name != instance.name
            && let Some(other) = InstanceRecord::holding(self.state, Holding::Name(&name), 1)?.pop()
        {
            return Err(Refusal::InstanceExists { id: other.id, name }.into());
        }
        let limit =
            |what: &str, max| Err(Refusal::LimitReached { what: what.to_owned(), max }.into());
        if properties.tags.len() > TAGS_MAX {
            return limit("tags on an instance", TAGS_MAX as u64);
        }
        if !properties.more_vpcs.is_empty() && instance.settings.placement.is_none() {
            return Err(InstanceRefusal::NotEnabled(instance.id).into());
        }
        let network = Network::current(self.state)?;
        if let Some(unknown) =
            properties.more_vpcs.iter().find(|vpc| !network.vpcs.contains_key(vpc))
        {
            return Err(Refusal::from(NetworkRefusal::no_vpc(unknown)).into());
        }
        (instance.name, instance.settings.properties) = (name, properties);
        match instance.settings.terms.vpcs.map(u64::from) {
            Some(max) if instance.settings.associated_vpcs().count() as u64 > max => limit(
                "VPCs for this instance; an admin can raise the quota with `twinkeep instance \
                 upgrade --vpcs`",
                max,
            ),
            _ => Ok(()),
        }
    }
}
