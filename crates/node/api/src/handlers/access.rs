//! Callers: `twinkeep.v1.AccessService`.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::access::{Grant, Permission, Resource, Role, Scope};
use twinkeep_core::credential::is_final_by_default;
use twinkeep_core::id::Revision;
use twinkeep_core::name::{CallerName, Grantee};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{Binding, Record as _, Token};
use twinkeep_core::tenancy::{BindingChange, BindingEdit, Defaults};
use twinkeep_pipeline::change::{Changes, Done, Effect, unexpected_outcome};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{
    CERTIFICATE_LIFETIME_DEFAULT, CERTIFICATE_LIFETIME_MAX, CSR_BYTES_MAX, check,
};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::{InstanceRef, KeyRef};
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::{CallerIssuer, Ports, Reached};
use twinkeep_pipeline::propagation::Extent;
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::Row;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use crate::handlers::{convert, groups};

/// `twinkeep.v1.AccessService`.
pub(crate) struct Access {
    pub(super) changes: Changes,
    issuer: Arc<dyn CallerIssuer>,
}

impl Access {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), issuer: Arc::clone(&ports.issuer) }
    }
}

impl Handle<op::IssueCallerCertificate> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::IssueCallerCertificateRequest,
    ) -> Result<v1::IssueCallerCertificateResponse, CallError> {
        let caller = field::parse("caller", &request.caller)?;
        check("csr_pem", request.csr_pem.len(), CSR_BYTES_MAX, "send one request with one key")?;
        let lifetime = lifetime(request.lifetime_s)?;
        // Needs the permission cluster-wide: whoever issues certificates can become any caller.
        call.on_cluster()?;
        let issued = self.issuer.issue(
            &*self.changes.control().view(),
            &caller,
            &request.csr_pem,
            lifetime,
            is_final(request)?,
        )?;
        let state_index =
            super::credentials::record_issued(&self.changes, call, &caller, &issued.facts).await?;
        Ok(v1::IssueCallerCertificateResponse {
            certificate_chain_pem: issued.certificate_chain_pem,
            endpoint_trust_pem: issued.endpoint_trust_pem,
            not_after_unix_ms: issued.not_after_unix_ms,
            not_renewable: issued.facts.is_final,
            default_instance_ids: super::credentials::holder_defaults(call, &caller)?,
            state_index,
        })
    }
}

fn is_final(request: &v1::IssueCallerCertificateRequest) -> Result<bool, Invalid> {
    match (request.renewable, request.not_renewable) {
        (true, true) => {
            Err(Invalid::Both { one: "renewable", other: "not_renewable", hint: "give one" })
        }
        (false, false) => Ok(is_final_by_default(request.lifetime_s)),
        (_, is_final) => Ok(is_final),
    }
}

fn lifetime(seconds: u64) -> Result<Duration, Invalid> {
    match Duration::from_secs(seconds) {
        Duration::ZERO => Ok(CERTIFICATE_LIFETIME_DEFAULT),
        lifetime if lifetime <= CERTIFICATE_LIFETIME_MAX => Ok(lifetime),
        _ => {
            let range = "a certificate is valid for at most 397 days (34300800 s); renew it \
                         before it expires";
            Err(Invalid::OutOfRange { field: "lifetime_s", number: seconds, range })
        }
    }
}

impl Handle<op::GrantRoles> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GrantRolesRequest,
    ) -> Result<v1::GrantRolesResponse, CallError> {
        let grants = grants(call, &request.grants)?;
        if grants.iter().any(|grant| grant.role == Role::Unsealer && grant.scope != Scope::Cluster)
        {
            let problem = "UNSEALER applies to the whole cluster; omit the instance or key";
            return Err(Invalid::Text { field: "grants", problem: problem.to_owned() }.into());
        }
        let change = Change {
            caller: field::parse_with("caller", &request.caller, CallerName::parse_grantee)?,
            expected_revision: request.expected_revision,
            edit: BindingEdit::Grant(grants),
            token: self.changes.token(call, request)?,
        };
        let Changed { binding, reached, .. } = self.set(call, &change).await?;
        let (binding, durability) =
            (Some(convert::binding(&binding)), convert::durability(reached));
        Ok(v1::GrantRolesResponse { binding, durability, state_index: reached.index })
    }
}

impl Handle<op::RevokeRoles> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeRolesRequest,
    ) -> Result<v1::RevokeRolesResponse, CallError> {
        let grants = grants(call, &request.grants)?;
        let revokes_admin = grants.contains(&Grant { role: Role::Admin, scope: Scope::Cluster });
        let change = Change {
            caller: field::parse_with("caller", &request.caller, CallerName::parse_grantee)?,
            expected_revision: request.expected_revision,
            edit: BindingEdit::Revoke(grants.clone()),
            token: self.changes.token(call, request)?,
        };
        if change.caller == *call.caller() && revokes_admin {
            call.on_cluster()?;
            return Err(CallError::OwnAdmin);
        }
        let Changed { binding, before, reached } = self.set(call, &change).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere(call, reached, extent_of(call, &grants)?).await?;
        Ok(v1::RevokeRolesResponse {
            binding: Some(convert::binding(&binding)),
            warnings: revocation_warnings(call, &grants, before.as_deref(), &binding)?,
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// Names the revoked grants that the caller did not have, and the remaining ones that overlap them.
fn revocation_warnings(
    call: &AdmittedCall,
    revoked: &[Grant],
    before: Option<&[Grant]>,
    after: &Binding,
) -> Result<Vec<String>, CallError> {
    let described = |grant: &Grant| {
        let role = grant.role.as_str().to_uppercase().replace('-', "_");
        match grant.scope {
            Scope::Cluster => format!("{role} on the cluster"),
            Scope::Instance(id) => format!("{role} on {id}"),
            Scope::Key(id) => format!("{role} on {id}"),
        }
    };
    let covers = |outer: Scope, inner: Scope| -> Result<bool, CallError> {
        Ok(match (outer, inner) {
            (Scope::Instance(instance), Scope::Key(id)) => {
                call.records().key(id)?.is_some_and(|key| key.instance == instance)
            }
            _ => outer == Scope::Cluster,
        })
    };
    let caller = &after.caller;
    let missing = revoked.iter().filter(|one| before.is_some_and(|held| !held.contains(one)));
    let mut warnings: Vec<_> =
        missing.map(|one| format!("{caller} did not have {}", described(one))).collect();
    for kept in &after.grants {
        for Grant { scope, .. } in revoked.iter().filter(|one| one.role == kept.role) {
            if covers(kept.scope, *scope)? || covers(*scope, kept.scope)? {
                warnings.push(format!("{caller} still has {}", described(kept)));
                break;
            }
        }
    }
    Ok(warnings)
}

/// Returns the keys that grants give access to.
fn extent_of(call: &AdmittedCall, grants: &[Grant]) -> Result<Extent, CallError> {
    let mut extents = Vec::new();
    for grant in grants {
        extents.push(match grant.scope {
            Scope::Cluster => Extent::Cluster,
            Scope::Instance(instance) => Extent::Instance(instance),
            Scope::Key(key) => call
                .records()
                .key(key)?
                .map_or(Extent::Cluster, |key| Extent::Instance(key.instance)),
        });
    }
    extents.dedup();
    Ok(if let [only] = extents[..] { only } else { Extent::Cluster })
}

impl Handle<op::SetDefaultInstances> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetDefaultInstancesRequest,
    ) -> Result<v1::SetDefaultInstancesResponse, CallError> {
        let caller = field::parse("caller", &request.caller)?;
        let named: Vec<InstanceRef> =
            field::list("instance_ids", &request.instance_ids, Defaults::PINNED_MAX)?;
        call.on_cluster()?;
        let mut instances = Vec::new();
        for instance in named {
            instances.push(call.on_instance(instance)?.resource().id);
        }
        call.audit_record().annotate(|fields| fields.default_instances(&instances));
        let change = Change {
            caller,
            expected_revision: 0,
            edit: BindingEdit::SetDefaults(instances),
            token: self.changes.token(call, request)?,
        };
        let Changed { binding, reached, .. } = self.set(call, &change).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::SetDefaultInstancesResponse {
            binding: Some(convert::binding(&binding)),
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// A change of a caller's binding.
struct Change {
    caller: CallerName,
    /// 0 for any.
    expected_revision: u64,
    edit: BindingEdit,
    /// Keeps a late retry from undoing changes that others have made since.
    token: Option<Token>,
}

/// The outcome of a [`Change`].
struct Changed {
    /// The parts of the binding that the requesting caller may see.
    binding: Binding,
    /// The grants before the change; `None` if an earlier attempt had already applied it.
    before: Option<Vec<Grant>>,
    reached: Reached,
}

/// Tells whether the caller may list bindings. Others get revisions that count only the changes in
/// their own instances.
fn sees_whole_revision(call: &AdmittedCall) -> bool {
    call.binding().allows(Permission::ListRoleBindings, Resource::Cluster)
}

impl Access {
    /// Authorizes and applies a change.
    async fn set(&self, call: &AdmittedCall, change: &Change) -> Result<Changed, CallError> {
        if let BindingEdit::Grant(grants) | BindingEdit::Revoke(grants) = &change.edit {
            grants.iter().try_for_each(|grant| self.reach(call, grant.scope))?;
            call.audit_record().describe_change(|fields| fields.resolved_grants(grants));
        }
        if matches!(change.edit, BindingEdit::Grant(_)) {
            groups::check_issuer(call, "caller", &change.caller).await?;
        }
        if !sees_whole_revision(call) && self.revokes_from_stranger(change)? {
            // Another node may have acknowledged the grant.
            self.changes.control().catch_up(call.deadline()).await?;
            if self.revokes_from_stranger(change)? {
                return Err(CallError::NeverGranted(change.caller.clone()));
            }
        }
        let explicit = field::revision(change.expected_revision);
        let mut guard = None;
        loop {
            let held = Binding::load(&*self.changes.control().view(), &change.caller)?;
            let (command, expected) = self.command(call, change, held.as_ref())?;
            if explicit.is_some() && explicit != expected {
                // Possibly changed by this same request. Otherwise, grants computed from this
                // revision must not overwrite those of the other.
                let earlier = self.changes.earlier(call, change.token.as_ref()).await?;
                let mismatch = Refusal::RevisionMismatch { expected: explicit, found: expected };
                return self.set_by(call, held, earlier.ok_or(mismatch)?);
            }
            match self.changes.propose(call, change.token.clone(), command).await? {
                Done::Refused(Refusal::RevisionMismatch { .. }, reached)
                    if explicit.is_none() && call.may_retry(&mut guard).await =>
                {
                    call.audit_record().retried();
                    self.changes.caught_up(call, reached).await?;
                }
                done => return self.set_by(call, held, done),
            }
        }
    }

    /// Tells whether a change revokes roles in instances where the caller has never had access. An
    /// instance's admin cannot list bindings to find that out.
    fn revokes_from_stranger(
        &self,
        Change { caller, edit, .. }: &Change,
    ) -> Result<bool, CallError> {
        let BindingEdit::Revoke(grants) = edit else { return Ok(false) };
        let view = self.changes.control().view();
        let Some(held) = Binding::load(&*view, caller)? else { return Ok(true) };
        Ok(held.revision_in(&edit.scopes(&*view)?).is_none()
            && !grants.iter().any(|grant| held.grants.contains(grant)))
    }

    /// Builds a change's command from this node's state, and returns the revision that it names.
    fn command(
        &self,
        call: &AdmittedCall,
        Change { caller, edit, expected_revision, .. }: &Change,
        held: Option<&Binding>,
    ) -> Result<(Command, Option<Revision>), CallError> {
        let caller = caller.clone();
        let mut expected = held.map(|held| held.revision);
        let scoped = *expected_revision == 0 || !sees_whole_revision(call);
        if scoped {
            let scopes = edit.scopes(&*self.changes.control().view())?;
            expected = held.and_then(|held| held.revision_in(&scopes));
        }
        Ok((BindingChange { caller, edit: edit.clone(), expected, scoped }.into(), expected))
    }

    fn set_by(
        &self,
        call: &AdmittedCall,
        held: Option<Binding>,
        done: Done,
    ) -> Result<Changed, CallError> {
        let (applied, reached) = done.applied()?;
        let Applied::Binding(binding) = applied else { return Err(unexpected_outcome(applied)) };
        let before = match held {
            Some(held) => (held.revision < binding.revision).then_some(held.grants),
            None => Some(Vec::new()),
        };
        Ok(Changed { binding: self.shown(call, *binding), before, reached })
    }

    /// Authorises a change of grants in a scope: an admin of one instance gives and takes roles
    /// there, not elsewhere.
    fn reach(&self, call: &AdmittedCall, scope: Scope) -> Result<(), CallError> {
        match scope {
            Scope::Cluster => call.on_cluster().map(|_| ()),
            Scope::Instance(instance) => call.on_instance(instance).map(|_| ()),
            Scope::Key(key) => call.on_key(key).map(|_| ()),
        }
    }

    /// Returns the parts of a changed binding that the requesting caller may see.
    fn shown(&self, call: &AdmittedCall, mut binding: Binding) -> Binding {
        if !call.sees(Resource::Cluster) {
            binding.grants.retain(|grant| match grant.scope {
                Scope::Cluster => false,
                Scope::Instance(instance) => call.sees(Resource::Instance(instance)),
                Scope::Key(id) => {
                    let key = call.records().key(id).ok().flatten();
                    key.is_some_and(|key| call.sees(Resource::Key(key.instance, id)))
                }
            });
            binding.attached.defaults.instances.retain(|id| call.sees(Resource::Instance(*id)));
            binding.attached.local.retain(|id| call.sees(Resource::Instance(*id)));
        }
        if !sees_whole_revision(call) {
            // The outcome has the revisions of the changed scopes only.
            let scoped = binding.revision_in(binding.attached.revisions.keys());
            binding.revision = scoped.unwrap_or(binding.revision);
        }
        binding
    }
}

fn grants(call: &AdmittedCall, wire: &[v1::Grant]) -> Result<Vec<Grant>, CallError> {
    if wire.is_empty() {
        return Err(Invalid::Missing { field: "grants", hint: "give at least one" }.into());
    }
    check("grants", wire.len(), Binding::GRANTS_MAX, "split the request")?;
    let grants = wire.iter().map(|wire| grant(call, wire)).collect();
    // Resolving a name authorizes only that grant. `Access::set` authorizes all of them.
    call.audit_record().set_authorized(false);
    grants
}

/// Reads a grant. A name or alias is resolved now; the grant does not follow it later.
fn grant(call: &AdmittedCall, wire: &v1::Grant) -> Result<Grant, CallError> {
    let role = Role::required("role", wire.role)?;
    let scope = match (wire.instance_id.as_str(), wire.key_id.as_str()) {
        ("", "") => Scope::Cluster,
        (instance, "") => Scope::Instance(match field::parse("instance_id", instance)? {
            InstanceRef::Id(id) => id,
            name => call.on_instance(name)?.resource().id,
        }),
        ("", key) => Scope::Key(match field::key("key_id", key)? {
            KeyRef::Id(id) => id,
            alias => call.on_key(alias)?.resource().id,
        }),
        _ => {
            let hint = "a key implies its instance: leave instance_id empty";
            return Err(Invalid::Both { one: "instance_id", other: "key_id", hint }.into());
        }
    };
    Ok(Grant { role, scope })
}

impl Handle<op::ListRoleBindings> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListRoleBindingsRequest,
    ) -> Result<v1::ListRoleBindingsResponse, CallError> {
        let size = field::page_size(request.page_size)?;
        let after = field::optional::<Grantee>("page_token", &request.page_token)?.map(Into::into);
        call.on_cluster()?;
        if let Some(Grantee(caller)) = field::optional("caller", &request.caller)? {
            let found = Binding::load(&*self.changes.control().view(), &caller)?;
            let bindings = found.iter().map(convert::binding).collect();
            return Ok(v1::ListRoleBindingsResponse { bindings, ..Default::default() });
        }
        let chunk = |after: Option<CallerName>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let bindings = page::records_after::<Binding>(&*view, &[], after.as_ref(), limit)?;
            let row = |one: &Binding| (one.caller.clone(), Row::Shown(convert::binding(one)));
            Ok(bindings.iter().map(row).collect())
        };
        let page = page::scan(after, size, None, |_| 0, chunk).await?;
        Ok(v1::ListRoleBindingsResponse {
            bindings: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}
