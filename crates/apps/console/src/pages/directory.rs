//! The instances that a caller knows of.

use twinkeep_client::{Client, v1};
use twinkeep_core::access::Permission;

use crate::problem::Result;
use crate::request::{On, Request};
use crate::view::{Block, Card, Choice, Field, Tone};

/// Ordered by name.
pub(super) struct Directory(pub(super) Vec<v1::Instance>);

impl Directory {
    /// Instances that the caller cannot list are known by the ids in its roles and policies.
    pub(super) async fn load(r: &Request<'_>) -> Result<Self> {
        // A role on a single key lists no instance.
        let lists =
            |grant: &v1::Grant| r.may(Permission::ListInstances, On::Instance(&grant.instance_id));
        let mut all = if r.identity.grants.iter().any(lists) {
            Self::listed(r.client).await?.into_iter().map(|(instance, _)| instance).collect()
        } else {
            Vec::new()
        };
        if !r.may(Permission::ListInstances, On::Cluster) {
            let granted = r.identity.grants.iter().map(|grant| &grant.instance_id);
            for id in granted.chain(r.identity.policies.iter().map(|one| &one.instance_id)) {
                if !id.is_empty() && all.iter().all(|one| one.instance_id != *id) {
                    all.push(v1::Instance {
                        instance_id: id.clone(),
                        name: id.clone(),
                        ..Default::default()
                    });
                }
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self(all))
    }

    /// Returns the instances that the caller can list, each with its health.
    pub(super) async fn listed(
        client: &Client,
    ) -> Result<Vec<(v1::Instance, Option<v1::InstanceHealth>)>> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request =
                v1::ListInstancesRequest { page_size: 1000, page_token, ..Default::default() };
            let page = client.list_instances(request).await?;
            let mut health = page.health.into_iter();
            all.extend(page.instances.into_iter().map(|instance| (instance, health.next())));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }

    /// Returns the query's `instance`, or else the session's last one, or else the oldest one that
    /// serves, preferring the caller's defaults.
    pub(super) fn selected(&self, r: &Request<'_>) -> v1::Instance {
        self.choose(r, &r.last_instance)
    }

    /// The same for a form without an instance field. Another tab must not change its target.
    pub(super) fn target(&self, r: &Request<'_>) -> v1::Instance {
        self.choose(r, "")
    }

    fn choose(&self, r: &Request<'_>, last: &str) -> v1::Instance {
        let named = r.query.text("instance");
        let matching = self
            .0
            .iter()
            .filter(|one| named.is_empty() || one.instance_id == named || one.name == named);
        let is_default =
            |one: &v1::Instance| r.identity.default_instance_ids.contains(&one.instance_id);
        let is_last = |one: &v1::Instance| one.instance_id == last || one.name == last;
        let found = matching
            .min_by_key(|one| {
                (
                    !is_last(one),
                    !is_default(one),
                    one.state() != v1::InstanceState::Enabled,
                    one.created_unix_ms,
                )
            })
            .cloned();
        found.unwrap_or_else(|| v1::Instance {
            instance_id: named.clone(),
            name: named,
            ..Default::default()
        })
    }

    pub(super) fn none(r: &Request<'_>) -> Card {
        let label = t!("instances-create");
        let create = r.action(label, "instances/create", Permission::CreateInstance, On::Cluster);
        let next = Block::Remedy(Tone::Info, t!("directory-empty-next").into(), create.primary());
        Card::new(t!("directory-empty"), [next])
    }

    pub(super) fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.0.iter().find(|one| one.instance_id == id).map_or(id, |one| &one.name)
    }

    /// Lists the names of instances.
    pub(super) fn names(&self, ids: &[String]) -> String {
        match ids {
            [] => t!("none").to_owned(),
            ids => ids.iter().map(|id| self.name(id)).collect::<Vec<_>>().join(", "),
        }
    }

    pub(super) fn scope(&self, id: &str) -> String {
        if id.is_empty() {
            t!("directory-cluster").to_owned()
        } else {
            t!("directory-instance", name = self.name(id))
        }
    }

    pub(super) fn choices(&self) -> impl Iterator<Item = Choice> {
        self.0.iter().map(|one| Choice::new(&one.instance_id, &one.name))
    }

    /// Returns the field `instance`. `none` labels the choice of no instance, if that is allowed.
    pub(super) fn field(&self, none: Option<&str>) -> Field {
        let choices = none.map(|label| Choice::new("", label)).into_iter().chain(self.choices());
        let field = if self.0.is_empty() {
            Field::text("instance", t!("instance"))
        } else {
            Field::select("instance", t!("instance"), choices)
        };
        field.aliases(&["instance_id"])
    }
}
