//! Support for the Vault API, which needs an instance's mounts to choose the RPC of a request.
//!
//! These look-ups read the node's caches and leave no audit record. They reveal only what the
//! sender's roles and policies let it find out, and the RPC that follows is authorized as usual.

mod capabilities;

use std::fmt;
use std::sync::Arc;

use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;
use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::login::{AuthMount, LoginRole, RoleIdentity};
use twinkeep_core::mount::{MountPath, Mounts};
use twinkeep_core::policy::{Request, Subject, VaultAcl, VaultRequest};
use twinkeep_core::record::{InstanceKind, InstanceRecord, KeyRecord, Record as _};
use twinkeep_core::state::Fault;
use twinkeep_pipeline::parse::reference::{AliasRef, InstanceRef};
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{
    Peer, has_access_to, is_delegate_everywhere, namespace_candidates, rule_default,
};
use twinkeep_proto::v1;

use super::Directory;

/// The instance that serves a Vault request, as the request's sender may see it.
pub struct Namespace {
    instance: Cached<InstanceRecord>,
    caller: Cached<Caller>,
    role: Option<RoleIdentity>,
    rule_default: Option<InstanceId>,
    source: Option<std::net::IpAddr>,
    request: Option<Arc<VaultRequest>>,
}

/// Why no instance serves a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamespaceError {
    /// The token is not accepted, or the instance does not exist or is closed to the caller.
    Denied,
    /// The request names no instance, and several are possible.
    Ambiguous,
    /// The store cannot be read.
    Unavailable,
}

impl From<Fault> for NamespaceError {
    fn from(_: Fault) -> Self {
        Self::Unavailable
    }
}

impl Namespace {
    /// Returns the instance's id.
    #[must_use]
    pub fn id(&self) -> InstanceId {
        self.instance.id
    }

    /// Returns the instance's mounts.
    #[must_use]
    pub fn mounts(&self) -> &Mounts {
        &self.instance.settings.properties.mounts
    }

    /// Returns a mount's description, or the empty string.
    #[must_use]
    pub fn description(&self, mount: &MountPath) -> &str {
        let all = &self.instance.settings.properties.mount_descriptions;
        all.get(mount).map_or("", |text| text.as_str())
    }

    /// Returns the lease of a KV version 1 mount, if it has its own.
    #[must_use]
    pub fn lease_s(&self, mount: &MountPath) -> Option<u32> {
        self.instance.settings.properties.mount_leases.get(mount).copied()
    }

    /// Tells whether the instance's keys are software keys.
    #[must_use]
    pub fn is_software(&self) -> bool {
        self.instance.kind == InstanceKind::Software
    }

    /// Tells whether the caller has path rules that were written for another engine at this mount.
    /// Their `deny` paths would miss the same secrets.
    #[must_use]
    pub fn has_outdated_rules(&self, mount: &MountPath) -> bool {
        let engine = || self.mounts().find(mount.as_str()).map(|(_, engine, _)| engine);
        self.acls().any(|acl| acl.mount == *mount && !engine().is_some_and(|now| acl.suits(now)))
    }

    /// Tells whether the caller has Vault's path rules in this instance.
    #[must_use]
    pub fn has_path_rules(&self) -> bool {
        self.acls().next().is_some()
    }

    fn acls(&self) -> impl Iterator<Item = &VaultAcl> {
        let policies = self.caller.binding.attached.policies.iter();
        policies
            .filter(|one| [self.id(), InstanceId::CLUSTER].contains(&one.scope))
            .flat_map(|one| one.policy.statements())
            .flat_map(|statement| statement.vault_acls())
    }

    fn allows(&self, permission: Permission, subject: Subject<'_>) -> bool {
        self.allows_in(self.request.as_deref(), permission, subject)
    }

    fn allows_in(
        &self,
        vault: Option<&VaultRequest>,
        permission: Permission,
        subject: Subject<'_>,
    ) -> bool {
        let call = Request {
            vault,
            role: self.role.as_ref(),
            rule_default: self.rule_default,
            ..Request::new(permission, subject, self.source)
        };
        self.caller.decide(&call).is_allowed()
    }
}

impl fmt::Debug for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Namespace").field(&self.id()).finish()
    }
}

impl Directory<'_> {
    /// Returns the instance for the holder of a bearer token: the `named` one, else the
    /// endpoint's, else the caller's only default instance or only accessible instance.
    ///
    /// # Errors
    /// See [`NamespaceError`].
    pub async fn namespace(
        &self,
        peer: &Peer,
        named: Option<&str>,
    ) -> Result<Namespace, NamespaceError> {
        use NamespaceError::Denied;
        let (name, role) = self.gate.bearer_caller(peer).await.ok_or(Denied)?;
        let records = &self.caches.records;
        let caller = peer.access(&name, records)?;
        let id = match (named.map(str::parse), peer.instance) {
            (Some(Ok(InstanceRef::Id(id))), _) | (None, Some(id)) => id,
            (Some(Ok(InstanceRef::Name(name))), _) => {
                records.instance_named(&name)?.ok_or(Denied)?
            }
            (Some(Err(_)), _) => return Err(Denied),
            (None, None) => match namespace_candidates(records, peer, &caller)?[..] {
                // Only as a last resort: the delegation must not move the caller's other paths.
                [] if is_delegate_everywhere(records, &caller)? => {
                    let all = records.instances()?;
                    let only = all.unreleased().first().filter(|_| all.unreleased().len() == 1);
                    only.copied().ok_or(NamespaceError::Ambiguous)?
                }
                [] => return Err(Denied),
                [only] => only,
                _ => return Err(NamespaceError::Ambiguous),
            },
        };
        let has_access = has_access_to(records, &caller, id)?;
        if !has_access || peer.instance.is_some_and(|endpoint| endpoint != id) {
            return Err(Denied);
        }
        let source = peer.remote.map(|remote| remote.ip().to_canonical());
        let request = peer.vault_request.clone();
        Ok(Namespace {
            instance: records.instance(id)?.ok_or(Denied)?,
            rule_default: rule_default(peer, &caller),
            caller,
            role,
            source,
            request,
        })
    }

    /// Tells whether a namespace is Vault's name for none, and no instance has that name.
    #[must_use]
    pub fn is_root_namespace(&self, named: &str) -> bool {
        let is_free = |name| matches!(self.caches.records.instance_named(&name), Ok(None));
        named == "root" && named.parse().is_ok_and(is_free)
    }

    /// Tells whether the issuer's rules decide a JWT login, rather than a login role. `peer` has
    /// the JWT as its token.
    pub async fn is_login_by_rules(&self, request: &v1::LoginRequest, peer: &Peer) -> bool {
        let view = || self.ports.control.view();
        let is_empty = |roles: Result<Vec<LoginRole>, Fault>| roles.is_ok_and(|all| all.is_empty());
        let has_no_roles = is_empty(LoginRole::list(&*view(), LoginRole::PREFIX, &[], 1));
        let Ok(mount) = request.mount.parse::<AuthMount>() else { return true };
        if has_no_roles {
            return true;
        }
        if !self.gate.accepts(peer).await {
            return false;
        }
        let named = Some(request.instance_id.as_str()).filter(|name| !name.is_empty());
        match self.namespace(peer, named).await {
            _ if request.role.is_empty() => true,
            // Any tenant can give the rules' caller access, which must not divert a role's logins.
            Ok(own) => {
                let has_none = is_empty(LoginRole::page(&*view(), own.id(), Some(&mount), None, 1));
                has_none && !self.gate.role_accepts_jwt(request, peer).await
            }
            // The rules' token would be useless, so a mistyped role must fail.
            Err(NamespaceError::Denied) => false,
            Err(_) => self.gate.login_role(request, peer).is_none(),
        }
    }

    /// Tells whether an alias does not exist, if the caller could describe a new key of that name.
    /// RPCs report a missing key as denied to all but cluster-wide callers.
    #[must_use]
    pub fn is_known_missing(&self, namespace: &Namespace, alias: &AliasName) -> bool {
        let instance = namespace.id();
        let subjects =
            [Subject::Instance(instance), Subject::KeyName { instance, alias, is_transit: true }];
        subjects.into_iter().any(|subject| namespace.allows(Permission::DescribeKey, subject))
            && matches!(self.key_of(namespace, alias), Ok(None))
    }

    /// Reads from the record of a key on which the caller has `permission`.
    pub fn inspect_key<T>(
        &self,
        namespace: &Namespace,
        alias: &AliasName,
        permission: Permission,
        read: fn(&KeyRecord) -> T,
    ) -> Option<T> {
        let key = self.key_of(namespace, alias).ok()??;
        namespace.allows(permission, Subject::Key(&key)).then(|| read(&key))
    }

    fn key_of(
        &self,
        namespace: &Namespace,
        alias: &AliasName,
    ) -> Result<Option<Cached<KeyRecord>>, Fault> {
        let alias = AliasRef { instance: Some(namespace.id().into()), name: alias.clone() };
        let mut found = None;
        self.caches.records.alias_targets(&alias, None, |_, key| found = Some(key))?;
        found.map_or(Ok(None), |id| self.caches.records.key(id))
    }
}
