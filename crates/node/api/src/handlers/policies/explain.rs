//! ExplainAccess. It runs the evaluator that decides real calls.

use std::net::IpAddr;

use twinkeep_core::access::{Permission, Resource, Scope};
use twinkeep_core::credential::Offboarding;
use twinkeep_core::id::InstanceId;
use twinkeep_core::login::RoleKey;
use twinkeep_core::mount::Mounts;
use twinkeep_core::name::Grantee;
use twinkeep_core::policy::{Class, Request, Subject};
use twinkeep_core::record::{Binding, KeyRecord, Record as _};
use twinkeep_core::secret::SecretName;
use twinkeep_core::state::Read;
use twinkeep_core::tag::Tags;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::question::{self, Sources};
use super::{Policies, groups, scope, vault_paths};

fn action(text: &str) -> Result<Permission, &'static str> {
    let name = text.strip_prefix("kms:").unwrap_or(text).replace('_', "");
    Permission::ALL
        .iter()
        .copied()
        .find(|permission| permission.action().eq_ignore_ascii_case(&name))
        .ok_or("give one action, such as Decrypt or GetSecretValue")
}

fn login_role(instance: InstanceId, text: &str) -> Result<RoleKey, Invalid> {
    let hint = "write MOUNT/NAME, as in approle/billing";
    let (mount, name) =
        text.rsplit_once('/').ok_or(Invalid::Missing { field: "the mount of login_role", hint })?;
    let (mount, name) = (field::parse("login_role", mount)?, field::parse("login_role", name)?);
    Ok(RoleKey { instance, mount, name })
}

impl Handle<op::ExplainAccess> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ExplainAccessRequest,
    ) -> Result<v1::ExplainAccessResponse, CallError> {
        let Grantee(name) = field::parse("caller", &request.caller)?;
        let permission = field::parse_with("action", &request.action, action)?;
        let context = field::context(ContextFields::PLAIN, &request.encryption_context, &[])?;
        let source: Option<IpAddr> = field::optional("source_address", &request.source_address)?;
        let instance = field::optional("instance_id", &request.instance_id)?;
        let secret_name: Option<SecretName> = field::optional("secret_name", &request.secret_name)?;
        // Only an id: resolving a name would reveal whether another tenant's instance exists.
        let destination: Option<InstanceId> =
            field::optional("destination_instance_id", &request.destination_instance_id)?;
        if destination.is_some() && permission != Permission::ReEncrypt {
            let problem = "give it only with the action ReEncrypt".to_owned();
            return Err(Invalid::Text { field: "destination_instance_id", problem }.into());
        }
        let (key, secret, no_tags, role);
        let subject = match (
            field::optional::<twinkeep_pipeline::parse::reference::KeyRef>(
                "key_id",
                &request.key_id,
            )?,
            &secret_name,
        ) {
            (None, None) if permission.is_delegable() && !request.login_role.is_empty() => {
                role = login_role(scope(call, instance)?, &request.login_role)?;
                Subject::LoginRole(&role)
            }
            _ if !request.login_role.is_empty() => {
                let problem = "give it only with an action on secret ids, and without a key or \
                               secret"
                    .to_owned();
                return Err(Invalid::Text { field: "login_role", problem }.into());
            }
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
                return Err(Invalid::Missing {
                    field: "key_id",
                    hint: "this action is decided for each key (--key), or for a list or a new \
                           key, each instance (--instance)",
                }
                .into());
            }
            (None, None) => match scope(call, instance)? {
                InstanceId::CLUSTER => Subject::Cluster,
                instance => Subject::Instance(instance),
            },
            _ => {
                return Err(Invalid::Text {
                    field: "key_id",
                    problem: "give key_id alone for an action on a key, and secret_name for one \
                              on a secret"
                        .to_owned(),
                }
                .into());
            }
        };
        let mut asked = Request { source, ..question::request(permission, subject) };
        if permission.takes_context() {
            asked.context = context.pairs();
        }
        if destination.is_some() {
            asked.destination = destination;
        }
        let membership = groups::assumed(call, &name, &request.groups).await?;
        let (view, sees_cluster) = (self.changes.control().view(), call.sees(Resource::Cluster));
        let lacks_groups = !membership.unknown.is_empty();
        let caller = call.records().caller(&name)?.with_groups(membership, call.records())?;
        let caller = caller.with_credentials(subject, &*view)??;
        let mounts = vault_paths::mounts(call, subject)?;
        let redacted = match subject.instance() {
            Some(instance) if !sees_cluster => {
                redacted(&*view, &caller, instance, &mounts, &asked)?
            }
            _ => None,
        };
        let sources = Sources { caller: redacted.as_ref().unwrap_or(&caller), sees_cluster };
        let mut response = explain_any_api(&sources, &mounts, &asked);
        // Otherwise a tenant could ask about any name.
        if (response.allowed || sees_cluster) && Offboarding::blocks(&*view, &name)? {
            let explanation = format!("{name} is offboarded");
            return Ok(v1::ExplainAccessResponse { explanation, ..Default::default() });
        }
        if lacks_groups && !response.allowed && request.groups.is_empty() {
            response.explanation += "; its groups may change that (--group)";
        }
        Ok(response)
    }
}

/// Returns the caller without its cluster-wide policies and its access to other instances, unless
/// something that applies in this instance allows the request. Another tenant's caller then looks
/// like an unused name.
fn redacted(
    state: &dyn Read,
    caller: &Caller,
    instance: InstanceId,
    mounts: &Mounts,
    asked: &Request<'_>,
) -> Result<Option<Caller>, CallError> {
    let mut binding = Binding::empty(caller.name.clone());
    for grant in &caller.binding.grants {
        let applies = match grant.scope {
            Scope::Cluster => true,
            Scope::Instance(id) => id == instance,
            Scope::Key(id) => {
                KeyRecord::load(state, &id)?.is_some_and(|key| key.instance == instance)
            }
        };
        binding.grants.extend(applies.then_some(*grant));
    }
    let attached = &caller.binding.attached;
    let policies = attached.policies.iter().filter(|one| one.scope == instance);
    binding.attached.policies.extend(policies.cloned());
    binding.attached.shared.extend(attached.shared.get_key_value(&instance));
    let local = Caller::of(binding).with_credentials(asked.subject, state)??;
    let reached = caller.binding.cluster_policy_scopes(state)?;
    let has_cluster_allow =
        [instance, InstanceId::CLUSTER].iter().any(|id| reached.contains_key(id));
    let has_allow = caller.decide(asked).has_allow()
        || local.decide(asked).has_allow()
        || vault_paths::find(caller, mounts, asked).is_some()
        || asked.permission.class() == Class::Basic
            && (has_cluster_allow || local.holds(asked.permission));
    Ok((!has_allow).then_some(local))
}

/// Explains the native call, unless only a request to the Vault API has an Allow.
fn explain_any_api(
    sources: &Sources<'_>,
    mounts: &Mounts,
    asked: &Request<'_>,
) -> v1::ExplainAccessResponse {
    let native = explain(sources, asked);
    let path = (!native.allowed).then(|| vault_paths::find(sources.caller, mounts, asked));
    let Some(path) = path.flatten() else { return native };
    let mut verdict = explain(sources, &path.call(asked));
    if verdict.allowed {
        verdict.explanation += &format!(" only in the Vault API, as in {}", path.request);
    }
    verdict
}

/// Says which credentials an Allow is for, unless it is for all.
fn for_credentials(
    caller: &Caller,
    asked: &Request<'_>,
    mut response: v1::ExplainAccessResponse,
) -> v1::ExplainAccessResponse {
    if let Some(all) = caller.allowed_credentials(asked) {
        response.allowed = !all.is_empty();
        response.explanation += &match all.is_empty() {
            true => ", but only for this instance's login roles, and none has this caller".into(),
            false => format!(", but only for {}", all.join(" and ")),
        };
    }
    response
}

fn explain(sources: &Sources<'_>, asked: &Request<'_>) -> v1::ExplainAccessResponse {
    let (caller, permission) = (sources.caller, asked.permission);
    let (name, action) = (&caller.name, format!("kms:{}", permission.action()));
    let verdict = |allowed, explanation| v1::ExplainAccessResponse {
        allowed,
        explanation,
        ..Default::default()
    };
    let decided_by = |allowed, source: v1::AccessSource| {
        let verb = if allowed { "allows" } else { "denies" };
        v1::ExplainAccessResponse {
            role: source.role,
            policy: source.policy,
            statement_number: source.statement_number,
            statement: source.statement,
            ..verdict(allowed, format!("{} {verb} {action}", source.description))
        }
    };
    let decision = caller.decide(asked);
    if let Some(matched) =
        decision.denied_by.filter(|_| permission != Permission::GetCallerIdentity)
    {
        return decided_by(false, sources.statement(asked, matched));
    }
    match sources.allowing(asked, &decision) {
        Some(source) => for_credentials(caller, asked, decided_by(true, source)),
        None if permission.class() == Class::Basic && caller.holds(permission) => verdict(
            true,
            format!("{action} needs no resource, and comes with the other access of {name}"),
        ),
        None if permission.is_delegable() && !matches!(asked.subject, Subject::LoginRole(_)) => {
            let hint = "a policy can allow it on single login roles (--login-role)";
            verdict(false, format!("no role allows {name} {action} here; {hint}"))
        }
        None => verdict(false, format!("no role or statement allows {name} {action} here")),
    }
}
