//! The rows of access points, policies and network rules.
//!
//! A migration moves every entry of the [`Catalog`] to a row of its own and deletes the catalog's
//! row. Until then, [`Definition::named`] uses that row, because old log entries need it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::{AccessPoint, AccessPointEdit, Catalog, ClientKey, NamedPolicy, NetworkRule};
use crate::name::{CallerName, NetworkRuleName, PolicyName};
use crate::record::index::{Indexed, name_term};
use crate::record::{Record, to_bytes};
use crate::state::{Fault, Read, Table};

/// Rows that a page reads at a time.
const CHUNK_ROWS: usize = 64;

/// An access point, a policy or a network rule.
pub trait Definition: Clone + minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()> {
    /// Names a definition in the cluster.
    type Name: Clone + Ord + Display + minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()>;
    /// Prefix of the kind's rows in the cluster table; the name follows.
    const PREFIX: &'static [u8];

    /// Returns a catalog's definitions of this kind.
    fn within(catalog: &Catalog) -> &BTreeMap<Self::Name, Self>;

    /// Returns the names of the definitions that this one uses.
    fn uses(&self) -> Vec<&str>;

    /// Reads one definition.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    fn named(state: &(impl Read + ?Sized), name: &Self::Name) -> Result<Option<Self>, Fault> {
        Ok(match Catalog::load(state, &())? {
            Some(catalog) => Self::within(&catalog).get(name).cloned(),
            None => Row::<Self>::load(state, name)?.map(|row| row.definition),
        })
    }

    /// Reads the definitions after a name.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    fn page(
        state: &(impl Read + ?Sized),
        after: Option<&Self::Name>,
    ) -> Result<DefinitionPage<Self>, Fault> {
        let (mut entries, mut bytes) = (BTreeMap::new(), 0);
        loop {
            let last = entries.keys().next_back().or(after);
            let from = last.map(|name| [Row::<Self>::row(name), vec![0]].concat());
            let rows =
                Row::<Self>::list(state, Self::PREFIX, &from.unwrap_or_default(), CHUNK_ROWS)?;
            if rows.is_empty() {
                return Ok(DefinitionPage { entries, has_more: false });
            }
            for row in rows {
                if entries.len() == Catalog::ENTRIES_MAX || bytes > Catalog::BYTES_MAX {
                    return Ok(DefinitionPage { entries, has_more: true });
                }
                bytes += to_bytes(&row.definition).len();
                entries.insert(row.name, row.definition);
            }
        }
    }
}

/// A part of the definitions of one kind.
pub struct DefinitionPage<T: Definition> {
    /// The definitions by name.
    pub entries: BTreeMap<T::Name, T>,
    /// Whether more follow the last one.
    pub has_more: bool,
}

impl Definition for AccessPoint {
    type Name = CallerName;
    const PREFIX: &'static [u8] = b"access-point/";

    fn within(catalog: &Catalog) -> &BTreeMap<CallerName, Self> {
        &catalog.access_points
    }

    fn uses(&self) -> Vec<&str> {
        self.policies.iter().map(PolicyName::as_str).collect()
    }
}

impl Definition for NamedPolicy {
    type Name = PolicyName;
    const PREFIX: &'static [u8] = b"access-point-policy/";

    fn within(catalog: &Catalog) -> &BTreeMap<PolicyName, Self> {
        &catalog.policies
    }

    fn uses(&self) -> Vec<&str> {
        self.network_rules.iter().map(NetworkRuleName::as_str).collect()
    }
}

impl Definition for NetworkRule {
    type Name = NetworkRuleName;
    const PREFIX: &'static [u8] = b"network-rule/";

    fn within(catalog: &Catalog) -> &BTreeMap<NetworkRuleName, Self> {
        &catalog.network_rules
    }

    fn uses(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// A definition in its own row.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct DefinitionRow<N, T> {
    /// Its name.
    #[n(0)]
    pub name: N,
    /// The definition.
    #[n(1)]
    pub definition: T,
    /// The log index of its last change, or of a change to an access point's client keys.
    #[n(2)]
    pub changed_at: u64,
}

/// The row that stores one definition.
pub type Row<T> = DefinitionRow<<T as Definition>::Name, T>;

impl<T: Definition> Record for DefinitionRow<T::Name, T> {
    const TABLE: Table = Table::Cluster;
    type Id = T::Name;

    fn row(name: &T::Name) -> Vec<u8> {
        [T::PREFIX, name.to_string().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        <Self as Record>::row(&self.name)
    }
}

impl<T: Definition> Indexed for DefinitionRow<T::Name, T> {
    const ROWS: &'static [u8] = T::PREFIX;

    fn terms(&self) -> Vec<Vec<u8>> {
        self.definition.uses().into_iter().map(name_term).collect()
    }
}

impl Catalog {
    /// Reads the part that an edit concerns: the definition that it names, those that depend on
    /// that one, and all that these and the edit use.
    pub fn around(state: &dyn Read, edit: &AccessPointEdit) -> Result<Self, Fault> {
        let mut points = BTreeSet::<CallerName>::new();
        let mut policies = BTreeSet::<PolicyName>::new();
        let mut rules = BTreeSet::<NetworkRuleName>::new();
        match edit {
            AccessPointEdit::AccessPoint(name, new) => {
                points.insert(name.clone());
                policies.extend(new.iter().flat_map(|new| &new.policies).cloned());
            }
            AccessPointEdit::Policy(name, new) => {
                points = users::<AccessPoint>(state, name.as_str())?;
                policies.insert(name.clone());
                rules.extend(new.iter().flat_map(|new| &new.network_rules).cloned());
            }
            AccessPointEdit::NetworkRule(name, _) => {
                policies = users::<NamedPolicy>(state, name.as_str())?;
                for policy in &policies {
                    points.extend(users::<AccessPoint>(state, policy.as_str())?);
                }
                rules.insert(name.clone());
            }
            AccessPointEdit::AddClientKey(key) => points.extend([key.access_point.clone()]),
            AccessPointEdit::DeleteClientKey(id) => {
                points.extend(ClientKey::load(state, id)?.map(|key| key.access_point));
            }
        }
        let access_points = load_each::<AccessPoint>(state, points)?;
        policies.extend(access_points.values().flat_map(|point| &point.policies).cloned());
        let policies = load_each::<NamedPolicy>(state, policies)?;
        rules.extend(policies.values().flat_map(|policy| &policy.network_rules).cloned());
        let network_rules = load_each::<NetworkRule>(state, rules)?;
        Ok(Self { access_points, policies, network_rules, revision: None })
    }
}

/// Returns the names of the definitions that use another one.
fn users<T: Definition>(state: &dyn Read, used: &str) -> Result<BTreeSet<T::Name>, Fault> {
    let rows = Row::<T>::lookup(state, &name_term(used), usize::MAX)?;
    Ok(rows.into_iter().map(|row| row.name).collect())
}

fn load_each<T: Definition>(
    state: &dyn Read,
    names: BTreeSet<T::Name>,
) -> Result<BTreeMap<T::Name, T>, Fault> {
    let mut found = BTreeMap::new();
    for name in names {
        if let Some(row) = Row::<T>::load(state, &name)? {
            found.insert(name, row.definition);
        }
    }
    Ok(found)
}
