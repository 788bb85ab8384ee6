//! Support for front ends with numbered pages, which report the length of the whole list.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::KeyCount;
use twinkeep_core::list::List;
use twinkeep_core::policy::{
    CallerPolicy, Effect, PolicyLocation, ResourceKind, ResourcePattern, Statement,
};
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::SecretCount;
use twinkeep_core::state::Fault;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::{Peer, Principal};

use super::Directory;

/// The RPC of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// ListInstances.
    Instances,
    /// ListKeys.
    Keys,
    /// ListAliases.
    Aliases,
    /// ListSecrets.
    Secrets,
}

impl Directory<'_> {
    /// Returns the version of an instance's list for the holder of an AccessKey; the list of
    /// instances has [`InstanceId::CLUSTER`]. Call this before reading the list.
    ///
    /// The version changes with the list's records and with the caller's access to them. It is
    /// local to this process, and must not reach the caller: hidden entries change it too.
    ///
    /// Returns `None` if only the RPC can tell, for example that the instance does not exist.
    #[must_use]
    pub fn list_version(&self, peer: &Peer, kind: ListKind, instance: InstanceId) -> Option<u64> {
        let Principal::AccessKey(signed) = &peer.principal else { return None };
        let list = match kind {
            ListKind::Instances => List::Instances,
            _ if peer.instance.is_some_and(|only| only != instance) => return None,
            _ if self.caches.records.instance(instance).ok()?.is_none() => return None,
            ListKind::Keys | ListKind::Aliases => List::Keys(instance),
            ListKind::Secrets => List::Secrets(instance),
        };
        let caller = self.caches.records.caller_in(signed.caller(), None, None).ok()?;
        let mut version = DefaultHasher::new();
        self.ports.control.changed_at(list.mark()).hash(&mut version);
        // Grants in other instances matter only for the list of instances.
        let scoped = caller.binding.revision_in(&[instance, InstanceId::CLUSTER]);
        let revision = scoped.filter(|_| kind != ListKind::Instances);
        revision.unwrap_or(caller.binding.revision).get().hash(&mut version);
        // Login roles and access points change access without those revisions.
        caller.binding.attached.local.contains(&instance).hash(&mut version);
        for attached in policies_in(&caller, instance) {
            minicbor::to_vec(attached).ok()?.hash(&mut version);
        }
        Some(version.finish())
    }

    /// Returns the length of a list that has a [version](Self::list_version), if it is stored and
    /// the caller may see all entries. This leaves no audit record, so use the result only together
    /// with a call of the list's RPC.
    #[must_use]
    pub fn list_total(&self, peer: &Peer, kind: ListKind, instance: InstanceId) -> Option<usize> {
        let Principal::AccessKey(signed) = &peer.principal else { return None };
        let caller = self.caches.records.caller_in(signed.caller(), None, None).ok()?;
        usize::try_from(self.stored_total(&caller, kind, instance).ok()??).ok()
    }

    fn stored_total(
        &self,
        caller: &Caller,
        kind: ListKind,
        instance: InstanceId,
    ) -> Result<Option<u64>, Fault> {
        let (permission, targets) = match kind {
            ListKind::Keys => (Permission::ListKeys, "key/"),
            ListKind::Secrets => (Permission::ListSecrets, "secret/"),
            ListKind::Instances | ListKind::Aliases => return Ok(None),
        };
        if !is_allowed_on_all(caller, permission, instance) {
            return Ok(None);
        }
        // An entry's own policy may hide it.
        let view = self.ports.control.view();
        let prefix =
            [PolicyLocation::prefix(Some(instance)).as_slice(), targets.as_bytes()].concat();
        if !PolicyLocation::list(&*view, &prefix, &[], 1)?.is_empty() {
            return Ok(None);
        }
        Ok(match kind {
            ListKind::Keys => KeyCount::load(&*view, &instance)?.map(|count| count.keys),
            _ => Some(SecretCount::of(&*view, instance)?.secrets),
        })
    }
}

fn policies_in(caller: &Caller, instance: InstanceId) -> impl Iterator<Item = &CallerPolicy> {
    let policies = caller.binding.attached.policies.iter();
    policies.filter(move |attached| [instance, InstanceId::CLUSTER].contains(&attached.scope))
}

/// Tells whether the caller's roles and policies allow ListKeys or ListSecrets on every entry of an
/// instance, whatever its name and tags are.
pub(super) fn is_allowed_on_all(
    caller: &Caller,
    permission: Permission,
    instance: InstanceId,
) -> bool {
    let covers_all = |pattern: &ResourcePattern| {
        pattern.instance.is_none_or(|only| only == instance)
            && match &pattern.kind {
                ResourceKind::All => true,
                ResourceKind::Keys => permission == Permission::ListKeys,
                ResourceKind::Secret(glob) => {
                    permission == Permission::ListSecrets && glob.as_str() == "*"
                }
                ResourceKind::Key(_)
                | ResourceKind::Alias(_)
                | ResourceKind::Transit(_)
                | ResourceKind::LoginRole(_) => false,
            }
    };
    let statements: Vec<&Statement> = policies_in(caller, instance)
        .flat_map(|attached| attached.policy.compiled())
        .filter(|(_, permissions)| permissions.contains(permission))
        .map(|(statement, _)| statement)
        .collect();
    let is_unconditional =
        |one: &&Statement| one.conditions.is_empty() && one.resources.iter().any(covers_all);
    statements.iter().all(|statement| statement.effect == Effect::Allow)
        && (caller.rights.allow(permission, Resource::Instance(instance))
            || statements.iter().any(is_unconditional))
}
