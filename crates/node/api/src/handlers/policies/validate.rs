//! ValidatePolicy.

use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{
    Class, Effect, PolicyLocation, ResourceKind, ResourcePattern, Statement, Target,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::policy_document::render_statement;
use twinkeep_pipeline::parse::policy_line::locate;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Policies, content, place, shown, warnings};

/// Tells whether a statement's resource can match an action.
fn affects(
    place: &PolicyLocation,
    effect: Effect,
    resource: &ResourcePattern,
    action: Permission,
) -> bool {
    let class = action.class();
    match (&place.target, &resource.kind) {
        (_, ResourceKind::LoginRole(_)) => action.is_delegable(),
        (Target::Caller(..), ResourceKind::All) if action.is_delegable() => effect == Effect::Deny,
        (Target::Key(_), _)
        | (
            _,
            ResourceKind::Keys
            | ResourceKind::Key(_)
            | ResourceKind::Alias(_)
            | ResourceKind::Transit(_),
        ) => class == Class::Key,
        (Target::Secret(_), _) | (_, ResourceKind::Secret(_)) => class == Class::Secret,
        (Target::Caller(..), ResourceKind::All) => {
            let is_global = place.scope == InstanceId::CLUSTER && resource.instance.is_none();
            class.has_resource() || effect == Effect::Allow || is_global
        }
    }
}

fn summary(place: &PolicyLocation, statement: &Statement) -> v1::StatementSummary {
    let (Statement { effect, resources, principals, .. }, matched) =
        (statement, statement.permissions());
    let applies = |action: &Permission| {
        matched.contains(*action)
            && resources.iter().any(|one| affects(place, *effect, one, *action))
    };
    let condition = render_statement(statement).get("Condition").map(ToString::to_string);
    v1::StatementSummary {
        allows: *effect == Effect::Allow,
        actions: Permission::ALL.iter().copied().filter(applies).map(Permission::action).collect(),
        resources: resources.iter().map(ToString::to_string).collect(),
        principals: principals.iter().map(|name| name.as_str().to_owned()).collect(),
        condition: condition.unwrap_or_default(),
    }
}

impl Handle<op::ValidatePolicy> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ValidatePolicyRequest,
    ) -> Result<v1::ValidatePolicyResponse, CallError> {
        let v1::ValidatePolicyRequest { document, template, resources, principals, .. } = request;
        let place = place(call, request.target.as_ref(), &template.to_ascii_lowercase())?;
        let mut response = v1::ValidatePolicyResponse::default();
        match content(call, &place, document, template, resources, principals) {
            Ok(policy) => {
                response.statements =
                    policy.statements().iter().map(|one| summary(&place, one)).collect();
                response.policy = Some(shown(&place, &policy));
                response.warnings = warnings(call, &place, &policy)?;
            }
            Err(CallError::Invalid(Invalid::Text { field: "document", problem })) => {
                let (problem, line) = locate(document, &problem);
                (response.problem, response.problem_line) = (problem.to_owned(), line);
            }
            Err(error) => return Err(error),
        }
        Ok(response)
    }
}
