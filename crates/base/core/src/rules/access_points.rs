//! Edits of the access point catalog.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::access_point::{AccessPointEdit, AccessPointRefusal, Catalog, Kind};
use crate::outcome::Refusal;

impl Catalog {
    /// Returns the catalog after an edit, unless that breaks a reference or the limits of a catalog
    /// that `is_one_row`.
    pub fn edited(&self, edit: &AccessPointEdit, is_one_row: bool) -> Result<Self, Refusal> {
        let mut new = self.clone();
        match edit {
            AccessPointEdit::AccessPoint(name, point) => {
                set(Kind::AccessPoint, &mut new.access_points, name, point.clone())?
            }
            AccessPointEdit::Policy(name, policy) => {
                set(Kind::Policy, &mut new.policies, name, policy.clone())?
            }
            AccessPointEdit::NetworkRule(name, rule) => {
                set(Kind::NetworkRule, &mut new.network_rules, name, rule.clone())?
            }
            AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => {}
        }
        for (kind, entries) in [
            (Kind::AccessPoint, new.access_points.len()),
            (Kind::Policy, new.policies.len()),
            (Kind::NetworkRule, new.network_rules.len()),
        ] {
            if is_one_row && entries > Self::ENTRIES_MAX {
                let what = format!("{kind} definitions in a cluster");
                return Err(Refusal::limit(&what, Self::ENTRIES_MAX as u64));
            }
        }
        for (user, point) in &new.access_points {
            if let Some(name) = point.policies.iter().find(|name| !new.policies.contains_key(name))
            {
                return Err(match edit {
                    AccessPointEdit::Policy(..) => {
                        AccessPointRefusal::PolicyInUse(name.clone(), user.clone()).into()
                    }
                    _ => Kind::Policy.missing(name),
                });
            }
        }
        for (user, policy) in &new.policies {
            if let Some(name) =
                policy.network_rules.iter().find(|name| !new.network_rules.contains_key(name))
            {
                return Err(match edit {
                    AccessPointEdit::NetworkRule(..) => {
                        AccessPointRefusal::RuleInUse(name.clone(), user.clone()).into()
                    }
                    _ => Kind::NetworkRule.missing(name),
                });
            }
        }
        // Without the revision, whose growth must not block a deletion.
        new.revision = None;
        if is_one_row && crate::record::to_bytes(&new).len() > Self::BYTES_MAX {
            let what = "bytes of access points, their policies and network rules in a cluster";
            return Err(Refusal::limit(what, Self::BYTES_MAX as u64));
        }
        Ok(new)
    }
}

fn set<N: Ord + Clone + Display, T>(
    kind: Kind,
    entries: &mut BTreeMap<N, T>,
    name: &N,
    value: Option<T>,
) -> Result<(), Refusal> {
    match value {
        Some(value) => drop(entries.insert(name.clone(), value)),
        None => drop(entries.remove(name).ok_or_else(|| kind.missing(name))?),
    }
    Ok(())
}

impl Kind {
    /// Returns the refusal for an object of this kind that does not exist.
    #[must_use]
    pub fn missing(self, name: impl Display) -> Refusal {
        AccessPointRefusal::Missing(self, name.to_string()).into()
    }
}
