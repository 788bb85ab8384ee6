//! ListResourceAccess: who can use a key or secret.

use std::collections::BTreeSet;

use prost::Message as _;
use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::credential::Offboarding;
use twinkeep_core::id::InstanceId;
use twinkeep_core::mount::Mounts;
use twinkeep_core::name::{CallerName, Grantee};
use twinkeep_core::policy::{Class, Matched, Request, Subject};
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::PAGE_BYTES_MAX;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::state::page::{self, Row};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1::{self, AccessKind};

use super::question::{self, CLUSTER_GRANTS, Sources};
use super::{Policies, vault_paths};

/// A page ends once this many statements of callers' policies, or login roles, have been evaluated.
const PAGE_STATEMENTS_MAX: usize = 1000;

/// An action that concerns the key or secret.
struct Action<'a> {
    kind: AccessKind,
    name: String,
    request: Request<'a>,
}

fn actions(subject: Subject<'_>) -> Vec<Action<'_>> {
    use Permission as P;
    let class = if matches!(subject, Subject::Key(_)) { Class::Key } else { Class::Secret };
    let has_alias = matches!(subject, Subject::Key(key) if !key.lifecycle.aliases.is_empty());
    let action = |&permission: &P| {
        let kind = match permission {
            P::GrantRoles | P::PutPolicy | P::DeletePolicy => AccessKind::Grant,
            _ if CLUSTER_GRANTS.contains(&permission) => AccessKind::Grant,
            // Later data could be sent to a key that the caller can read.
            P::UpdateAlias | P::DeleteAlias if has_alias => AccessKind::Grant,
            _ if permission.class() != class => return None,
            P::CreateKey | P::BeginImport | P::CreateSecret => return None,
            P::DescribeKey
            | P::ListKeys
            | P::ListAliases
            | P::GetPublicKey
            | P::DescribeSecret
            | P::ListSecrets => AccessKind::View,
            _ if permission.uses_key() || permission == P::GetSecretValue => AccessKind::Use,
            _ => AccessKind::Manage,
        };
        let request = question::request(permission, subject);
        Some(Action { kind, name: permission.action(), request })
    };
    let mut actions: Vec<_> = P::ALL.iter().filter_map(action).collect();
    actions.sort_by_key(|action| action.kind);
    actions
}

/// Returns the actions that a caller may be allowed, grouped by their kind and reasons.
fn entries(sources: &Sources<'_>, mounts: &Mounts, actions: &[Action<'_>]) -> Vec<v1::AccessEntry> {
    let mut groups: Vec<(v1::AccessEntry, Vec<String>)> = Vec::new();
    for Action { kind, name, request } in actions {
        let (caller, favored) = (sources.caller, request.at_best());
        // Without `favors`, path rules allow only what they allow in every API.
        let path = vault_paths::find(caller, mounts, &favored).filter(|path| {
            let is_by_rules = |one: Matched<'_>| one.statement.vault_acls().next().is_some();
            !caller.decide(request).has_allow()
                && caller.decide(&path.call(&favored)).allowed_by.is_some_and(is_by_rules)
        });
        let best = caller.decide(&path.as_ref().map_or(favored, |path| path.call(&favored)));
        if !best.is_allowed() {
            continue;
        }
        let worst = sources.caller.decide(&request.at_worst());
        let mut allowed_by =
            sources.allowing(request, if worst.has_allow() { &worst } else { &best });
        if let Some((source, path)) = allowed_by.as_mut().zip(path.as_ref()) {
            source.description += &format!(", for {} in the Vault API", path.request);
        }
        let entry = v1::AccessEntry {
            kind: (*kind).into(),
            actions: Vec::new(),
            conditional: !worst.is_allowed(),
            allowed_by,
            limited_by: worst.denied_by.map(|matched| sources.statement(request, matched)),
        };
        match groups.iter_mut().find(|(other, _)| *other == entry) {
            Some((_, names)) => names.push(name.clone()),
            None => groups.push((entry, vec![name.clone()])),
        }
    }
    groups.into_iter().map(|(entry, actions)| v1::AccessEntry { actions, ..entry }).collect()
}

impl Handle<op::ListResourceAccess> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListResourceAccessRequest,
    ) -> Result<v1::ListResourceAccessResponse, CallError> {
        let size = field::page_size(request.page_size)?;
        let named = field::optional("instance_id", &request.instance_id)?;
        let (key, secret);
        let (subject, instance, policy) = match (&*request.key_id, &*request.secret_name) {
            ("", "") => {
                let hint = "give a key (--key) or a secret (--secret-name)";
                return Err(Invalid::Missing { field: "key_id", hint }.into());
            }
            (id, "") if named.is_none() => {
                key = call.on_key(field::key("key_id", id)?)?.resource().clone();
                (Subject::Key(&key), key.instance, &key.lifecycle.policy)
            }
            ("", name) => {
                let name = field::parse("secret_name", name)?;
                secret = call.on_secret(named, &name)?.resource().clone();
                (Subject::Secret(&secret), secret.instance, &secret.policy)
            }
            _ => {
                let (other, hint) = ("secret_name or instance_id", "name a key by key_id alone");
                return Err(Invalid::Both { one: "key_id", other, hint }.into());
            }
        };
        let actions = actions(subject);
        let grantees: BTreeSet<_> = policy.iter().flat_map(|policy| policy.grantees()).collect();

        // Other callers are hidden, so that no page token names a caller of another tenant.
        let row = |binding: Binding| {
            let by_role = |Action { request, .. }: &Action<'_>| {
                binding.allows(request.permission, request.subject.resource())
            };
            let is_candidate = grantees.contains(&binding.caller)
                || binding.has_allow_on(subject)
                || binding.grants.iter().any(|grant| grant.scope.covers(subject.resource()))
                    && actions.iter().any(by_role);
            let name = binding.caller;
            (name.clone(), if is_candidate { Row::Shown(name) } else { Row::Hidden })
        };
        let chunk = |after: Option<CallerName>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let bindings = page::records_after::<Binding>(&*view, &[], after.as_ref(), limit)?;
            Ok(bindings.into_iter().map(row).collect())
        };
        let tokens = call.page_tokens(self.changes.custody(), instance);
        let after = tokens.read::<Grantee>(&request.page_token)?.map(Into::into);
        let candidates = page::scan(after, size, Some(&tokens), |_| 0, chunk).await?;
        self.evaluate(call, (instance, subject), &actions, candidates).await
    }
}

impl Policies {
    /// Decides the actions for as many of the candidates as fit a page.
    async fn evaluate(
        &self,
        call: &AdmittedCall,
        (instance, subject): (InstanceId, Subject<'_>),
        actions: &[Action<'_>],
        candidates: page::Page<CallerName>,
    ) -> Result<v1::ListResourceAccessResponse, CallError> {
        let sees_cluster = call.sees(Resource::Cluster);
        let mounts = vault_paths::mounts(call, Subject::Instance(instance))?;
        let mut response = v1::ListResourceAccessResponse::default();
        let (mut statements, mut bytes) = (0, 0);
        for name in candidates.shown {
            if statements >= PAGE_STATEMENTS_MAX {
                return Ok(response);
            }
            // Not through the cache, where a list would evict the callers that are active.
            let Some(mut binding) = Binding::load(&*self.changes.control().view(), &name)? else {
                continue;
            };
            if Offboarding::blocks(&*self.changes.control().view(), &name)? {
                response.next_page_token = name.to_string();
                continue;
            }
            let policies = &mut binding.attached.policies;
            policies.retain(|one| [instance, InstanceId::CLUSTER].contains(&one.scope));
            let caller = Caller::of(binding)
                .with_credentials(subject, &*self.changes.control().view())??;
            statements += caller.question_cost();
            let entries = entries(&Sources { caller: &caller, sees_cluster }, &mounts, actions);
            if !entries.is_empty() {
                let access = v1::CallerAccess { caller: name.to_string(), entries };
                bytes += access.encoded_len();
                if bytes > PAGE_BYTES_MAX && !response.callers.is_empty() {
                    return Ok(response);
                }
                response.callers.push(access);
            }
            response.next_page_token = name.to_string();
            tokio::task::yield_now().await;
        }
        response.next_page_token = candidates.next_token;
        Ok(response)
    }
}
