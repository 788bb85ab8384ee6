//! The region, VPCs and vSwitches: `twinkeep.v1.NetworkService`.

mod endpoint_services;

use twinkeep_core::network::{self, CIDRS_MAX, Network, NetworkEdit, Vswitch};
use twinkeep_core::record::InstanceRecord;
use twinkeep_pipeline::change::{Changes, Effect};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::message::Tokened;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::{Ports, Reached};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::convert::durability;

/// `twinkeep.v1.NetworkService`.
pub(crate) struct Networks {
    changes: Changes,
}

impl Networks {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports) }
    }

    async fn edit(
        &self,
        call: &AdmittedCall,
        request: &impl Tokened,
        edit: NetworkEdit,
    ) -> Result<Reached, CallError> {
        call.on_cluster()?;
        let command = || {
            let expected = Network::current(&*self.changes.control().view())?.revision;
            Ok(Command::Network { edit: Box::new(edit.clone()), expected })
        };
        Ok(self
            .changes
            .propose_on_latest(call, self.changes.token(call, request)?, &command)
            .await?
            .1)
    }
}

impl Handle<op::DescribeNetwork> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::DescribeNetworkRequest,
    ) -> Result<v1::DescribeNetworkResponse, CallError> {
        call.on_cluster()?;
        let view = self.changes.control().view();
        let (network, instances) = (Network::current(&*view)?, call.records().instances()?);
        let held = instances.iter().flat_map(InstanceRecord::addresses);
        let taken = network::taken(&network::members(&*view)?, held);
        let vpcs = network.vpcs.iter().map(|(name, vpc)| {
            let vswitches =
                vpc.vswitches.iter().map(|(name, Vswitch { zone, cidr })| v1::Vswitch {
                    name: name.to_string(),
                    zone: zone.to_string(),
                    cidr: cidr.to_string(),
                    free_addresses: cidr.free_count(&taken),
                });
            v1::Vpc {
                name: name.to_string(),
                cidrs: vpc.cidrs.iter().map(ToString::to_string).collect(),
                vswitches: vswitches.collect(),
                instances: instances
                    .iter()
                    .filter(|instance| instance.settings.associated_vpcs().any(|vpc| vpc == name))
                    .count() as u32,
            }
        });
        Ok(v1::DescribeNetworkResponse {
            region: network.region().to_owned(),
            vpcs: vpcs.collect(),
            endpoint_services: network
                .endpoint_services
                .iter()
                .map(|(name, service)| endpoint_services::shown(name, service, &instances))
                .collect(),
            state_index: 0,
        })
    }
}

/// Implements the handlers of edits that take no access away.
macro_rules! edits {
    (
        $($operation:ident: |$request:ident: $request_type:ident|
            -> $response:ident $edit:block)*
    ) => {$(
        impl Handle<op::$operation> for Networks {
            async fn handle(
                &self,
                call: &AdmittedCall,
                $request: &v1::$request_type,
            ) -> Result<v1::$response, CallError> {
                let edit = $edit;
                let reached = self.edit(call, $request, edit).await?;
                Ok(v1::$response { durability: durability(reached), state_index: reached.index })
            }
        }
    )*};
}

edits! {
    SetRegion: |request: SetRegionRequest| -> SetRegionResponse {
        NetworkEdit::SetRegion(field::parse("region", &request.region)?)
    }
    CreateVpc: |request: CreateVpcRequest| -> CreateVpcResponse {
        if request.cidrs.is_empty() {
            return Err(Invalid::Missing { field: "cidrs", hint: "give at least one" }.into());
        }
        NetworkEdit::CreateVpc(
            field::parse("vpc", &request.vpc)?,
            field::list("cidrs", &request.cidrs, CIDRS_MAX)?,
        )
    }
    DeleteVpc: |request: DeleteVpcRequest| -> DeleteVpcResponse {
        NetworkEdit::DeleteVpc(field::parse("vpc", &request.vpc)?)
    }
    CreateVswitch: |request: CreateVswitchRequest| -> CreateVswitchResponse {
        let vswitch = Vswitch {
            zone: field::parse("zone", &request.zone)?,
            cidr: field::parse("cidr", &request.cidr)?,
        };
        NetworkEdit::CreateVswitch(
            field::parse("vpc", &request.vpc)?,
            field::parse("vswitch", &request.vswitch)?,
            vswitch,
        )
    }
}

impl Handle<op::UpdateVpc> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpdateVpcRequest,
    ) -> Result<v1::UpdateVpcResponse, CallError> {
        let edit = NetworkEdit::UpdateVpc {
            vpc: field::parse("vpc", &request.vpc)?,
            remove: field::list("remove_cidrs", &request.remove_cidrs, CIDRS_MAX)?,
            add: field::list("add_cidrs", &request.add_cidrs, CIDRS_MAX)?,
        };
        let reached = self.edit(call, request, edit).await?;
        let Effect { effective_everywhere, pending_in } = match request.remove_cidrs.is_empty() {
            true => Effect::EVERYWHERE,
            false => self.changes.everywhere_for_all_keys(call, reached).await?,
        };
        Ok(v1::UpdateVpcResponse {
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DeleteVswitch> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteVswitchRequest,
    ) -> Result<v1::DeleteVswitchResponse, CallError> {
        let reached = self
            .edit(
                call,
                request,
                NetworkEdit::DeleteVswitch(field::parse("vswitch", &request.vswitch)?),
            )
            .await?;
        // Its range may have been part of the VPC through it alone.
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::DeleteVswitchResponse {
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
