//! Numbered pages, filters, and the instances that a list covers.

use std::ops::Range;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_api::ListKind;
use twinkeep_core::id::InstanceId;
use twinkeep_proto::v1;

use super::cursors::KnownList;
use super::error::{Code, Error};
use super::params::{Params, invalid};
use super::session::Session;

const FILTERS_MAX: usize = 10;
pub(super) const RPC_PAGE_SIZE: u32 = 1000;
/// The roles that allow ListInstances.
const LISTING_ROLES: [v1::Role; 4] =
    [v1::Role::Admin, v1::Role::Operator, v1::Role::KeyAdmin, v1::Role::Auditor];

pub(super) struct Page {
    number: usize,
    size: usize,
    total: usize,
    entries: Vec<Value>,
}

impl Page {
    pub(super) const fn new(number: usize, size: usize) -> Self {
        Self { number, size, total: 0, entries: Vec::new() }
    }

    pub(super) fn of(params: &Params<'_>, default_size: usize) -> Result<Self, Error> {
        Ok(Self::new(
            params.number("PageNumber", 1..=1_000_000)?.unwrap_or(1),
            params.number("PageSize", 1..=100)?.unwrap_or(default_size),
        ))
    }

    pub(super) fn add(&mut self, entry: impl FnOnce() -> Value) {
        if self.total / self.size + 1 == self.number {
            self.entries.push(entry());
        }
        self.total += 1;
    }

    pub(super) fn with<T>(
        mut self,
        all: impl IntoIterator<Item = T>,
        show: impl Fn(T) -> Value,
    ) -> Self {
        all.into_iter().for_each(|entry| self.add(|| show(entry)));
        self
    }

    /// Returns which of the rows that are still to be added belong on the page.
    pub(super) const fn window(&self) -> Range<usize> {
        let end = self.number * self.size;
        (end - self.size).saturating_sub(self.total)..end.saturating_sub(self.total)
    }

    /// Adds `count` rows, given those in the [window](Self::window).
    pub(super) fn extend(&mut self, count: usize, shown: Vec<Value>) {
        self.total += count;
        self.entries.extend(shown);
    }

    pub(super) fn next_number(&self) -> Option<usize> {
        (self.total > self.number * self.size).then_some(self.number + 1)
    }

    pub(super) fn reply(self, outer: &str, inner: &str) -> Value {
        json!({
            "PageNumber": self.number,
            "PageSize": self.size,
            "TotalCount": self.total,
            outer: { inner: self.entries },
        })
    }
}

/// The part of a list that a request asks for.
#[derive(Default)]
pub(super) struct Selection {
    /// `None` for those of [`Session::scope`].
    pub(super) instances: Option<Vec<String>>,
    /// Describes how entries become rows; `None` if each entry is one row.
    pub(super) filter: Option<String>,
}

/// A filter's name, and whether an entry matches a value.
pub(super) type Property<T> = (&'static str, fn(&T, &str) -> bool);

/// The `Filters` parameter. An entry must match one value of each filter.
pub(super) struct Filters<T>(Vec<(Property<T>, Vec<String>)>);

impl<T> Filters<T> {
    pub(super) fn of(params: &Params<'_>, properties: &[Property<T>]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase", deny_unknown_fields)]
        struct Filter {
            key: String,
            values: Vec<String>,
        }
        let given: Vec<Filter> =
            params.json("Filters", r#"[{"Key":"TagKey","Values":["team"]}]"#)?;
        if given.len() > FILTERS_MAX
            || given.iter().any(|filter| !(1..=FILTERS_MAX).contains(&filter.values.len()))
        {
            return Err(invalid("Filters", "at most 10 filters of 1 to 10 values"));
        }
        let find = |filter: Filter| {
            Some((
                *properties.iter().find(|(name, _)| name.eq_ignore_ascii_case(&filter.key))?,
                filter.values,
            ))
        };
        given.into_iter().map(find).collect::<Option<_>>().map(Self).ok_or_else(|| {
            let names: Vec<_> = properties.iter().map(|(name, _)| *name).collect();
            Code::UNSUPPORTED.with(format!("Filters supports the keys {}", names.join(", ")))
        })
    }

    pub(super) fn accept(&self, entry: &T) -> bool {
        self.0.iter().all(|((_, matches), values)| values.iter().any(|value| matches(entry, value)))
    }

    pub(super) fn selection(&self) -> Selection {
        let given: Vec<_> = self.0.iter().map(|((name, _), values)| (*name, values)).collect();
        let named = given.iter().find(|(name, _)| *name == "DKMSInstanceId");
        // Reading only the named instances applies that filter.
        let is_filtered = given.len() > usize::from(named.is_some());
        Selection {
            instances: named.map(|(_, values)| values.to_vec()),
            filter: is_filtered.then(|| format!("{given:?}")),
        }
    }
}

impl Session<'_> {
    pub(super) async fn instances(&self) -> Result<Vec<v1::Instance>, Error> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(page_token) = next {
            let page = rpc!(self, ListInstancesRequest { page_token, page_size: RPC_PAGE_SIZE })?;
            all.extend(page.instances);
            next = Some(page.next_page_token).filter(|token| !token.is_empty());
        }
        Ok(all)
    }

    /// Returns the caller's default instances, or none if it has one of `roles` cluster-wide and
    /// they are not pinned.
    pub(super) async fn defaults(&self, roles: &[v1::Role]) -> Result<Vec<String>, Error> {
        let me = rpc!(self, GetCallerIdentityRequest {})?;
        let is_cluster_wide = |grant: &v1::Grant| {
            roles.contains(&grant.role()) && grant.instance_id.is_empty() && grant.key_id.is_empty()
        };
        let applies = me.default_instances_pinned || !me.grants.iter().any(is_cluster_wide);
        Ok(if applies { me.default_instance_ids } else { Vec::new() })
    }

    /// Returns the instances to list: the named ones, the caller's defaults, or all that it sees.
    /// An empty id lets the RPC choose the endpoint's instance, or the only one.
    pub(super) async fn scope(
        &self,
        named: Option<Vec<String>>,
        known: &KnownList,
    ) -> Result<Arc<[String]>, Error> {
        if let Some(mut named) = named {
            named.sort();
            named.dedup();
            return Ok(named.into());
        }
        if self.client.peer().instance.is_some() {
            return Ok([String::new()].into());
        }
        let defaults = self.defaults(&LISTING_ROLES).await?;
        if !defaults.is_empty() {
            return Ok(defaults.into());
        }
        match self.instance_ids(known).await {
            Err(error) if error.code == Code::DENIED => Ok([String::new()].into()),
            ids => ids,
        }
    }

    /// Returns the ids of [`Self::instances`], and reads them all only if they may have changed.
    async fn instance_ids(&self, known: &KnownList) -> Result<Arc<[String]>, Error> {
        let directory = self.client.operations().directory();
        let version =
            directory.list_version(self.client.peer(), ListKind::Instances, InstanceId::CLUSTER);
        if let Some(ids) = version.and_then(|version| known.instances(version)) {
            // Authorizes and audits their use.
            rpc!(self, ListInstancesRequest { page_size: 1 })?;
            return Ok(ids);
        }
        let all = self.instances().await?;
        let ids: Arc<[_]> = all.into_iter().map(|instance| instance.instance_id).collect();
        version.into_iter().for_each(|version| known.set_instances(version, Arc::clone(&ids)));
        Ok(ids)
    }
}
