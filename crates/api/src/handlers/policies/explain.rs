//! ExplainAccess. It runs the evaluator that decides real calls.

use std::net::IpAddr;

use twinkeep_core::access::{Permission, Resource, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{Class, Holder, Matched, PolicyLocation, Request, Subject, Target};
use twinkeep_core::secret::SecretName;
use twinkeep_core::tag::Tags;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::policy_document::render_statement;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Policies, scope, shown_target};
use crate::handlers::convert;

fn action(text: &str) -> Result<Permission, &'static str> {
    let name = text.strip_prefix("kms:").unwrap_or(text).replace('_', "");
    Permission::ALL
        .iter()
        .copied()
        .find(|permission| permission.action().eq_ignore_ascii_case(&name))
        .ok_or("give one action, such as Decrypt or GetSecretValue")
}

impl Handle<op::ExplainAccess> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ExplainAccessRequest,
    ) -> Result<v1::ExplainAccessResponse, CallError> {
        let name: CallerName = field::parse("caller", &request.caller)?;
        let permission = field::parse_with("action", &request.action, action)?;
        let context = field::context(ContextFields::PLAIN, &request.encryption_context, &[])?;
        let source: Option<IpAddr> = field::optional("source_address", &request.source_address)?;
        let instance = field::optional("instance_id", &request.instance_id)?;
        let secret_name: Option<SecretName> = field::optional("secret_name", &request.secret_name)?;
        let (key, secret, no_tags);
        let subject = match (
            field::optional::<twinkeep_pipeline::parse::reference::KeyRef>(
                "key_id",
                &request.key_id,
            )?,
            &secret_name,
        ) {
            (Some(named), None) if instance.is_none() && permission.class() != Class::Secret => {
                key = call.on_key(named)?;
                Subject::Key(key.resource())
            }
            (None, Some(name)) if permission.class() != Class::Key => {
                match call.on_secret(instance.clone(), name) {
                    Ok(found) if permission != Permission::CreateSecret => {
                        secret = found;
                        Subject::Secret(secret.resource())
                    }
                    found => {
                        no_tags = Tags::new();
                        let owner = found.map(|found| found.resource().instance).or_else(|_| {
                            call.instance_for_secrets(instance).map(|owner| owner.id)
                        })?;
                        call.on_instance(owner)?;
                        Subject::NewSecret(owner, name, &no_tags)
                    }
                }
            }
            (None, None) if permission.class() == Class::Secret => {
                return Err(Invalid::Missing {
                    field: "secret_name",
                    hint: "this action is decided for each secret (--secret-name)",
                }
                .into());
            }
            (None, None)
                if permission.uses_key()
                    || (permission.class() == Class::Key && instance.is_none()) =>
            {
                return Err(Invalid::Missing { field: "key_id", hint: "this action is decided for each key (--key), or for a list or a new key, each instance (--instance)" }.into());
            }
            (None, None) => match scope(call, instance)? {
                InstanceId::CLUSTER => Subject::Cluster,
                instance => Subject::Instance(instance),
            },
            _ => return Err(Invalid::Text {
                field: "key_id",
                problem:
                    "give key_id alone for an action on a key, and secret_name for one on a secret"
                        .to_owned(),
            }
            .into()),
        };
        let decrypts = matches!(
            permission,
            Permission::Decrypt | Permission::ReEncrypt | Permission::ExportDataKey
        );
        let asked = Request { permission, subject, decrypts, context: context.pairs(), ..Request::new(permission, subject, source) };
        Ok(explain(&*call.records().caller(&name)?, &asked, call.sees(Resource::Cluster)))
    }
}

/// An instance's admins and auditors learn that a cluster-wide policy decides, but not its content.
fn explain(caller: &Caller, asked: &Request<'_>, sees_cluster: bool) -> v1::ExplainAccessResponse {
    let (decision, permission) = (caller.decide(asked), asked.permission);
    let (name, action) = (&caller.name, format!("kms:{}", permission.action()));
    let verdict = |allowed, explanation| v1::ExplainAccessResponse {
        allowed,
        explanation,
        ..Default::default()
    };
    let by_statement = |allowed, Matched { holder, number, statement }| {
        let verb = if allowed { "allows" } else { "denies" };
        let (scope, target, policy) = match (holder, asked.subject) {
            (Holder::Caller(attached), _)
                if attached.scope == InstanceId::CLUSTER && !sees_cluster =>
            {
                return verdict(
                    allowed,
                    format!("a cluster-wide policy of {name} {verb} {action}"),
                );
            }
            (Holder::Caller(attached), _) => (
                attached.scope,
                Target::Caller(name.clone(), attached.name.clone()),
                format!("policy {} of {name}", attached.name),
            ),
            (_, Subject::Key(key)) => {
                (key.instance, Target::Key(key.id), "the key's policy".to_owned())
            }
            (_, Subject::Secret(secret)) => (
                secret.instance,
                Target::Secret(secret.name.clone()),
                "the secret's policy".to_owned(),
            ),
            _ => return verdict(allowed, format!("a policy {verb} {action}")),
        };
        let sid =
            if statement.sid.is_empty() { String::new() } else { format!(" ({})", statement.sid) };
        v1::ExplainAccessResponse {
            policy: Some(shown_target(&PolicyLocation { scope, target })),
            statement_number: number as u32,
            statement: render_statement(statement).to_string(),
            ..verdict(allowed, format!("statement {number}{sid} of {policy} {verb} {action}"))
        }
    };
    if let Some(matched) =
        decision.denied_by.filter(|_| permission != Permission::GetCallerIdentity)
    {
        return by_statement(false, matched);
    }
    if let Some(grant) = caller
        .binding
        .grants
        .iter()
        .find(|grant| grant.allows(permission, asked.subject.resource()))
    {
        let scope = match grant.scope {
            Scope::Cluster => "the whole cluster".to_owned(),
            Scope::Instance(id) => id.to_string(),
            Scope::Key(id) => id.to_string(),
        };
        let role = grant.role.as_str().to_uppercase().replace('-', "_");
        return match grant.scope {
            Scope::Cluster if !sees_cluster => {
                verdict(true, format!("a cluster-wide role of {name} allows {action}"))
            }
            _ => v1::ExplainAccessResponse {
                role: Some(convert::grant(grant)),
                ..verdict(true, format!("the role {role} on {scope} allows {action}"))
            },
        };
    }
    match decision.allowed_by {
        Some(matched) => by_statement(true, matched),
        None if permission.class() == Class::Basic && caller.holds(permission) => verdict(
            true,
            format!("{action} needs no resource, and comes with the other access of {name}"),
        ),
        None => verdict(false, format!("no role or statement allows {name} {action} here")),
    }
}
