//! ValidatePolicy.

use twinkeep_core::access::Permission;
use twinkeep_core::arn::Account;
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{
    Class, Effect, PolicyLocation, ResourceKind, ResourcePattern, Statement, Target,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::policy_document::{self, Kind, render_statement};
use twinkeep_pipeline::parse::policy_line::locate;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::parse::{aws_policy, field};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::addition::extended;
use super::{HIDDEN, Policies, content, kind, may_list, place, shown, warnings};
use crate::handlers::removal::removed;

/// Most account numbers in a document that are tried as a new key's.
const ACCOUNTS_MAX: usize = 8;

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

/// Returns the mistake in the policy of a key whose ARN is not known yet.
fn mistake_for_new_key(document: &str) -> Option<String> {
    let numbers = document.split(|c: char| !c.is_ascii_digit()).filter_map(Account::parse);
    let mut accounts: Vec<_> = numbers.take(ACCOUNTS_MAX).collect();
    accounts.push(Account::of(InstanceId::CLUSTER));
    // A pattern of keys may turn out to match this one.
    let arn = document.split('"').find(|text| text.starts_with("arn:aws:kms:")).unwrap_or("");
    let mut mistakes =
        accounts.into_iter().map(|account| aws_policy::parse(document, account, arn).err());
    let first = mistakes.next()?;
    first.filter(|_| mistakes.all(|other| other.is_some()))
}

fn for_new_target(
    call: &AdmittedCall,
    request: &v1::ValidatePolicyRequest,
) -> Result<v1::ValidatePolicyResponse, CallError> {
    let v1::ValidatePolicyRequest { document, template, resources, principals, .. } = request;
    let target = request.target.clone().unwrap_or_default();
    let instance_id = target.instance_id.clone();
    if request.for_new_key == request.for_new_secret
        || target != (v1::PolicyTarget { instance_id, ..Default::default() })
    {
        let problem = "with one of for_new_key and for_new_secret, give only instance_id";
        return Err(Invalid::Text { field: "target", problem: problem.to_owned() }.into());
    }
    match field::optional::<InstanceRef>("target.instance_id", &target.instance_id)? {
        Some(instance) => call.on_instance(instance).map(drop)?,
        None if call.binding().is_cluster_admin() => call.on_cluster().map(drop)?,
        None => call.on_instance(InstanceRef::from(call.default_instance()?)).map(drop)?,
    }
    let kind = if request.for_new_key { Kind::Key } else { Kind::Secret };
    let mistake = if document.is_empty() {
        field::parse_with("template", template, |name| {
            policy_document::template(name, resources, principals, kind)
        })?;
        None
    } else if request.for_new_key {
        mistake_for_new_key(document)
    } else {
        policy_document::parse(document, kind).err()
    };
    let (problem, problem_line) = mistake.as_deref().map_or(("", 0), |all| locate(document, all));
    let problem = problem.to_owned();
    Ok(v1::ValidatePolicyResponse { problem, problem_line, ..Default::default() })
}

impl Handle<op::ValidatePolicy> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ValidatePolicyRequest,
    ) -> Result<v1::ValidatePolicyResponse, CallError> {
        let v1::ValidatePolicyRequest { document, template, resources, principals, .. } = request;
        if request.for_new_key || request.for_new_secret {
            return for_new_target(call, request);
        }
        let place = place(call, request.target.as_ref(), &template.to_ascii_lowercase())?;
        let mut response = v1::ValidatePolicyResponse::default();
        let checked = async {
            let policy = content(call, &place, document, template, resources, principals)?;
            self.check_denies(call, &place, &policy).await.map(|()| policy)
        };
        match checked.await {
            Ok(policy) => {
                let stored = place.stored(&*self.changes.control().view())?.0;
                let old = stored.as_ref().filter(|_| !request.replace);
                let new = extended(old.filter(|_| !template.is_empty()), &policy, kind(&place))?;
                response.removed = removed(old, &new);
                let may_list = may_list(call, &place)?;
                if !may_list && !response.removed.is_empty() {
                    response.removed = vec![HIDDEN.to_owned()];
                }
                let policy = if may_list { new } else { policy };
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
