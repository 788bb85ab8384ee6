//! Endpoint services.

use std::collections::BTreeMap;

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::EndpointServiceName;
use twinkeep_core::network::{EndpointService, NetworkEdit, ServiceEdit};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::ports::InstanceSet;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Networks;
use crate::handlers::convert::durability;

pub(super) fn shown(
    name: &EndpointServiceName,
    service: &EndpointService,
    instances: &InstanceSet,
) -> v1::EndpointService {
    v1::EndpointService {
        name: name.to_string(),
        endpoints: service
            .endpoints
            .iter()
            .map(|(zone, endpoint)| v1::ZoneEndpoint {
                zone: zone.to_string(),
                endpoint: endpoint.to_string(),
            })
            .collect(),
        allowed_instances: service.allowed.iter().map(ToString::to_string).collect(),
        auto_accept: service.auto_accept,
        connected_instances: EndpointService::users(name, instances.iter())
            .map(|instance| instance.id.to_string())
            .collect(),
    }
}

/// Resolves the instances of the field `name`, and records their ids as `kind`.
fn instances(
    call: &AdmittedCall,
    name: &'static str,
    kind: &'static str,
    texts: &[String],
) -> Result<Vec<InstanceId>, CallError> {
    call.on_cluster()?;
    let named: Vec<InstanceRef> = field::list(name, texts, EndpointService::ALLOWED_MAX)?;
    let mut ids = Vec::with_capacity(named.len());
    for instance in named {
        let id = call.on_instance(instance)?.resource().id;
        call.audit_record().annotate(|fields| fields.detail(kind, id));
        ids.push(id);
    }
    Ok(ids)
}

impl Handle<op::CreateEndpointService> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateEndpointServiceRequest,
    ) -> Result<v1::CreateEndpointServiceResponse, CallError> {
        let mut endpoints = BTreeMap::new();
        for one in request.endpoints.iter().take(2) {
            endpoints
                .insert(field::parse("zone", &one.zone)?, field::parse("endpoint", &one.endpoint)?);
        }
        if (request.endpoints.len(), endpoints.len()) != (2, 2) {
            return Err(Invalid::Text {
                field: "endpoints",
                problem: "give two, in different zones".to_owned(),
            }
            .into());
        }
        let allowed =
            instances(call, "allowed_instances", "resolved-allow", &request.allowed_instances)?
                .into_iter()
                .collect();
        let edit = ServiceEdit::Create(EndpointService {
            endpoints,
            allowed,
            auto_accept: request.auto_accept,
        });
        let reached = self
            .edit(call, request, NetworkEdit::Service(field::parse("name", &request.name)?, edit))
            .await?;
        Ok(v1::CreateEndpointServiceResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::UpdateEndpointService> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpdateEndpointServiceRequest,
    ) -> Result<v1::UpdateEndpointServiceResponse, CallError> {
        let allow = instances(call, "allow_instances", "resolved-allow", &request.allow_instances)?;
        let field = "disallow_instances";
        let disallow = instances(call, field, "resolved-disallow", &request.disallow_instances)?;
        if let Some(id) = disallow.iter().find(|id| allow.contains(id)) {
            let problem = format!("{id} is also in allow_instances; name it in only one of them");
            return Err(Invalid::Text { field, problem }.into());
        }
        let edit = ServiceEdit::Update { allow, disallow, auto_accept: request.auto_accept };
        let reached = self
            .edit(call, request, NetworkEdit::Service(field::parse("name", &request.name)?, edit))
            .await?;
        Ok(v1::UpdateEndpointServiceResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DeleteEndpointService> for Networks {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteEndpointServiceRequest,
    ) -> Result<v1::DeleteEndpointServiceResponse, CallError> {
        let reached = self
            .edit(
                call,
                request,
                NetworkEdit::Service(field::parse("name", &request.name)?, ServiceEdit::Delete),
            )
            .await?;
        Ok(v1::DeleteEndpointServiceResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
