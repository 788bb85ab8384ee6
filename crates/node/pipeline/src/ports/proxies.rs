//! This node's connections to the proxies of external instances.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_core::external::{ExternalRefusal, Proxy};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_xks::{Credential, InvalidSetting, Node, Store, metrics};

use super::{ControlPlane, InstanceTable, KeyCustody};
use crate::error::{CallError, CustodyError};

const TICK: Duration = Duration::from_secs(1);

/// The connections, one for each connected external instance.
pub struct Proxies {
    node: Node,
    control: Arc<dyn ControlPlane>,
    custody: Arc<dyn KeyCustody>,
    /// With the instance's connection revision.
    open: RwLock<HashMap<InstanceId, (Revision, Arc<Store>)>>,
}

fn is_connected(instance: &InstanceRecord) -> bool {
    instance.connected_proxy().is_some() && instance.check_not_released().is_ok()
}

impl Proxies {
    /// Starts without connections.
    #[must_use]
    pub fn new(
        node: Node,
        control: Arc<dyn ControlPlane>,
        custody: Arc<dyn KeyCustody>,
    ) -> Arc<Self> {
        Arc::new(Self { node, control, custody, open: RwLock::default() })
    }

    /// Prepares a connection that is not stored yet.
    pub fn candidate(
        &self,
        instance: InstanceId,
        proxy: Proxy,
        credential: Credential,
    ) -> Result<Store, InvalidSetting> {
        Store::new(&self.node, instance, proxy, credential)
    }

    /// Returns the connection of an instance.
    pub fn of(&self, instance: &InstanceRecord) -> Result<Arc<Store>, CallError> {
        self.custody.generation().ok_or(CustodyError::Sealed)?;
        let (proxy, revision) = (
            instance.connected_proxy().ok_or(ExternalRefusal::NotConnected(instance.id))?,
            instance.connection_revision(),
        );
        if let Some((_, store)) =
            self.open.read().get(&instance.id).filter(|(found, _)| *found == revision)
        {
            return Ok(Arc::clone(store));
        }
        // From one view: a new credential must not go to an old endpoint.
        let view = self.control.view();
        if InstanceRecord::load(&*view, &instance.id)?
            .is_none_or(|latest| latest.connection_revision() != revision)
        {
            return Err(CallError::ConcurrentChange);
        }
        let missing =
            || CallError::Missing(format!("a usable proxy credential of {}", instance.id));
        let credential = self
            .custody
            .open_credential(&*view, instance.id)?
            .as_ref()
            .and_then(Credential::from_stored)
            .ok_or_else(missing)?;
        let new = (
            revision,
            Arc::new(
                self.candidate(instance.id, proxy.clone(), credential).map_err(|_| missing())?,
            ),
        );
        let mut open = self.open.write();
        let kept = open.entry(instance.id).or_insert_with(|| new.clone());
        if kept.0 < revision {
            kept.clone_from(&new);
        }
        Ok(Arc::clone(if kept.0 == revision { &kept.1 } else { &new.1 }))
    }

    /// Returns the instances for which this node has a working endpoint.
    pub fn serving(&self) -> Vec<InstanceId> {
        self.open
            .read()
            .iter()
            .filter(|(_, (_, store))| store.is_serving())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns each endpoint that is down.
    pub fn problems(&self) -> Vec<(InstanceId, String)> {
        let open = self.open.read();
        open.iter()
            .flat_map(|(id, (_, store))| {
                store.problems().into_iter().map(|problem| (*id, problem.message))
            })
            .collect()
    }

    /// Runs health checks, and drops the credentials of disconnected instances and of a sealed
    /// node, until `stop`.
    pub async fn follow(self: Arc<Self>, instances: Arc<InstanceTable>, stop: CancellationToken) {
        let mut list = self.node.guard.list();
        loop {
            // Connections that are open would outlive their entry in the allow-list.
            if !Arc::ptr_eq(&std::mem::replace(&mut list, self.node.guard.list()), &list) {
                self.open.write().clear();
            }
            let connected = instances.select(is_connected).unwrap_or_default();
            let stores: HashMap<_, _> =
                connected.iter().map(|instance| (instance.id, self.of(instance))).collect();
            self.open.write().retain(|id, _| {
                matches!(stores.get(id), Some(Ok(_) | Err(CallError::ConcurrentChange)))
            });
            stores.into_values().flatten().for_each(|store| store.start_due_checks());
            metrics::sample(self.problems().len());
            if stop.run_until_cancelled(sleep(TICK)).await.is_none() {
                return;
            }
        }
    }
}
