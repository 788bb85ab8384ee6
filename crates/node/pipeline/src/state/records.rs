//! Decoded records of the replicated state, cached while their row is unchanged.
//!
//! A row's stamp is read before its record, so a cached record is at least as new as its stamp. A
//! record whose row has changed is read again. [`Records::is_current`] tells with one memory load
//! whether a record is still the newest.
//!
//! Rows share stamps, so a stamp may advance although its record is unchanged. A record that is
//! read again and found equal keeps the index that it was [shown at](Cached::shown_at). Clients
//! require that index from every node: if it advanced with the stamp, a node without a leader would
//! block their calls on a change that does not concern them.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use twinkeep_core::access_key::{AccessKey, AccessKeyId};
use twinkeep_core::access_point::{ClientKey, ClientKeyId, DeletedClientKeys};
use twinkeep_core::ca::CaRecord;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuers, Offboarding};
use twinkeep_core::groups::{self, Membership};
use twinkeep_core::id::{Incarnation, InstanceId, KeyId, KeyVersionNumber, Revision, ValueId};
use twinkeep_core::instance::KeyCount;
use twinkeep_core::lifecycle::{AliasTargets, InstanceAlias};
use twinkeep_core::name::{CallerName, InstanceName};
use twinkeep_core::network::Network;
use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};
use twinkeep_core::record::{
    Binding, ClusterRecord, ClusterVersion, InstanceRecord, KeyRecord, KeyVersionRecord, Record,
    SHARED_NAME_LISTED_MAX,
};
use twinkeep_core::secret::{Secret, SecretCount, SecretInstances, SecretName, Value};
use twinkeep_core::state::{Fault, RowMark};

use crate::error::CallError;
use crate::limits::RECORDS_CACHED_MAX;
use crate::parse::reference::{AliasRef, InstanceRef};
use crate::ports::{ControlPlane, InstanceSet, InstanceTable, Ports};
use crate::state::budget::{self, Budget};
use crate::state::cache::Bounded;
use crate::state::caller::{Caller, Group, PresentedGroups, Reach};
use crate::state::client_key::ParsedClientKey;
use crate::state::tenant::Tenant;

/// Larger values of secrets are read from the store each time, so that they do not displace many
/// small ones.
const CACHED_VALUE_BYTES_MAX: usize = 2048;
/// The memory for callers with the access of their groups.
const PEOPLE_BYTES: usize = 64 << 20;

/// Decoded records of the replicated state. An entry is valid until its record changes.
pub struct Records {
    control: Arc<dyn ControlPlane>,
    cluster_version: Cache<ClusterRecord, (ClusterVersion, Incarnation)>,
    rate_limits: Cache<RateLimitsRecord, RateLimits>,
    caller_cas: Cache<CaRecord, CallerCas>,
    keys: Cache<KeyRecord, KeyRecord>,
    versions: Cache<KeyVersionRecord, KeyVersionRecord>,
    instances: Cache<InstanceRecord, InstanceRecord>,
    callers: Cache<Binding, Caller>,
    confined_callers: Bounded<(CallerName, InstanceId), Cached<Caller>>,
    /// Callers with the access of their groups.
    people: Bounded<PersonId, Cached<Caller>>,
    groups: Cache<Binding, Group>,
    group_issuers: Cache<JwtIssuers, JwtIssuers>,
    aliases: Cache<AliasTargets, AliasTargets>,
    network: Cache<Network, Network>,
    access_keys: Cache<AccessKey, AccessKey>,
    client_keys: Cache<ClientKey, ParsedClientKey>,
    /// Whether each certificate is revoked.
    certificates: Cache<Credential, bool>,
    tokens: Cache<Credential, Credential>,
    offboardings: Cache<Offboarding, UnixMs>,
    deleted_client_keys: Cache<DeletedClientKeys, DeletedClientKeys>,
    jwt_issuers: Cache<JwtIssuers, JwtIssuers>,
    secrets: Cache<Secret, Secret>,
    secret_names: Cache<SecretInstances, SecretInstances>,
    secret_values: Bounded<ValueId, Arc<Value>>,
    instance_table: Arc<InstanceTable>,
    /// The keys of aliases that many instances have.
    instance_aliases: Cache<InstanceAlias, KeyId>,
    key_counts: Cache<KeyCount, u64>,
    secret_counts: Cache<SecretCount, u64>,
}

type Cache<R, V> = Bounded<<R as Record>::Id, Cached<V>>;

/// A caller's name, the instance that it is confined to, and the digest of its groups.
type PersonId = (CallerName, Option<InstanceId>, Option<[u8; 32]>);

fn or_no_issuers(all: Option<JwtIssuers>) -> JwtIssuers {
    all.unwrap_or(JwtIssuers { issuers: BTreeMap::new(), revision: Revision::FIRST })
}

/// The trusted generations of the caller CA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallerCas {
    issuing: u32,
    pub other: Option<u32>,
}

impl CallerCas {
    pub(crate) fn trusts(&self, generation: u32) -> bool {
        generation == self.issuing || Some(generation) == self.other
    }
}

/// A record, and the state of its row when it was read.
pub struct Cached<V> {
    shared: Arc<Shared<V>>,
    row: Stamped,
    /// A second row that the value depends on.
    other_row: Option<Stamped>,
    shown_at: u64,
}

struct Shared<V> {
    value: V,
    noted_in: AtomicU32,
}

impl<V> Cached<V> {
    /// The round of [`super::usage::Uses`] in which a use of the record was last noted, or 0.
    pub(super) fn noted_in(&self) -> &AtomicU32 {
        &self.shared.noted_in
    }

    /// Returns an index whose state shows the record as it is here, or newer: that of the entry
    /// that changed it last, or of a later one.
    pub(crate) const fn shown_at(&self) -> u64 {
        self.shown_at
    }
}

impl<V> Clone for Cached<V> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), ..*self }
    }
}

impl<V> Deref for Cached<V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.shared.value
    }
}

/// A row at a point in time.
#[derive(Clone, Copy, Debug)]
pub struct Stamped {
    mark: RowMark,
    stamp: u64,
}

impl Stamped {
    /// Notes a row's current stamp. Call this before reading the row.
    pub fn now(control: &dyn ControlPlane, mark: RowMark) -> Self {
        Self { mark, stamp: control.changed_at(mark) }
    }

    /// Tells whether the row has not changed since.
    pub fn holds(self, control: &dyn ControlPlane) -> bool {
        control.changed_at(self.mark) == self.stamp
    }
}

impl Records {
    pub(super) fn new(ports: &Ports, budget: Budget) -> Self {
        Self {
            control: Arc::clone(&ports.control),
            cluster_version: Bounded::new("cluster_version", 1),
            rate_limits: Bounded::new("rate_limits", 1),
            caller_cas: Bounded::new("caller_cas", 1),
            keys: Bounded::with_budget("keys", budget.keys, |key: &Cached<KeyRecord>| {
                budget::key_bytes(key)
            }),
            versions: Bounded::with_budget(
                "versions",
                budget.versions,
                |version: &Cached<KeyVersionRecord>| budget::version_bytes(version),
            ),
            instances: Bounded::new("instances", RECORDS_CACHED_MAX),
            callers: Bounded::new("callers", RECORDS_CACHED_MAX),
            confined_callers: Bounded::new("confined_callers", RECORDS_CACHED_MAX),
            groups: Bounded::new("groups", RECORDS_CACHED_MAX),
            group_issuers: Bounded::new("group_issuers", 1),
            people: Bounded::with_budget("people", PEOPLE_BYTES, |one: &Cached<Caller>| {
                budget::person_bytes(
                    &one.binding,
                    one.membership().map_or(&[], |it| &it.groups[..]),
                )
            }),
            aliases: Bounded::with_budget(
                "aliases",
                budget.aliases,
                |alias: &Cached<AliasTargets>| budget::alias_bytes(alias),
            ),
            network: Bounded::new("network", 1),
            access_keys: Bounded::new("access_keys", RECORDS_CACHED_MAX),
            client_keys: Bounded::new("client_keys", RECORDS_CACHED_MAX),
            certificates: Bounded::new("certificates", RECORDS_CACHED_MAX),
            tokens: Bounded::new("tokens", RECORDS_CACHED_MAX),
            offboardings: Bounded::new("offboardings", RECORDS_CACHED_MAX),
            deleted_client_keys: Bounded::new("deleted_client_keys", 1),
            jwt_issuers: Bounded::new("jwt_issuers", 1),
            secrets: Bounded::with_budget("secrets", budget.secrets, |secret: &Cached<Secret>| {
                budget::secret_bytes(secret)
            }),
            secret_names: Bounded::with_budget(
                "secret_names",
                budget.secret_names,
                |index: &Cached<SecretInstances>| budget::secret_name_bytes(index),
            ),
            secret_values: Bounded::with_budget(
                "secret_values",
                budget.secret_values,
                |value: &Arc<Value>| budget::secret_value_bytes(value),
            ),
            instance_table: Arc::clone(&ports.instances),
            instance_aliases: Bounded::new("instance_aliases", RECORDS_CACHED_MAX),
            key_counts: Bounded::new("key_counts", RECORDS_CACHED_MAX),
            secret_counts: Bounded::new("secret_counts", RECORDS_CACHED_MAX),
        }
    }

    /// Returns the cluster version; 0 until this node has the cluster's record.
    pub fn cluster_version(&self) -> Result<ClusterVersion, Fault> {
        Ok(self.version_and_incarnation()?.0)
    }

    pub(super) fn incarnation(&self) -> Result<Incarnation, Fault> {
        Ok(self.version_and_incarnation()?.1)
    }

    fn version_and_incarnation(&self) -> Result<(ClusterVersion, Incarnation), Fault> {
        let both = self.fetch(&self.cluster_version, &(), |cluster: ClusterRecord| {
            (cluster.version, cluster.incarnation)
        })?;
        Ok(both.map_or((ClusterVersion(0), Incarnation::FIRST), |both| *both))
    }

    /// Reads the cluster's record. It is not cached.
    pub fn cluster(&self) -> Result<ClusterRecord, CallError> {
        let cluster = ClusterRecord::load(&*self.control.view(), &())?;
        cluster.ok_or_else(|| CallError::Missing("the cluster's record".to_owned()))
    }

    pub(crate) fn rate_limits(&self) -> Result<RateLimits, Fault> {
        let or_none = |record: Option<RateLimitsRecord>| {
            Some(record.map(|record| record.limits).unwrap_or_default())
        };
        let limits =
            self.fetch_row(&self.rate_limits, &(), |_: &RateLimitsRecord| Tenant::NONE, or_none)?;
        Ok(*limits.expect("every row gives limits"))
    }

    pub(crate) fn caller_cas(&self) -> Result<Cached<CallerCas>, Fault> {
        let or_first = |record: Option<CaRecord>| {
            Some(record.map_or_else(CallerCas::default, |record| CallerCas {
                issuing: record.issuing,
                other: record.other.map(|other| other.generation),
            }))
        };
        let cas = self.fetch_row(&self.caller_cas, &(), |_: &CaRecord| Tenant::NONE, or_first)?;
        Ok(cas.expect("every row gives generations"))
    }

    /// Returns a key.
    pub fn key(&self, id: KeyId) -> Result<Option<Cached<KeyRecord>>, Fault> {
        self.fetch_for(&self.keys, &id, |key: &KeyRecord| Tenant::of(key.instance), |key| key)
    }

    /// Returns a key version.
    pub fn version(
        &self,
        key: &KeyRecord,
        number: KeyVersionNumber,
    ) -> Result<Option<Cached<KeyVersionRecord>>, Fault> {
        let tenant = |_: &KeyVersionRecord| Tenant::of(key.instance);
        self.fetch_for(&self.versions, &(key.id, number), tenant, |version| version)
    }

    /// Returns an instance.
    pub fn instance(&self, id: InstanceId) -> Result<Option<Cached<InstanceRecord>>, Fault> {
        self.fetch(&self.instances, &id, |instance| instance)
    }

    /// Returns the stored network. There is one if any instance has a placement.
    pub fn network(&self) -> Result<Option<Cached<Network>>, Fault> {
        self.fetch(&self.network, &(), |network| network)
    }

    /// Returns the cluster's region.
    pub fn region(&self) -> Result<String, Fault> {
        let network = self.network()?;
        Ok(network.as_ref().map_or(Network::DEFAULT_REGION, |stored| stored.region()).to_owned())
    }

    /// Returns the instance of a key, which always exists.
    pub fn instance_of(&self, key: &KeyRecord) -> Result<Cached<InstanceRecord>, CallError> {
        self.instance(key.instance)?.ok_or_else(|| CallError::Missing(key.instance.to_string()))
    }

    /// Returns the primary version of a key that this node has applied.
    pub fn primary(&self, key: &KeyRecord) -> Result<Cached<KeyVersionRecord>, CallError> {
        let record = self.version(key, key.primary)?;
        record.ok_or_else(|| CallError::Missing(format!("{} version {}", key.id, key.primary)))
    }

    /// Returns all versions of a key, oldest first.
    pub fn versions(&self, key: KeyId) -> Result<Vec<KeyVersionRecord>, Fault> {
        KeyVersionRecord::list(&*self.control.view(), key.as_bytes(), &[], usize::MAX)
    }

    /// Returns the oldest version of a key that is not destroyed.
    pub fn oldest_version(&self, key: KeyId) -> Result<Option<KeyVersionRecord>, Fault> {
        Ok(KeyVersionRecord::list(&*self.control.view(), key.as_bytes(), &[], 1)?.pop())
    }

    /// Returns all instances.
    pub fn instances(&self) -> Result<Arc<InstanceSet>, Fault> {
        self.instance_table.current()
    }

    /// Finds an instance by its name.
    pub fn instance_named(&self, name: &InstanceName) -> Result<Option<InstanceId>, Fault> {
        // A known name does not wait while other tenants' changes are read.
        if let Some(id) = self.instance_table.last_named(name)
            && self.instance(id)?.is_some_and(|instance| instance.name == *name)
        {
            return Ok(Some(id));
        }
        Ok(self.instances()?.named(name))
    }

    /// Returns the number of keys of an instance that has a key quota.
    pub fn key_count(&self, instance: InstanceId) -> Result<u64, Fault> {
        let count = self.fetch(&self.key_counts, &instance, |count: KeyCount| count.keys)?;
        Ok(count.map_or(0, |count| *count))
    }

    /// Returns how many secrets an instance has.
    pub fn secret_count(&self, instance: InstanceId) -> Result<u64, Fault> {
        let or_zero = |count: Option<SecretCount>| Some(count.map_or(0, |count| count.secrets));
        let tenant = |_: &SecretCount| Tenant::NONE;
        Ok(self
            .fetch_row(&self.secret_counts, &instance, tenant, or_zero)?
            .map_or(0, |count| *count))
    }

    /// Visits each key that an alias may mean `within` some instances, with its instance. If all
    /// instances are meant, it visits at most [`SHARED_NAME_LISTED_MAX`] keys.
    pub fn alias_targets(
        &self,
        alias: &AliasRef,
        within: Option<&[InstanceId]>,
        mut visit: impl FnMut(InstanceId, KeyId),
    ) -> Result<(), Fault> {
        let tenant =
            |targets: &AliasTargets| Tenant::of_all(targets.keys.iter().map(|(id, _)| *id));
        let Some(targets) =
            self.fetch_for(&self.aliases, &alias.name, tenant, |targets| targets)?
        else {
            return Ok(());
        };
        let is_within = |id: &InstanceId| within.is_none_or(|within| within.contains(id));
        let named = match &alias.instance {
            None => None,
            Some(InstanceRef::Id(id)) => Some(*id).filter(is_within),
            Some(InstanceRef::Name(name)) => self.instance_named(name)?.filter(is_within),
        };
        let meant = if alias.instance.is_some() { Some(named.as_slice()) } else { within };
        match meant {
            Some(instances) if targets.keys.len() >= SHARED_NAME_LISTED_MAX => {
                for instance in instances {
                    let id = (*instance, alias.name.clone());
                    let key_of = |own: InstanceAlias| own.key;
                    let tenant = |own: &InstanceAlias| Tenant::of(own.instance);
                    if let Some(key) =
                        self.fetch_for(&self.instance_aliases, &id, tenant, key_of)?
                    {
                        visit(*instance, *key);
                    }
                }
            }
            _ => {
                for (instance, key) in targets.keys.iter().take(SHARED_NAME_LISTED_MAX) {
                    if meant.is_none_or(|instances| instances.contains(instance)) {
                        visit(*instance, *key);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns an authenticated caller, with an empty binding if it has none.
    pub fn caller(&self, name: &CallerName) -> Result<Cached<Caller>, Fault> {
        let or_empty = |binding: Option<Binding>| {
            Some(Caller::of(binding.unwrap_or_else(|| Binding::empty(name.clone()))))
        };
        let caller = self.fetch_row(&self.callers, name, Tenant::of_caller, or_empty)?;
        Ok(caller.expect("every row gives a caller"))
    }

    /// As [`Self::caller`], with the access of one credential. It may be confined to an instance,
    /// and may list groups.
    pub fn caller_in(
        &self,
        name: &CallerName,
        only: Option<InstanceId>,
        presented: Option<&PresentedGroups>,
    ) -> Result<Cached<Caller>, Fault> {
        let (token, issuers) = (presented.map(|groups| &groups.token), self.issuers()?);
        if groups::issuers_of(&issuers, name, token).next().is_none() {
            return Ok(Cached { other_row: Some(issuers.row), ..self.own_access(name, only)? });
        }
        let id = (name.clone(), only, presented.map(|groups| groups.digest));
        let before = match self.people.get(&id) {
            Some(kept) if self.is_current(&kept) => return Ok(kept),
            before => before,
        };
        let other_row = Some(Stamped::now(&*self.control, groups::access_mark()));
        let own = self.own_access(name, only)?;
        let issuers = self.fetch_for_groups(&self.group_issuers, &(), or_no_issuers)?;
        let value = own.with_groups(Membership::of(&issuers, name, token), self)?;
        let shown_at = match before {
            Some(before) if *before == value => before.shown_at,
            _ => own.shown_at.max(self.control.shown_at(groups::access_mark())),
        };
        let shared = Arc::new(Shared { value, noted_in: AtomicU32::new(0) });
        let kept = Cached { shared, row: own.row, other_row, shown_at };
        let tenant = only.map_or_else(|| Tenant::of_caller(&own.binding), Tenant::of);
        self.people.insert(id, kept.clone(), tenant);
        Ok(kept)
    }

    /// Returns the time before which a name's credentials must not have been issued: 0 if it was
    /// never offboarded, and the end of time while it is. The stamp is that of all offboardings.
    pub(crate) fn offboarded_until(&self, name: &CallerName) -> Result<(UnixMs, Stamped), Fault> {
        let until = |record: Option<Offboarding>| {
            Some(record.map_or(0, |record| record.reinstated_ms.unwrap_or(UnixMs::MAX)))
        };
        let tenant = |_: &Offboarding| Tenant::NONE;
        let found =
            self.fetch_marked(&self.offboardings, name, Offboarding::mark, tenant, until)?;
        Ok(found.map(|until_ms| (*until_ms, until_ms.row)).expect("every row gives a time"))
    }

    /// Returns the access of a group.
    pub(super) fn group(&self, name: &CallerName) -> Result<Cached<Group>, Fault> {
        self.fetch_for_groups(&self.groups, name, |binding: Option<Binding>| {
            Group::of(binding.unwrap_or_else(|| Binding::empty(name.clone())))
        })
    }

    /// For a record that people's access is built from. It is checked against the stamp that they
    /// are: the stamps of one entry move one by one, so its own could still look current.
    fn fetch_for_groups<R: Record, V: PartialEq>(
        &self,
        cache: &Cache<R, V>,
        id: &R::Id,
        compile: impl FnOnce(Option<R>) -> V,
    ) -> Result<Cached<V>, Fault>
    where
        R::Id: Clone + Eq + Hash,
    {
        let (tenant, compile) = (|_: &R| Tenant::NONE, |record| Some(compile(record)));
        let found = self.fetch_marked(cache, id, groups::access_mark, tenant, compile)?;
        Ok(found.expect("every row gives a value"))
    }

    /// Returns a caller without its groups: with its access in an instance if it is confined to
    /// one, and otherwise with all that is not local.
    pub(crate) fn own_access(
        &self,
        name: &CallerName,
        only: Option<InstanceId>,
    ) -> Result<Cached<Caller>, Fault> {
        if only.is_none() {
            let whole = self.caller(name)?;
            if whole.binding.attached.local.is_empty() {
                return Ok(whole);
            }
        }
        let instance = only.unwrap_or(InstanceId::CLUSTER);
        let id = (name.clone(), instance);
        if let Some(kept) = self.confined_callers.get(&id).filter(|kept| self.is_current(kept)) {
            return Ok(kept);
        }
        let whole = self.caller(name)?;
        let view = self.control.view();
        let (value, tenant) = match only {
            Some(instance) => (whole.confined(instance, &*view)?, Tenant::of(instance)),
            None => {
                let own = whole.binding.without_local_access(&*view)?;
                let tenant = Tenant::of_caller(&own);
                (Caller::of(own), tenant)
            }
        };
        let kept =
            Cached { shared: Arc::new(Shared { value, noted_in: AtomicU32::new(0) }), ..whole };
        self.confined_callers.insert(id, kept.clone(), tenant);
        Ok(kept)
    }

    /// Returns the tenant whose share of the caches a caller's credentials take. If the store
    /// fails, the call fails when it looks up the caller itself.
    pub(super) fn tenant_of(&self, name: &CallerName) -> Tenant {
        self.own_access(name, None).map_or(Tenant::NONE, |one| Tenant::of_caller(&one.binding))
    }

    fn tenant_of_credential(&self, credential: &Credential) -> Tenant {
        credential.details.as_ref().map_or(Tenant::NONE, |details| self.tenant_of(&details.caller))
    }

    /// Returns the instances in which a caller has access that is not cluster-wide.
    pub fn instances_of<'a>(&self, caller: &'a Caller) -> Result<&'a [InstanceId], Fault> {
        if let Some(known) = caller.instances.get() {
            return Ok(known);
        }
        let instances = caller.binding.instances(&*self.control.view())?;
        Ok(caller.instances.get_or_init(|| instances.into_iter().collect()))
    }

    /// Returns where a caller's cluster-wide roles and policies apply.
    pub(crate) fn reach_of<'a>(&self, caller: &'a Caller) -> Result<&'a Reach, Fault> {
        if let Some(known) = caller.reach.get() {
            return Ok(known);
        }
        let reach = Reach::of(&caller.binding, &*self.control.view())?;
        Ok(caller.reach.get_or_init(|| reach))
    }

    /// Returns whether a certificate that TLS has verified is revoked.
    pub(crate) fn is_revoked(&self, id: CredentialId) -> Result<Cached<bool>, Fault> {
        let is_revoked = |record: Option<Credential>| {
            Some(record.is_some_and(|record| record.revoked_ms.is_some()))
        };
        let tenant = |record: &Credential| self.tenant_of_credential(record);
        let found = self.fetch_row(&self.certificates, &id, tenant, is_revoked)?;
        Ok(found.expect("every row gives an answer"))
    }

    /// Returns the record of a bearer token.
    pub fn token(&self, id: CredentialId) -> Result<Option<Cached<Credential>>, Fault> {
        let tenant = |token: &Credential| self.tenant_of_credential(token);
        self.fetch_for(&self.tokens, &id, tenant, |token| token)
    }

    /// Returns a client key, with its public key parsed.
    pub fn client_key(&self, id: ClientKeyId) -> Result<Option<Cached<ParsedClientKey>>, Fault> {
        let tenant = |key: &ClientKey| self.tenant_of(&key.access_point);
        self.fetch_for(&self.client_keys, &id, tenant, ParsedClientKey::of)
    }

    /// Returns the access point of a client key that was deleted lately.
    pub(crate) fn former_access_point(&self, id: ClientKeyId) -> Result<Option<CallerName>, Fault> {
        let deleted = self.fetch(&self.deleted_client_keys, &(), |all| all)?;
        Ok(deleted.and_then(|all| Some(all.keys.iter().find(|(key, _)| *key == id)?.1.clone())))
    }

    /// Returns the trusted JWT issuers, if there are any.
    pub fn jwt_issuers(&self) -> Result<Option<Cached<JwtIssuers>>, Fault> {
        Ok(Some(self.issuers()?).filter(|all| !all.issuers.is_empty()))
    }

    /// Every call reads the issuers, so their absence is cached too.
    fn issuers(&self) -> Result<Cached<JwtIssuers>, Fault> {
        let compile = |all| Some(or_no_issuers(all));
        let all = self.fetch_row(&self.jwt_issuers, &(), |_: &JwtIssuers| Tenant::NONE, compile)?;
        Ok(all.expect("every row gives issuers"))
    }

    /// Returns a secret's metadata.
    pub fn secret(
        &self,
        instance: InstanceId,
        name: &SecretName,
    ) -> Result<Option<Cached<Secret>>, Fault> {
        let tenant = |_: &Secret| Tenant::of(instance);
        self.fetch_for(&self.secrets, &(instance, name.clone()), tenant, |mut secret| {
            secret.versions.shrink_to_fit();
            secret
        })
    }

    pub(crate) fn instances_with_secret(
        &self,
        name: &SecretName,
    ) -> Result<Option<Cached<SecretInstances>>, Fault> {
        let tenant = |index: &SecretInstances| Tenant::of_all(index.instances.iter().copied());
        self.fetch_for(&self.secret_names, name, tenant, |index| index)
    }

    /// Returns the encrypted value of a secret's version.
    pub fn secret_value(&self, secret: &Secret, id: ValueId) -> Result<Option<Arc<Value>>, Fault> {
        if let Some(value) = self.secret_values.get(&id) {
            return Ok(Some(value));
        }
        let value = Value::load(&*self.control.view(), &id)?.map(Arc::new);
        if let Some(small) = value
            .as_ref()
            .filter(|value| value.ciphertext.as_bytes().len() <= CACHED_VALUE_BYTES_MAX)
        {
            self.secret_values.insert(id, Arc::clone(small), Tenant::of(secret.instance));
        }
        Ok(value)
    }

    /// Returns an AccessKey unless it is revoked.
    pub fn active_access_key(&self, id: &AccessKeyId) -> Result<Option<Cached<AccessKey>>, Fault> {
        Ok(self.access_key(id)?.filter(|key| key.revoked_ms.is_none()))
    }

    /// Returns an AccessKey, which may be revoked.
    pub(crate) fn access_key(&self, id: &AccessKeyId) -> Result<Option<Cached<AccessKey>>, Fault> {
        let tenant = |key: &AccessKey| self.tenant_of(&key.caller);
        self.fetch_for(&self.access_keys, id, tenant, |key| key)
    }

    /// Tells whether a record is certainly the newest. After `false` it may still be: look it up
    /// again.
    pub(crate) fn is_current<V>(&self, kept: &Cached<V>) -> bool {
        kept.row.holds(&*self.control) && kept.other_row.is_none_or(|row| row.holds(&*self.control))
    }

    /// Returns the control plane that the records come from.
    pub fn control(&self) -> &Arc<dyn ControlPlane> {
        &self.control
    }

    /// For a cache that has room for every record of its kind.
    fn fetch<R: Record, V: PartialEq>(
        &self,
        cache: &Cache<R, V>,
        id: &R::Id,
        compile: impl FnOnce(R) -> V,
    ) -> Result<Option<Cached<V>>, Fault>
    where
        R::Id: Clone + Eq + Hash,
    {
        self.fetch_for(cache, id, |_: &R| Tenant::NONE, compile)
    }

    /// For a cache that tenants compete for. `tenant` runs only when the record is read.
    fn fetch_for<R: Record, V: PartialEq>(
        &self,
        cache: &Cache<R, V>,
        id: &R::Id,
        tenant: impl FnOnce(&R) -> Tenant,
        compile: impl FnOnce(R) -> V,
    ) -> Result<Option<Cached<V>>, Fault>
    where
        R::Id: Clone + Eq + Hash,
    {
        // Misses are not cached: callers choose the ids, so their number is unbounded.
        self.fetch_row(cache, id, tenant, |record| record.map(compile))
    }

    fn fetch_row<R: Record, V: PartialEq>(
        &self,
        cache: &Cache<R, V>,
        id: &R::Id,
        tenant: impl FnOnce(&R) -> Tenant,
        compile: impl FnOnce(Option<R>) -> Option<V>,
    ) -> Result<Option<Cached<V>>, Fault>
    where
        R::Id: Clone + Eq + Hash,
    {
        self.fetch_marked(cache, id, || RowMark::of(R::TABLE, &R::row(id)), tenant, compile)
    }

    fn fetch_marked<R: Record, V: PartialEq>(
        &self,
        cache: &Cache<R, V>,
        id: &R::Id,
        mark: impl FnOnce() -> RowMark,
        tenant: impl FnOnce(&R) -> Tenant,
        compile: impl FnOnce(Option<R>) -> Option<V>,
    ) -> Result<Option<Cached<V>>, Fault>
    where
        R::Id: Clone + Eq + Hash,
    {
        let before = match cache.get(id) {
            Some(kept) if self.is_current(&kept) => return Ok(Some(kept)),
            before => before,
        };
        let row = Stamped::now(&*self.control, mark());
        let record = R::load(&*self.control.view(), id)?;
        let tenant = record.as_ref().map_or(Tenant::NONE, tenant);
        let Some(value) = compile(record) else { return Ok(None) };
        let shown_at = match before {
            // Equal means unchanged: a change that was undone has raised the revision, and key
            // versions, which have none, are written once.
            Some(before) if *before == value => before.shown_at,
            // Queried after the record was read: the index advances before its change becomes
            // visible.
            _ => self.control.shown_at(row.mark),
        };
        let kept = Cached {
            shared: Arc::new(Shared { value, noted_in: AtomicU32::new(0) }),
            row,
            other_row: None,
            shown_at,
        };
        cache.insert(id.clone(), kept.clone(), tenant);
        Ok(Some(kept))
    }
}
