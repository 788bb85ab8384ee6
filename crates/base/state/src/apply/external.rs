//! External instances and their keys. Each command makes all its checks before it writes.

use twinkeep_core::create::CreateKey;
use twinkeep_core::external::{
    Connectivity, ExternalChange, ExternalEdit, ExternalKeyId, ExternalRefusal, KeyLink, Proxy,
};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::instance::InstanceRefusal;
use twinkeep_core::name::CallerName;
use twinkeep_core::network::{Network, NetworkRefusal, members};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{
    BackendKind, ClusterRecord, InstanceKind, InstanceRecord, InstanceStatus, Origin, Record,
    SealedRecord,
};

use super::hsm::credential_row;
use super::{Apply, Stop, check_revision, next_revision};

impl From<ExternalRefusal> for Stop {
    fn from(refusal: ExternalRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl Apply<'_> {
    pub(super) fn external(
        &mut self,
        change: ExternalChange,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        match change {
            ExternalChange::Edit { instance, edit, expected } => {
                self.edit_external(instance, edit, expected)
            }
            ExternalChange::AddKey(new, external) => self.link_key(*new, external, actor, cluster),
        }
    }

    fn edit_external(
        &mut self,
        id: InstanceId,
        edit: ExternalEdit,
        expected: Revision,
    ) -> Result<Applied, Stop> {
        let mut instance = InstanceRecord::load(self.state, &id)?.ok_or(Refusal::NoInstance(id))?;
        check_revision(instance.revision, expected)?;
        if instance.is_released() {
            return Err(InstanceRefusal::Released(id).into());
        }
        instance.revision = next_revision(expected)?;
        match (edit, instance.kind == InstanceKind::External) {
            (ExternalEdit::Serve(_), true) => return Err(ExternalRefusal::CannotServe(id).into()),
            (ExternalEdit::Serve(is_on), false) => {
                instance.settings.connection_revision.get_or_insert(expected);
                instance.settings.serves_xks = is_on;
            }
            (_, false) => return Err(ExternalRefusal::NotExternal(id).into()),
            (ExternalEdit::Connect(proxy, credential), true) => {
                self.connect_proxy(&mut instance, proxy, &credential)?
            }
            (ExternalEdit::Disconnect, true) if instance.settings.proxy.is_none() => {
                return Err(ExternalRefusal::NotConnected(id).into());
            }
            (ExternalEdit::Disconnect, true) => {
                self.state.delete(SealedRecord::TABLE, &credential_row(id));
                (instance.status, instance.settings.connection_revision) =
                    (InstanceStatus::Disconnected, None);
            }
        }
        instance.save(self.state)?;
        Ok(Applied::Instance(Box::new(instance)))
    }

    fn connect_proxy(
        &mut self,
        instance: &mut InstanceRecord,
        proxy: Box<Proxy>,
        credential: &SealedRecord,
    ) -> Result<(), Stop> {
        if credential.own_row() != credential_row(instance.id) {
            return Err(Refusal::SealedElsewhere.into());
        }
        if let Connectivity::Service(name, _) = &proxy.connectivity
            && Connectivity::through(
                name,
                instance,
                &Network::current(self.state)?,
                &members(self.state)?,
            )? != proxy.connectivity
        {
            // The service was created again since the proxy was tested.
            return Err(NetworkRefusal::no_service(name).into());
        }
        credential.store(self.state);
        instance.status = InstanceStatus::Connected;
        (instance.settings.proxy, instance.settings.connection_revision) = (Some(proxy), None);
        Ok(())
    }

    fn link_key(
        &mut self,
        new: CreateKey,
        external: ExternalKeyId,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        if new.backend != BackendKind::Xks {
            return Err(Refusal::Malformed.into());
        }
        let link = KeyLink { instance: new.instance, external, key: new.id };
        if let Some(other) = KeyLink::load(self.state, &(link.instance, link.external.clone()))? {
            return Err(ExternalRefusal::KeyInUse(other.external, other.key).into());
        }
        let mut applied = self.create_key(new, Some(Origin::KeyManager), actor, cluster)?;
        if let Applied::Key(key) = &mut applied {
            link.store(self.state);
            key.lifecycle.external_key_id = Some(link.external);
            self.save_key(key)?;
        }
        Ok(applied)
    }
}

impl From<NetworkRefusal> for Stop {
    fn from(refusal: NetworkRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}
