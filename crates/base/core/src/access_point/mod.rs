//! Application access points, with their named policies, network rules and client keys.
//!
//! An access point is the caller of the same name. Each change to the [`Catalog`] is compiled into
//! policies in the bindings of the callers that it concerns, so authorization never reads the
//! catalog.
//!
//! The catalog is one row until cluster version 16. From then on each [`Definition`] has its own
//! row, and a change loads only the part of the catalog that it concerns.

mod change;
mod client_key;
mod quota;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

pub use self::change::{AccessPointChange, AccessPointEdit, AccessPointRefusal, Kind};
pub use self::client_key::{ClientKey, ClientKeyId, DeletedClientKeys};
pub use self::quota::Quota;
pub use self::rows::Row;
pub use self::rows::{Definition, DefinitionPage, DefinitionRow};
use crate::closed_set::closed_set;
use crate::id::{InstanceId, Revision};
use crate::name::{CallerName, Description, NetworkRuleName, PolicyName};
use crate::network::Cidr;
use crate::policy::{Condition, Effect, Glob, Policy, ResourcePattern, Statement, Test};
use crate::record::{Record, impl_record};
use crate::state::{Fault, Read};

/// An application access point.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AccessPoint {
    /// Its description.
    #[n(0)]
    pub description: Description,
    /// Its policies.
    #[n(1)]
    pub policies: BTreeSet<PolicyName>,
}

closed_set! {
    /// A fixed list of actions.
    Template, "permission", {
        /// The instance API's operations with keys.
        KeyUser = 1, "KEY_USER";
        /// Reading secret values.
        SecretUser = 2, "SECRET_USER";
    }
}

impl Template {
    /// Every node compiles these, so they change only with a cluster version.
    const fn actions(self) -> &'static [&'static str] {
        match self {
            Self::KeyUser => &[
                "Encrypt",
                "Decrypt",
                "Sign",
                "Verify",
                "GetPublicKey",
                "GenerateDataKey",
                "GenerateDataKeyWithoutPlaintext",
                "GenerateDataKeyPair",
                "GenerateDataKeyPairWithoutPlaintext",
            ],
            Self::SecretUser => &["GetSecretValue"],
        }
    }
}

/// A policy that several access points can have.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NamedPolicy {
    /// Its description.
    #[n(0)]
    pub description: Description,
    /// The instance in which it applies.
    #[n(1)]
    pub instance: InstanceId,
    /// The actions that it allows.
    #[n(2)]
    pub permissions: BTreeSet<Template>,
    /// The resources on which it allows them.
    #[n(3)]
    pub resources: Vec<ResourcePattern>,
    /// A call must match one of these, if there are any.
    #[n(4)]
    pub network_rules: BTreeSet<NetworkRuleName>,
}

/// A list of source addresses.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NetworkRule {
    /// Its description.
    #[n(0)]
    pub description: Description,
    /// The addresses.
    #[n(1)]
    pub sources: Vec<Cidr>,
}

/// All definitions of a cluster, or a part that includes whatever its entries use. Row of the
/// cluster table before cluster version 16: `access-points`.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Catalog {
    /// The access points.
    #[n(0)]
    pub access_points: BTreeMap<CallerName, AccessPoint>,
    /// The policies.
    #[n(1)]
    pub policies: BTreeMap<PolicyName, NamedPolicy>,
    /// The network rules.
    #[n(2)]
    pub network_rules: BTreeMap<NetworkRuleName, NetworkRule>,
    /// Counts changes, including those of client keys, so that a replayed command restores nothing.
    /// `None` before the first.
    #[n(3)]
    pub revision: Option<Revision>,
}

impl Catalog {
    /// Most entries of each kind in that row.
    pub const ENTRIES_MAX: usize = 1000;
    /// Largest size of that row.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Reads the catalog's row. It is empty from cluster version 16.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn stored(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        Ok(Self::load(state, &())?.unwrap_or_default())
    }

    /// Returns the caller, scope and name of every caller policy that the catalog defines.
    pub fn attachments(&self) -> impl Iterator<Item = (&CallerName, InstanceId, &PolicyName)> {
        self.access_points.iter().flat_map(move |(caller, point)| {
            point
                .policies
                .iter()
                .filter_map(move |name| Some((caller, self.policies.get(name)?.instance, name)))
        })
    }

    /// Translates a named policy into one Allow statement.
    pub fn compile(&self, name: &PolicyName) -> Option<Policy> {
        let NamedPolicy { permissions, resources, network_rules, .. } = self.policies.get(name)?;
        let rules = network_rules.iter().filter_map(|name| self.network_rules.get(name));
        let test = Test::Source(rules.flat_map(|rule| &rule.sources).copied().collect());
        let actions = permissions.iter().flat_map(|template| template.actions());
        Some(Policy::new(vec![Statement {
            sid: "AccessPointPolicy".to_owned(),
            effect: Effect::Allow,
            principals: Vec::new(),
            actions: actions.copied().map(Glob::new).collect(),
            resources: resources.clone(),
            conditions: Vec::from_iter(
                (!network_rules.is_empty()).then_some(Condition { test, negated: false }),
            ),
        }]))
    }
}

impl_record!(Catalog in Cluster, b"access-points");
