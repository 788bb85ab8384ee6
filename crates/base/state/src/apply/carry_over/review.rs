//! Lists the differences that remain after revocations and disables were applied. `rows.rs` says
//! which rows are compared, and `fields.rs` which of their fields.

use std::collections::BTreeMap;
use std::fmt::Display;

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::{AccessPoint, ClientKey, Definition, NamedPolicy, NetworkRule};
use twinkeep_core::approvals::Rule;
use twinkeep_core::audit::{Destination, ScopeSettings, Settings};
use twinkeep_core::backup::Backups;
use twinkeep_core::ca::CaRecord;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuer, JwtIssuers};
use twinkeep_core::id::{InstanceId, hex_into};
use twinkeep_core::key::KeyState::Destroyed;
use twinkeep_core::lifecycle::KeyCertificate;
use twinkeep_core::login::{LoginRole, SecretId};
use twinkeep_core::name::IssuerName;
use twinkeep_core::network::Network;
use twinkeep_core::rate_limit::RateLimitsRecord;
use twinkeep_core::record::{
    Binding, ClusterRecord, InstanceKind, InstanceRecord, KeyRecord, KeyVersionRecord, Record,
    SealRecord,
};
use twinkeep_core::root::RootState;
use twinkeep_core::secret::{DatabaseConnection, Secret};
use twinkeep_core::state::{Fault, Read, Table};
use twinkeep_core::tenancy::FormerCaller;

use super::branch::Branch;
use super::compare::{Compare, Found};
use super::diff::Change::{self, Added, Changed, Removed};
use super::diff::changes;
use super::rows::unknown_rows;
use super::{Effect, Item};

pub(super) const ISSUER: &str = "JWT issuer";
pub(super) const LOST: &str = "lost: absent at the point";
pub(super) const NOT_DELETED: &str = "deletion not repeated";
const ABSENT: &str = "restored, but deleted or never created there";

pub(super) fn differences(point: &dyn Read, branch: &Branch<'_>) -> Result<Vec<Item>, Fault> {
    let mut review = Review { point, branch, items: Vec::new() };
    review.cluster()?;
    review.access()?;
    review.credentials()?;
    review.resources()?;
    review.keys()?;
    for row in [unknown_rows(point)?, unknown_rows(branch.state)?].concat() {
        if point.get(Table::Cluster, &row)? != branch.state.get(Table::Cluster, &row)? {
            review.add(&Item::new("record", &row.escape_ascii()), Effect::Access, "changed");
        }
    }
    Ok(review.items)
}

struct Review<'a> {
    point: &'a dyn Read,
    branch: &'a Branch<'a>,
    items: Vec<Item>,
}

impl Review<'_> {
    fn cluster(&mut self) -> Result<(), Fault> {
        self.setting("identity", |state| ClusterRecord::load(state, &()))?;
        self.setting("identity", |state| RootState::current(state).map(Some))?;
        self.setting("CA rotation", |state| {
            Ok(CaRecord::load(state, &())?.filter(|cas| cas.other.is_some()))
        })?;
        self.setting("network", |state| Network::load(state, &()))?;
        self.setting("rate limits", |state| RateLimitsRecord::load(state, &()))?;
        self.setting("backup", |state| Backups::current(state).map(Some))?;
        self.setting("audit log", |state| Settings::current(state).map(Some))?;
        self.records(&[], |seal: &SealRecord| {
            let mut id = String::new();
            hex_into(&mut id, &seal.id.0);
            Item::new("seal", &id)
        })?;
        self.records(b"audit-scope/", |one: &ScopeSettings| {
            Item::new("audit", &"directory").within(one.scope)
        })?;
        for change in self.changes::<Destination>(Destination::PREFIX)? {
            if !matches!(&change, Added(one) | Removed(one) if one.disabled.is_some()) {
                let Destination { id, scope, bucket, .. } = change.record();
                let item = Item::new("audit destination", id).within(*scope);
                self.list(&item, &change, &format!(" ({})", bucket.url));
            }
        }
        Ok(())
    }

    fn access(&mut self) -> Result<(), Fault> {
        for change in self.changes::<Binding>(&[])? {
            let empty = Binding::empty(change.record().caller.clone());
            let item = Item::new("caller", &empty.caller);
            let change = match change {
                Added(new) => Changed(empty, new),
                Removed(old) => Changed(old, empty),
                changed @ Changed(..) => changed,
            };
            self.list(&item, &change, "");
        }
        self.records(b"former-caller/", |one: &FormerCaller| {
            Item::new("former caller", &one.caller)
        })?;
        self.named("access point", all_definitions::<AccessPoint>)?;
        self.named("access point policy", all_definitions::<NamedPolicy>)?;
        self.named("network rule", all_definitions::<NetworkRule>)?;
        for change in self.changes::<Rule>(Rule::PREFIX)? {
            let scope = change.record().scope;
            let name = if scope == InstanceId::CLUSTER { "cluster" } else { "instance" };
            let item = Item::new("approval rule", &name).within(scope);
            match change {
                Added(_) => self.add(&item, Effect::Access, LOST),
                _ => self.list(&item, &change, ""),
            }
        }
        self.records(LoginRole::PREFIX, role_item)?;
        for change in self.changes::<SecretId>(SecretId::PREFIX)? {
            if change.record().is_valid(twinkeep_core::clock::now_ms(self.branch.state)?) {
                self.list(&secret_id_item(change.record()), &change, "");
            }
        }
        self.named(ISSUER, issuers)
    }

    fn credentials(&mut self) -> Result<(), Fault> {
        for change in self.changes::<Credential>(Credential::PREFIX)? {
            // `revoke.rs` lists later certificates, and copies them from other incarnations.
            let is_listed = matches!(change.record().id, CredentialId::Certificate(_))
                && (matches!(change, Added(_)) || self.branch.descends());
            if !is_listed && change.record().revoked_ms.is_none() {
                for (effect, detail) in self.describe(&change) {
                    self.items.push(credential_item(change.record(), effect, &detail, self.branch));
                }
            }
        }
        for change in self.changes::<AccessKey>(AccessKey::PREFIX)? {
            if let AccessKey { id, caller, revoked_ms: None, .. } = change.record() {
                self.list(&Item::new("AccessKey", id), &change, &format!(" (caller {caller})"));
            }
        }
        for change in self.changes::<ClientKey>(ClientKey::PREFIX)? {
            let ClientKey { id, access_point, .. } = change.record();
            self.list(
                &Item::new("client key", id),
                &change,
                &format!(" (access point {access_point})"),
            );
        }
        Ok(())
    }

    fn resources(&mut self) -> Result<(), Fault> {
        for change in self.changes::<InstanceRecord>(&[])? {
            if !matches!(&change, Added(one) | Removed(one) if one.is_released()) {
                let InstanceRecord { id, name, .. } = change.record();
                let item = Item::new("instance", name).within(*id);
                self.list(&item, &change, "");
                if let Changed(old, new) = &change
                    && old.kind != InstanceKind::Software
                    && old.connection_revision() != new.connection_revision()
                {
                    self.add(&item, Effect::Other, "its connection or credential changed");
                }
            }
        }
        self.records(Secret::PREFIX, |one: &Secret| {
            Item::new("secret", &one.name).within(one.instance)
        })?;
        self.records(DatabaseConnection::PREFIX, |one: &DatabaseConnection| {
            Item::new("database connection", &one.name).within(one.instance)
        })
    }

    fn keys(&mut self) -> Result<(), Fault> {
        let item = |key: &KeyRecord| Item::new("key", &key.id).within(key.instance);
        let alias = |key: &KeyRecord| {
            key.lifecycle.aliases.keys().next().map(|name| format!(" ({name})")).unwrap_or_default()
        };
        for change in self.changes::<KeyRecord>(&[])? {
            let key = change.record();
            // A destroyed key keeps its record, without its aliases and policy.
            let change = match &change {
                Added(key) | Removed(key) if key.state == Destroyed => continue,
                Changed(old, new) if old.state == Destroyed && new.state == Destroyed => continue,
                Changed(_, new) if new.state == Destroyed => {
                    self.add(&item(key), Effect::Access, format!("{NOT_DELETED}{}", alias(key)));
                    continue;
                }
                change => change,
            };
            self.list(&item(key), change, &alias(key));
        }
        for change in self.changes::<KeyCertificate>(KeyCertificate::PREFIX)? {
            if let Some(key) = KeyRecord::load(self.point, &change.record().key)? {
                self.add(
                    &item(&key),
                    Effect::Other,
                    format!("its certificate changed{}", alias(&key)),
                );
            }
        }
        for change in self.changes::<KeyVersionRecord>(&[])? {
            let KeyVersionRecord { key, number, .. } = change.record();
            let both =
                KeyRecord::load(self.point, key)?.zip(KeyRecord::load(self.branch.state, key)?);
            let Some((key, _)) = both else { continue };
            let (effect, detail) = match change {
                Added(_) => (Effect::Loss, format!("lost: version {number}")),
                Changed(..) => {
                    (Effect::Loss, format!("lost: another version with number {number}"))
                }
                Removed(_) => (Effect::Other, format!("versions: has again {number}")),
            };
            self.add(&item(&key), effect, detail + &alias(&key));
        }
        Ok(())
    }

    fn changes<R: Record + PartialEq>(
        &self,
        prefix: &'static [u8],
    ) -> Result<Vec<Change<R>>, Fault> {
        changes(self.point, self.branch.state, prefix)
    }

    fn records<R: Record + PartialEq + Compare>(
        &mut self,
        prefix: &'static [u8],
        item: impl Fn(&R) -> Item,
    ) -> Result<(), Fault> {
        for change in self.changes(prefix)? {
            self.list(&item(change.record()), &change, "");
        }
        Ok(())
    }

    fn setting<R: Compare>(
        &mut self,
        name: &str,
        load: impl Fn(&dyn Read) -> Result<Option<R>, Fault>,
    ) -> Result<(), Fault> {
        let item = Item::new("cluster", &name);
        match (load(self.point)?, load(self.branch.state)?) {
            (Some(old), Some(new)) => self.list(&item, &Changed(old, new), ""),
            (None, None) => {}
            _ => self.add(&item, Effect::Access, "changed"),
        }
        Ok(())
    }

    fn named<N: Ord + Display, T: Compare>(
        &mut self,
        kind: &'static str,
        load: impl Fn(&dyn Read) -> Result<BTreeMap<N, T>, Fault>,
    ) -> Result<(), Fault> {
        let mut theirs = load(self.branch.state)?;
        for (name, old) in load(self.point)? {
            let change = match theirs.remove(&name) {
                Some(new) => Changed(old, new),
                None => Removed(old),
            };
            self.list(&Item::new(kind, &name), &change, "");
        }
        for (name, new) in theirs {
            self.list(&Item::new(kind, &name), &Added(new), "");
        }
        Ok(())
    }

    /// Lists the differences of one record. `note` helps to recognize it.
    fn list<R: Compare>(&mut self, item: &Item, change: &Change<R>, note: &str) {
        for (effect, detail) in self.describe(change) {
            // Getting these back is the usual aim of a second restore, and there can be many.
            let is_data = effect == Effect::Absent && ["key", "secret"].contains(&item.kind);
            self.add(item, if is_data { Effect::Other } else { effect }, detail + note);
        }
    }

    fn describe<R: Compare>(&self, change: &Change<R>) -> Found {
        let mut found = Found::new();
        match change {
            Added(_) => found.push((Effect::Loss, LOST.to_owned())),
            Removed(_) if self.branch.descends() => {
                found.push((Effect::Access, NOT_DELETED.to_owned()))
            }
            Removed(_) => found.push((Effect::Absent, ABSENT.to_owned())),
            Changed(old, new) => old.compare(new, &mut found),
        }
        found
    }

    fn add(&mut self, item: &Item, effect: Effect, detail: impl Into<String>) {
        self.items.push(item.with(effect, detail, self.branch));
    }
}

pub(super) fn credential_item(
    credential: &Credential,
    effect: Effect,
    detail: &str,
    branch: &Branch<'_>,
) -> Item {
    let kind = match credential.id {
        CredentialId::Certificate(_) => "certificate",
        CredentialId::Token(_) => "token",
    };
    let caller = credential.details.as_ref().map(|details| format!(" (caller {})", details.caller));
    Item::new(kind, &credential.id).with(
        effect,
        format!("{detail}{}", caller.unwrap_or_default()),
        branch,
    )
}

pub(super) fn role_item(role: &LoginRole) -> Item {
    Item::new("login role", &role.key).within(role.key.instance)
}

pub(super) fn secret_id_item(SecretId { key: (role, accessor), .. }: &SecretId) -> Item {
    Item::new("secret id", &format!("{accessor} of {role}")).within(role.instance)
}

pub(super) fn issuers(state: &dyn Read) -> Result<BTreeMap<IssuerName, JwtIssuer>, Fault> {
    let stored = JwtIssuers::load(state, &())?.into_iter().flat_map(|all| all.issuers);
    Ok(stored.map(|(name, (issuer, _))| (name, issuer)).collect())
}

/// Reads by definition, not by row, because the two states may store them differently.
fn all_definitions<T: Definition>(state: &dyn Read) -> Result<BTreeMap<T::Name, T>, Fault> {
    let mut all = BTreeMap::<T::Name, T>::new();
    loop {
        let page = T::page(state, all.keys().next_back())?;
        all.extend(page.entries);
        if !page.has_more {
            return Ok(all);
        }
    }
}
