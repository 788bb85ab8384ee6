//! Lookups for the AWS KMS API, which names instances by account and keys by UUID.
//!
//! Nothing here is authorized or audited. A front end uses the results to build an RPC's request,
//! and to translate its response. If the store fails, nothing is found, and the RPC fails too.

use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::arn::{Account, KeyUuid};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::lifecycle::Fingerprint;
use twinkeep_core::login::{LoginRole, RoleKey, STS_MOUNT};
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{
    Condition, PolicyLocation, PolicyRefusal, Request, Sender, Subject, Target, Test,
};
use twinkeep_core::record::{InstanceRecord, KeyRecord, Origin, Record as _};
use twinkeep_core::tenancy::is_second_instance;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::{Peer, home_instance};

use super::Directory;
use super::policies::PolicyKey;

/// Far more keys than share the first 48 bits of their random ids.
const SAME_PREFIX_MAX: usize = 16;

/// The one instance in which a caller's unqualified names resolve.
#[derive(Clone, Copy, Debug)]
pub struct Home {
    /// The instance.
    pub instance: InstanceId,
    /// Whether a role allows DescribeKey on all its keys, so that the caller can tell which exist.
    pub describes_keys: bool,
    /// Whether a role allows PutPolicy on all its keys.
    pub puts_policies: bool,
}

/// What would happen if a caller set a key policy.
#[derive(Clone, Debug)]
pub struct PolicyDraft {
    /// Whether it denies the caller every action, whatever the call.
    pub denies_all: bool,
    /// Why the policy would be refused on a new key.
    pub refusal: Option<PolicyRefusal>,
}

impl Directory<'_> {
    /// Checks a key policy for the sender of an AWS request; `None` unless the sender may set it.
    /// The error is a mistake in the document.
    pub fn draft_key_policy(
        &self,
        peer: &Peer,
        name: &CallerName,
        (instance, key): (InstanceId, KeyId),
        document: &str,
    ) -> Option<Result<PolicyDraft, String>> {
        let (records, view) = (&self.caches.records, self.ports.control.view());
        let caller = peer.access(name, records).ok()?;
        let put = Request::new(Permission::PutPolicy, Subject::Instance(instance), None);
        if !caller.decide(&put).is_allowed() || peer.instance.is_some_and(|id| id != instance) {
            return None;
        }
        let place = PolicyLocation { scope: instance, target: Target::Key(key) };
        let policy = match PolicyKey::of(records, &place).ok()??.parse(document).ok()? {
            Ok((policy, _)) => policy,
            Err(problem) => return Some(Err(problem)),
        };
        // Only a session of an STS role is confined to an instance.
        let role = match peer.token_instance() {
            Some(instance) => {
                let (mount, name) = (STS_MOUNT.parse().ok()?, name.as_str().parse().ok()?);
                LoginRole::load(&*view, &RoleKey { instance, mount, name }).ok()??.identity()
            }
            None => None,
        };
        let sender = Sender { binding: &caller.binding, role: role.as_ref(), rule_default: None };
        let is_on_sender = |one: &Condition| {
            one.test.arns().is_some() || matches!(one.test, Test::Caller(_) | Test::Account(_))
        };
        let denies_all = policy.source().is_some()
            && policy.compiled().any(|(statement, permissions)| {
                permissions.contains(Permission::PutPolicy)
                    && statement.conditions.iter().all(is_on_sender)
                    && sender.is_named(statement, &policy)
            });
        let is_guarded = !caller.binding.is_cluster_admin();
        let is_second = |one: &CallerName| {
            is_guarded && is_second_instance(&*view, one, &[instance].into()).unwrap_or(false)
        };
        let refusal = policy.grantees().find(is_second).map(PolicyRefusal::SecondInstance);
        Some(Ok(PolicyDraft { denies_all, refusal }))
    }

    /// Returns the instance of an authenticated caller, if it has exactly one.
    #[must_use]
    pub fn home_of(&self, peer: &Peer, caller: &CallerName) -> Option<Home> {
        let caller = peer.access(caller, &self.caches.records).ok()?;
        let instance = home_instance(&self.caches.records, peer, &caller).ok()??;
        let allows = |permission| caller.rights.allow(permission, Resource::Instance(instance));
        Some(Home {
            instance,
            describes_keys: allows(Permission::DescribeKey),
            puts_policies: allows(Permission::PutPolicy),
        })
    }

    /// Finds the instance with an account number.
    #[must_use]
    pub fn instance_of_account(&self, account: Account) -> Option<InstanceId> {
        self.caches.records.instances().ok()?.with_account(account)
    }

    /// Returns the region in an instance's ARNs.
    #[must_use]
    pub fn aws_region(&self, instance: InstanceId) -> Option<String> {
        Some(self.caches.records.instance(instance).ok()??.aws_region().to_owned())
    }

    /// Tells whether an instance, or with `None` any instance, serves clients that sign for a
    /// region. An instance without a stored region accepts the cluster's region too.
    pub fn serves_region(
        &self,
        instance: Option<InstanceId>,
        region: &str,
        is_cluster_region: impl Fn() -> bool,
    ) -> Option<bool> {
        let serves = |one: &InstanceRecord| {
            one.aws_region() == region || one.settings.aws_region.is_none() && is_cluster_region()
        };
        Some(match instance {
            Some(id) => serves(&*self.caches.records.instance(id).ok()??),
            None => self.caches.records.instances().ok()?.iter().any(serves),
        })
    }

    /// Finds the key with a UUID.
    #[must_use]
    pub fn key_of_uuid(&self, uuid: KeyUuid) -> Option<(InstanceId, KeyId)> {
        let found =
            |key: &KeyRecord| (KeyUuid::of(key.id) == uuid).then_some((key.instance, key.id));
        if let Some(key) = self.caches.records.key(uuid.to_key_id()).ok()? {
            return found(&key);
        }
        let view = self.ports.control.view();
        KeyRecord::list(&*view, uuid.id_prefix(), &[], SAME_PREFIX_MAX).ok()?.iter().find_map(found)
    }

    /// Tells whether a key's material was imported.
    #[must_use]
    pub fn is_imported(&self, key_id: &str) -> Option<bool> {
        let key = self.caches.records.key(key_id.parse().ok()?).ok()??;
        Some(self.caches.records.primary(&key).ok()?.origin == Some(Origin::External))
    }

    /// Tells whether a key has never had material.
    #[must_use]
    pub fn awaits_first_import(&self, key_id: &str) -> Option<bool> {
        let key = self.caches.records.key(key_id.parse().ok()?).ok()??;
        Some(
            key.lifecycle.material_deleted
                && Fingerprint::load(&*self.ports.control.view(), &key.id).ok()?.is_none(),
        )
    }

    /// Finds a key by its id or alias. An unqualified alias is looked up in `home`.
    #[must_use]
    pub fn locate_key(&self, key: &str, home: Option<InstanceId>) -> Option<(InstanceId, KeyId)> {
        let records = &self.caches.records;
        match key.parse().ok()? {
            KeyRef::Id(id) => Some((records.key(id).ok()??.instance, id)),
            KeyRef::Alias(alias) => {
                let (within, mut found) =
                    (alias.instance.is_none().then_some(home.as_slice()), None);
                records.alias_targets(&alias, within, |id, key| found = Some((id, key))).ok()?;
                found
            }
        }
    }
}
