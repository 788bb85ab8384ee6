//! Finds the request to the Vault API by which path rules allow an action that they deny elsewhere.

use std::collections::BTreeSet;

use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;
use twinkeep_core::mount::{MountEngine, Mounts};
use twinkeep_core::policy::{Capability, Request, Subject, VaultAcl, VaultRequest, VaultRoute};
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::caller::Caller;

/// Most requests that are decided in one search.
const CANDIDATES_MAX: usize = 64;

/// Returns the mounts of the subject's instance.
pub(super) fn mounts(call: &AdmittedCall, subject: Subject<'_>) -> Result<Mounts, CallError> {
    let instance = subject.instance().map(|id| call.records().instance(id)).transpose()?.flatten();
    Ok(instance.map(|one| one.settings.properties.mounts.clone()).unwrap_or_default())
}

/// A request to the Vault API that is allowed an action.
pub(super) struct Path {
    pub(super) request: VaultRequest,
    capability: Capability,
    /// The name of the key that it creates.
    new_alias: Option<twinkeep_core::lifecycle::AliasName>,
}

impl Path {
    /// Returns the call that this request makes.
    pub(super) fn call<'a>(&'a self, asked: &Request<'a>) -> Request<'a> {
        let subject = match (&self.new_alias, asked.subject) {
            (Some(alias), Subject::Instance(instance)) => {
                Subject::KeyName { instance, alias, is_transit: true }
            }
            (_, subject) => subject,
        };
        Request { vault: Some(&self.request), subject, ..*asked }
    }
}

/// Returns the first request that path rules grant, and in which the action has an Allow.
pub(super) fn find(caller: &Caller, mounts: &Mounts, asked: &Request<'_>) -> Option<Path> {
    let policies = caller.binding.attached.policies.iter();
    let in_scope = policies.filter(|one| {
        one.scope == InstanceId::CLUSTER || Some(one.scope) == asked.subject.instance()
    });
    // PutSecretValue can imply PatchSecretValue.
    let statements = in_scope.flat_map(|one| one.policy.compiled()).filter(|(_, actions)| {
        actions.contains(asked.permission) || asked.permission == Permission::PatchSecretValue
    });
    let of_acl = |acl: &VaultAcl| {
        let (_, engine) = mounts.iter().find(|(path, _)| **path == acl.mount)?;
        acl.suits(engine).then(|| candidates(acl, engine, asked))
    };
    let acls = statements.flat_map(|(statement, _)| statement.vault_acls());
    let (paths, mut seen) = (acls.filter_map(of_acl).flatten(), BTreeSet::new());
    // Path rules treat all of a caller's credentials alike.
    paths
        .filter(|path| seen.insert((path.capability, path.request.to_string())))
        .take(CANDIDATES_MAX)
        .find(|path| path.call(asked).decide(&caller.binding, &caller.rights).has_allow())
}

/// Returns the requests to a mount that need the action, and that its rules grant.
fn candidates(acl: &VaultAcl, engine: MountEngine, asked: &Request<'_>) -> Vec<Path> {
    let is_instance = matches!(asked.subject, Subject::Instance(_));
    let creates_key = is_instance && asked.permission == Permission::CreateKey;
    let names: Vec<_> = match asked.permission {
        _ if creates_key => acl.key_names().iter().map(|name| name.replace('+', "NAME")).collect(),
        Permission::ListAliases if is_instance => vec![String::new()],
        _ => asked.subject.names_in(&acl.mount, engine).into_iter().map(str::to_owned).collect(),
    };
    let is_new = creates_key || matches!(asked.subject, Subject::NewSecret(..));
    let routes = VaultRoute::of(engine).iter().filter(|route| {
        route.actions().any(|action| action == asked.permission)
            && (is_new || route.capability != Capability::Create)
    });
    let mut found = Vec::new();
    for route in routes {
        for name in &names {
            let mut paths = route.paths(&acl.mount, name);
            paths.retain(|path| acl.grants(route.capability, path));
            found.extend(paths.into_iter().map(|path| Path {
                request: VaultRequest::needing(route.capability, path),
                capability: route.capability,
                new_alias: acl.mount.alias(name).ok().filter(|_| creates_key),
            }));
        }
    }
    found
}
