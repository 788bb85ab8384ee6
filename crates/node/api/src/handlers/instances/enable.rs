//! EnableInstance. One command stores the placement, the addresses and the HSM connection, or none
//! of them.

use twinkeep_core::hsm::{HsmCluster, HsmRefusal};
use twinkeep_core::instance::{InstanceEdit, Placement, PlacementRequest};
use twinkeep_core::name::{VpcName, VswitchName};
use twinkeep_core::network::members;
use twinkeep_core::record::{InstanceKind, InstanceRecord, InstanceStatus, SealedRecord};
use twinkeep_core::topology::has_one_data_zone;
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::propagation::Extent;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Instances, as_cluster_admin};
use crate::handlers::convert::durability;

impl Handle<op::EnableInstance> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::EnableInstanceRequest,
    ) -> Result<v1::EnableInstanceResponse, CallError> {
        let id = as_cluster_admin(call, &request.instance_id)?;
        let vpc: VpcName = field::parse("vpc", &request.vpc)?;
        let one_per_zone = || Invalid::Text {
            field: "vswitches",
            problem: "give one in each zone that has data nodes".to_owned(),
        };
        if !(1..=2).contains(&request.vswitches.len()) {
            return Err(one_per_zone().into());
        }
        let vswitches = request.vswitches.iter().map(|name| field::parse("vswitches", name));
        let vswitches: Vec<VswitchName> = vswitches.collect::<Result<_, _>>()?;
        let wanted = PlacementRequest { vpc, vswitches, may_move: request.allow_move };
        self.changes.control().catch_up(call.deadline()).await?;
        let before = self.latest(id)?;
        before.check_not_released()?;
        // A request that enabled the instance stays valid after the cluster has grown.
        let zones_before = before.settings.placement.as_ref().map(|placed| placed.subnets.len());
        if wanted.vswitches.len() == 1
            && zones_before != Some(1)
            && !has_one_data_zone(&members(&*self.changes.control().view())?)
        {
            return Err(one_per_zone().into());
        }
        let tested = self.test_hsm(call, &before, &wanted, request).await?;
        let edit = |latest: &InstanceRecord| match &tested {
            // Another call has disconnected the instance or changed its password meanwhile.
            Some((instance, _))
                if instance.connection_revision() != latest.connection_revision() =>
            {
                Err(HsmRefusal::Status { instance: id, status: latest.status }.into())
            }
            _ => Ok(InstanceEdit::Enable {
                wanted: wanted.clone(),
                hsm: tested.as_ref().map(|(_, hsm)| hsm.clone()),
            }),
        };
        let (instance, reached) = self.edit(call, (id, None), edit).await?;
        // An instance that served without restriction has lost callers.
        let Effect { effective_everywhere, pending_in } =
            match before.settings.placement.is_none() && before.settings.awaits_enable {
                true => Effect::EVERYWHERE,
                false => self.changes.everywhere(call, reached, Extent::Instance(id)).await?,
            };
        Ok(v1::EnableInstanceResponse {
            instance,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

type Tested = (InstanceRecord, Box<(HsmCluster, SealedRecord)>);

impl Instances {
    /// Tries the HSM password, if the request has one or needs one.
    async fn test_hsm(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        wanted: &PlacementRequest,
        request: &v1::EnableInstanceRequest,
    ) -> Result<Option<Tested>, CallError> {
        let is_given = !(request.zones.is_empty()
            && request.user.is_empty()
            && request.password.is_empty()
            && request.security_domain_pem.is_empty());
        match (instance.kind, is_given) {
            (InstanceKind::Software | InstanceKind::External, true) => {
                return Err(HsmRefusal::NotHardware(instance.id).into());
            }
            (InstanceKind::Software | InstanceKind::External, false) => return Ok(None),
            (InstanceKind::Hardware, false) if instance.status == InstanceStatus::Connected => {
                return Ok(None);
            }
            (InstanceKind::Hardware, _) => {}
        }
        // A placement that would be refused must not cost a login.
        let mut planned = instance.clone();
        planned.settings.placement =
            Some(Placement::plan(&*self.changes.control().view(), instance, wanted)??);
        let zone = |zone: &v1::InstanceHsmZone| v1::HsmZone {
            zone: zone.zone.clone(),
            endpoints: zone.endpoints.clone(),
            ..Default::default()
        };
        let settings = v1::ConnectHsmRequest {
            zones: request.zones.iter().map(zone).collect(),
            user: request.user.clone(),
            security_domain_pem: request.security_domain_pem.clone(),
            // The call places the instance, so it names all of its zones.
            replace: true,
            ..Default::default()
        };
        let (instance, connection, credential) =
            self.hardware.try_password(call, &planned, &settings, &request.password).await?;
        Ok(Some((instance, Box::new((connection, credential)))))
    }
}
