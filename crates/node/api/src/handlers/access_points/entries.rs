//! Converts access points, policies and network rules between messages and records.

use std::collections::BTreeSet;
use std::fmt::Display;

use twinkeep_core::access_point::{
    AccessPoint, Definition, Kind, NamedPolicy, NetworkRule, Template,
};
use twinkeep_core::name::{CallerName, Description, NetworkRuleName, PolicyName};
use twinkeep_core::policy::{ResourceKind, ResourcePattern};
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::parse::{field, policy_document};
use twinkeep_proto::v1;

const POLICIES_MAX: usize = 3;
const RESOURCES_MAX: usize = 64;
const NETWORK_RULES_MAX: usize = 16;
const SOURCES_MAX: usize = 64;

/// The name of an entry.
pub(super) type Name<E> = <<E as Entry>::Stored as Definition>::Name;

/// The message of one kind of catalog entry.
pub(super) trait Entry: Clone {
    const KIND: Kind;
    type Stored: Definition;

    fn shown(name: &Name<Self>, stored: &Self::Stored) -> Self;

    fn parse(&self, call: &AdmittedCall) -> Result<Self::Stored, CallError>;

    /// Takes one field from another message. The error lists the fields that can be updated.
    fn copy_field(&mut self, name: &str, from: &Self) -> Result<(), &'static str>;
}

impl Entry for v1::AccessPoint {
    const KIND: Kind = Kind::AccessPoint;
    type Stored = AccessPoint;

    fn shown(name: &CallerName, stored: &AccessPoint) -> Self {
        Self {
            name: name.to_string(),
            description: stored.description.as_str().to_owned(),
            policies: texts(&stored.policies),
        }
    }

    fn parse(&self, _: &AdmittedCall) -> Result<AccessPoint, CallError> {
        Ok(AccessPoint {
            description: description(&self.description)?,
            policies: BTreeSet::from_iter(field::list("policies", &self.policies, POLICIES_MAX)?),
        })
    }

    fn copy_field(&mut self, name: &str, from: &Self) -> Result<(), &'static str> {
        match name {
            "description" => self.description.clone_from(&from.description),
            "policies" => self.policies.clone_from(&from.policies),
            _ => return Err("give description or policies"),
        }
        Ok(())
    }
}

impl Entry for v1::AccessPointPolicy {
    const KIND: Kind = Kind::Policy;
    type Stored = NamedPolicy;

    fn shown(name: &PolicyName, stored: &NamedPolicy) -> Self {
        Self {
            name: name.to_string(),
            description: stored.description.as_str().to_owned(),
            instance_id: stored.instance.to_string(),
            permissions: stored.permissions.iter().map(|template| *template as i32).collect(),
            resources: texts(&stored.resources),
            network_rules: texts(&stored.network_rules),
        }
    }

    fn parse(&self, call: &AdmittedCall) -> Result<NamedPolicy, CallError> {
        let template =
            |number: &i32| Template::ALL.iter().copied().find(|known| *known as i32 == *number);
        let permissions: Option<BTreeSet<_>> = self.permissions.iter().map(template).collect();
        let permissions =
            permissions.filter(|set| !set.is_empty()).ok_or_else(|| Invalid::Text {
                field: "permissions",
                problem: "give KEY_USER, SECRET_USER or both".to_owned(),
            })?;
        let resources: Vec<ResourcePattern> =
            field::list("resources", &self.resources, RESOURCES_MAX)?;
        let is_refused = |pattern: &ResourcePattern| {
            pattern.instance.is_some() || matches!(pattern.kind, ResourceKind::LoginRole(_))
        };
        if resources.is_empty() || resources.iter().any(is_refused) {
            let problem = "give at least one, such as `key/*`, without an instance id or a login \
                           role"
                .to_owned();
            return Err(Invalid::Text { field: "resources", problem }.into());
        }
        let instance: InstanceRef = field::parse("instance_id", &self.instance_id)?;
        Ok(NamedPolicy {
            description: description(&self.description)?,
            instance: call.on_instance(instance)?.resource().id,
            permissions,
            resources,
            network_rules: BTreeSet::from_iter(field::list(
                "network_rules",
                &self.network_rules,
                NETWORK_RULES_MAX,
            )?),
        })
    }

    fn copy_field(&mut self, name: &str, from: &Self) -> Result<(), &'static str> {
        match name {
            "description" => self.description.clone_from(&from.description),
            "permissions" => self.permissions.clone_from(&from.permissions),
            "resources" => self.resources.clone_from(&from.resources),
            "network_rules" => self.network_rules.clone_from(&from.network_rules),
            _ => return Err("give description, permissions, resources or network_rules"),
        }
        Ok(())
    }
}

impl Entry for v1::NetworkRule {
    const KIND: Kind = Kind::NetworkRule;
    type Stored = NetworkRule;

    fn shown(name: &NetworkRuleName, stored: &NetworkRule) -> Self {
        Self {
            name: name.to_string(),
            description: stored.description.as_str().to_owned(),
            source_cidrs: texts(&stored.sources),
        }
    }

    fn parse(&self, _: &AdmittedCall) -> Result<NetworkRule, CallError> {
        check("source_cidrs", self.source_cidrs.len(), SOURCES_MAX, "split the rule")?;
        if self.source_cidrs.is_empty() {
            let hint = "give at least one IP address or CIDR";
            return Err(Invalid::Missing { field: "source_cidrs", hint }.into());
        }
        let range = |text: &String| field::parse_with("source_cidrs", text, policy_document::range);
        Ok(NetworkRule {
            description: description(&self.description)?,
            sources: self.source_cidrs.iter().map(range).collect::<Result<_, _>>()?,
        })
    }

    fn copy_field(&mut self, name: &str, from: &Self) -> Result<(), &'static str> {
        match name {
            "description" => self.description.clone_from(&from.description),
            "source_cidrs" => self.source_cidrs.clone_from(&from.source_cidrs),
            _ => return Err("give description or source_cidrs"),
        }
        Ok(())
    }
}

fn description(text: &str) -> Result<Description, Invalid> {
    field::parse_with("description", text, Description::parse)
}

fn texts(items: impl IntoIterator<Item: Display>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}
