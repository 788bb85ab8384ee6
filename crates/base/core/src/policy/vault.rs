//! Decides calls by Vault's path rules (ADR 97).
//!
//! A call that serves a Vault request is decided by that request's path. Any other call is decided
//! by the Vault path that has the same effect, and is denied if there is none.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Capability, Effect, Request, Statement, Subject, VaultAcl};
use crate::access::Permission;
use crate::mount::MountEngine;
use crate::record::Binding;
use crate::secret::Secret;

/// The request to the Vault API that a call is a part of.
#[derive(Debug)]
pub struct VaultRequest {
    verb: Capability,
    path: String,
    has_created_key: AtomicBool,
}

impl VaultRequest {
    /// Describes a request. The verb of every POST and PUT is [`Capability::Update`].
    #[must_use]
    pub const fn new(verb: Capability, path: String) -> Self {
        Self { verb, path, has_created_key: AtomicBool::new(false) }
    }

    /// Notes that `encrypt` has created its key, so that `create` covers the rest of the request.
    pub fn note_created_key(&self) {
        self.has_created_key.store(true, Ordering::Relaxed);
    }
}

/// The actions that one capability on one kind of path stands for.
#[derive(Debug)]
pub struct VaultRoute {
    /// The path within the mount. `{}` is the key's or secret's name, and `+` a hash algorithm.
    pub path: &'static str,
    /// The capability.
    pub capability: Capability,
    /// The actions that it allows in every API.
    everywhere: &'static [Permission],
    /// The actions that it allows only within its Vault request, because their RPCs can do more.
    in_request: &'static [Permission],
}

macro_rules! routes {
    ($($capability:ident $path:literal [$($everywhere:ident)*] [$($in_request:ident)*];)*) => {
        &[$(VaultRoute {
            path: $path,
            capability: Capability::$capability,
            everywhere: &[$(Permission::$everywhere),*],
            in_request: &[$(Permission::$in_request),*],
        }),*]
    };
}

// Every node applies alias changes by this table, so it changes only with a cluster version.
const TRANSIT: &[VaultRoute] = routes! {
    Update "encrypt/{}" [Encrypt] [];
    Create "encrypt/{}" [] [CreateKey CreateAlias SetDeletionProtection Encrypt];
    Update "decrypt/{}" [Decrypt] [];
    Update "rewrap/{}" [Rewrap] [ReEncrypt];
    Update "datakey/plaintext/{}" [GenerateDataKey] [];
    Update "datakey/wrapped/{}" [GenerateDataKeyWithoutPlaintext] [];
    Update "sign/{}" [Sign] [GetPublicKey];
    Update "sign/{}/+" [] [Sign GetPublicKey];
    Update "verify/{}" [Verify VerifyMac] [];
    Update "verify/{}/+" [] [Verify VerifyMac];
    Update "hmac/{}" [GenerateMac] [];
    Update "hmac/{}/+" [] [GenerateMac];
    Update "random*" [] [GenerateRandom];
    List "keys/{}" [] [ListAliases];
    Read "keys/{}" [DescribeKey GetPublicKey] [];
    Update "keys/{}" []
        [CreateKey CreateAlias SetDeletionProtection UpdateRotationPolicy DescribeKey GetPublicKey];
    Update "keys/{}/config" [SetMinKeyVersions UpdateRotationPolicy SetDeletionProtection]
        [DescribeKey GetPublicKey];
    Update "keys/{}/rotate" [RotateKey] [DescribeKey GetPublicKey];
    Delete "keys/{}" [] [ScheduleKeyDeletion DeleteAlias];
};

const KV_2: &[VaultRoute] = routes! {
    Read "data/{}" [GetSecretValue] [];
    Create "data/{}" [] [CreateSecret PutSecretValue];
    Update "data/{}" [PutSecretValue] [];
    Patch "data/{}" [PatchSecretValue] [];
    Delete "data/{}" [] [DeleteSecretVersions];
    Read "subkeys/{}" [] [GetSecretValue];
    Update "delete/{}" [DeleteSecretVersions] [];
    Update "undelete/{}" [UndeleteSecretVersions] [];
    Update "destroy/{}" [DestroySecretVersions] [];
    List "metadata/{}" [] [ListSecrets];
    Read "metadata/{}" [DescribeSecret] [];
    Create "metadata/{}" [] [CreateSecret UpdateSecret];
    Update "metadata/{}" [] [UpdateSecret];
    Patch "metadata/{}" [] [UpdateSecret];
    Delete "metadata/{}" [] [DeleteSecret];
};

const KV_1: &[VaultRoute] = routes! {
    Read "{}" [GetSecretValue] [];
    Create "{}" [] [CreateSecret];
    Update "{}" [PutSecretValue] [];
    Delete "{}" [] [DeleteSecret];
    List "{}" [] [ListSecrets];
};

const HASHES: &str =
    "none sha1 sha2-224 sha2-256 sha2-384 sha2-512 sha3-224 sha3-256 sha3-384 sha3-512";

impl VaultRoute {
    /// Returns the routes of an engine that a policy can allow.
    #[must_use]
    pub const fn of(engine: MountEngine) -> &'static [Self] {
        match engine {
            MountEngine::Transit => TRANSIT,
            MountEngine::Kv => KV_2,
            MountEngine::Kv1 => KV_1,
        }
    }

    /// Returns the actions that a request on this route may need.
    pub fn actions(&self) -> impl Iterator<Item = Permission> {
        self.everywhere.iter().chain(self.in_request).copied()
    }
}

impl VaultAcl {
    /// Tells whether the condition holds for a call.
    pub(super) fn allows(&self, call: &Request<'_>) -> bool {
        // A write that also asks for GetSecretValue needs a rule that allows reading.
        let decides = |request: &&VaultRequest| {
            call.permission != Permission::GetSecretValue || request.verb == Capability::Read
        };
        if let Some(request) = call.vault.filter(decides) {
            // With a raw AES key, ReEncrypt reveals the plaintext.
            return (call.permission != Permission::ReEncrypt || call.subject.is_transit())
                && self.allows_request(request, call.subject);
        }
        let assumes_request = call.favors == Some(Effect::Allow);
        VaultRoute::of(self.engine).iter().any(|route| {
            (route.everywhere.contains(&call.permission)
                || assumes_request && route.in_request.contains(&call.permission))
                && self.opens(route, call.subject)
        })
    }

    /// Returns the actions of the routes that a new name would open.
    pub(super) fn gained(&self, before: Subject<'_>, after: Subject<'_>) -> Vec<Permission> {
        let routes = VaultRoute::of(self.engine).iter();
        let opened = routes.filter(|route| self.opens(route, after) && !self.opens(route, before));
        opened.flat_map(VaultRoute::actions).collect()
    }

    fn allows_request(&self, request: &VaultRequest, subject: Subject<'_>) -> bool {
        let Some(rest) = self.mount.strip_from(&request.path) else { return false };
        // The gateway serves `decrypt/NAME/` too, which a rule on `decrypt/NAME` would miss.
        if self.engine == MountEngine::Transit && rest.ends_with('/') {
            return false;
        }
        let can_create = |route: &VaultRoute| {
            route.capability == Capability::Create
                && rest.starts_with(route.path.trim_end_matches("{}"))
        };
        let creates = request.verb == Capability::Update
            && (is_new(subject) || request.has_created_key.load(Ordering::Relaxed))
            && VaultRoute::of(self.engine).iter().any(can_create);
        self.grants(if creates { Capability::Create } else { request.verb }, &request.path)
    }

    /// Tells whether the rules allow a route for one of the subject's names.
    fn opens(&self, route: &VaultRoute, subject: Subject<'_>) -> bool {
        let grants = |name: &str| {
            let path = |name| format!("{}/{}", self.mount, route.path.replace("{}", name));
            match route.capability {
                Capability::Create if !is_new(subject) => false,
                Capability::List => {
                    let folder = name.rsplit_once('/').unwrap_or_default().0;
                    self.grants(Capability::List, path(folder).trim_end_matches('/'))
                }
                needed if route.path.ends_with('+') => HASHES
                    .split(' ')
                    .any(|hash| self.grants(needed, &path(name).replace('+', hash))),
                needed => self.grants(needed, &path(name)),
            }
        };
        match (subject, self.engine == MountEngine::Transit) {
            (Subject::Key(key), true) => {
                let (prefix, aliases) = (self.mount.alias_prefix(), key.lifecycle.aliases.keys());
                let mut names = aliases.filter_map(|alias| alias.as_str().strip_prefix(&prefix));
                names.any(|name| self.mount.alias(name).is_ok() && grants(name))
            }
            (Subject::Secret(Secret { name, .. }) | Subject::NewSecret(_, name, _), false) => {
                let path = name.as_str().strip_prefix(&self.mount.secret_prefix());
                path.is_some_and(|path| {
                    self.mount.secret_name(path).is_ok_and(|same| same == *name) && grants(path)
                })
            }
            _ => false,
        }
    }
}

const fn is_new(subject: Subject<'_>) -> bool {
    matches!(subject, Subject::NewSecret(..) | Subject::KeyName { .. })
}

impl Binding {
    /// Tells whether the caller has only Vault's path rules, and they refuse a call that has no key
    /// or secret to be refused on.
    #[must_use]
    pub fn refuses_vault_request(&self, permission: Permission, request: &VaultRequest) -> bool {
        let refuses = |statement: &Statement| {
            statement.effect == Effect::Deny
                || statement.vault_acls().any(|acl| !acl.allows_request(request, Subject::Cluster))
        };
        matches!(permission, Permission::ListSecrets | Permission::GenerateRandom)
            && self.grants.is_empty()
            && self.attached.shared.is_empty()
            && self.attached.policies.iter().flat_map(|one| one.policy.statements()).all(refuses)
    }
}
