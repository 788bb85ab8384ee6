//! DescribeInstance.

use std::collections::BTreeSet;
use std::sync::Arc;

use twinkeep_core::instance::{KeyCount, endpoint};
use twinkeep_core::name::ZoneName;
use twinkeep_core::network::Network;
use twinkeep_core::record::{InstanceRecord, InstanceStatus, Record as _};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_pki::{Endpoints, pem, trusted_roots};
use twinkeep_proto::v1;

use super::Instances;

impl Handle<op::DescribeInstance> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DescribeInstanceRequest,
    ) -> Result<v1::DescribeInstanceResponse, CallError> {
        let named = match call.endpoint_instance() {
            Some(own) if request.instance_id.is_empty() => own.into(),
            _ => field::parse::<InstanceRef>("instance_id", &request.instance_id)?,
        };
        let authorized = call.on_instance(named)?;
        let instance: &InstanceRecord = authorized.resource();
        let usage = v1::InstanceUsage {
            qps: instance.settings.terms.qps.map(|_| self.caches.quotas.demand(instance.id)),
            keys: self.count_keys(instance).await?,
            secrets: twinkeep_core::secret::SecretCount::of(
                &*self.changes.control().view(),
                instance.id,
            )?
            .secrets,
            vpcs: instance.settings.associated_vpcs().count() as u32,
        };
        let cluster = self.changes.cluster()?;
        let roots = trusted_roots::<Endpoints>(&*self.changes.control().view(), &cluster)?;
        let endpoint = format!("https://{}", endpoint::name(instance.id, &cluster.domain));
        let https_endpoint = self.ports.https_port.map(|port| format!("{endpoint}:{port}"));
        Ok(v1::DescribeInstanceResponse {
            instance: Some(self.shown(instance)),
            endpoint,
            https_endpoint: Some(https_endpoint.unwrap_or_default()),
            region: Network::current(&*self.changes.control().view())?.region().to_owned(),
            zones: self.zones(instance),
            health: Some(self.health(instance)),
            usage: Some(usage),
            hsm_cluster: instance
                .hsm
                .as_ref()
                .map(|hsm| hsm.findings.token.clone())
                .unwrap_or_default(),
            ca_certificate_pem: pem::certificates(&roots),
            state_index: 0,
        })
    }
}

impl Instances {
    async fn count_keys(&self, instance: &InstanceRecord) -> Result<u64, CallError> {
        let (control, id) = (Arc::clone(&self.ports.control), instance.id);
        let stored = KeyCount::load(&*control.view(), &id)?;
        let count = match stored {
            Some(count) => count,
            None => {
                let counting =
                    tokio::task::spawn_blocking(move || KeyCount::of(&*control.view(), id));
                counting
                    .await
                    .map_err(|_| CallError::Missing(format!("the key count of {id}")))??
            }
        };
        Ok(count.keys)
    }

    fn zones(&self, instance: &InstanceRecord) -> Vec<v1::InstanceZone> {
        let (nodes, placement) = (self.nodes(instance), instance.settings.placement.as_ref());
        let subnets = placement.iter().flat_map(|placement| &placement.subnets);
        let zones: BTreeSet<&ZoneName> =
            nodes.iter().map(|node| &node.zone).chain(subnets.map(|subnet| &subnet.zone)).collect();
        let sites = || instance.hsm.iter().flat_map(|hsm| &hsm.access.sites);
        let shown = |zone: &ZoneName| {
            let placed = placement
                .and_then(|placement| placement.subnet(zone))
                .map(|subnet| (&subnet.vswitch, &subnet.addresses));
            let placed = placed.or_else(|| {
                sites().find(|site| site.zone == *zone).map(|site| (&site.vswitch, &site.addresses))
            });
            let here = || nodes.iter().filter(|node| node.zone == *zone);
            v1::InstanceZone {
                zone: zone.to_string(),
                vswitch: placed.map(|(vswitch, _)| vswitch.to_string()).unwrap_or_default(),
                addresses: placed
                    .iter()
                    .flat_map(|(_, addresses)| *addresses)
                    .map(ToString::to_string)
                    .collect(),
                nodes: here().count() as u32,
                healthy_nodes: here().filter(|node| node.is_serving && node.has_backend).count()
                    as u32,
            }
        };
        // An external instance is placed before it is connected.
        let has_zones = !instance.is_released()
            && (instance.status != InstanceStatus::Uninitialized || placement.is_some());
        zones.into_iter().filter(|_| has_zones).map(shown).collect()
    }
}
