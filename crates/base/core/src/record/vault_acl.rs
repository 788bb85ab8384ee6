//! The path rules of Vault ACL policies, as the condition of a statement. Needs cluster version 24.
//!
//! The priorities follow Vault's documentation. The treatment of lists was observed in Vault 2.0.1.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::mount::{MountEngine, MountPath};
use crate::closed_set::closed_set;

closed_set! {
    /// What a Vault policy allows on a path.
    Capability, "capability", {
        /// A write to a secret that does not exist, or `encrypt` with such a key.
        Create = 1, "create";
        /// GET.
        Read = 2, "read";
        /// Any other POST or PUT.
        Update = 3, "update";
        /// PATCH.
        Patch = 4, "patch";
        /// DELETE.
        Delete = 5, "delete";
        /// LIST.
        List = 6, "list";
    }
}

/// The rules that concern one mount. Only the most specific rule that matches a path applies.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct VaultAcl {
    /// The mount.
    #[n(0)]
    pub mount: MountPath,
    /// Its engine.
    #[n(1)]
    pub engine: MountEngine,
    /// Capabilities by pattern; none for `deny`. A pattern includes the mount's path. `+` matches
    /// one segment, and a final `*` any text.
    #[n(2)]
    pub rules: BTreeMap<String, BTreeSet<Capability>>,
}

impl VaultAcl {
    /// Returns the rules as a policy document has them.
    pub fn written_rules(&self) -> impl Iterator<Item = (&str, Vec<&'static str>)> {
        self.rules.iter().map(|(pattern, granted)| {
            let names = granted.iter().map(|capability| capability.as_str());
            (pattern.as_str(), names.chain(granted.is_empty().then_some("deny")).collect())
        })
    }

    pub(crate) fn grants(&self, capability: Capability, path: &str) -> bool {
        grants(&self.rules, capability, path)
    }
}

/// Tells whether rules give a capability on a path. A list's path has no final `/`.
#[must_use]
pub fn grants(
    rules: &BTreeMap<String, BTreeSet<Capability>>,
    capability: Capability,
    path: &str,
) -> bool {
    let exact = |path: &str| rules.get(path).filter(|_| first_wildcard(path).is_none());
    let closest = |path: &str| {
        let matching = rules.iter().filter(|(pattern, _)| matches(pattern, path));
        matching.max_by_key(|(pattern, _)| priority(pattern)).map(|(_, granted)| granted)
    };
    let granted = if capability == Capability::List {
        let folder = format!("{path}/");
        exact(&folder).or(exact(path)).or_else(|| closest(path)).or_else(|| closest(&folder))
    } else {
        exact(path).or_else(|| closest(path))
    };
    granted.is_some_and(|granted| granted.contains(&capability))
}

fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let (whole, last) = pattern.rsplit_once('/').map_or((None, pattern), |(a, b)| (Some(a), b));
    let mut accepts = |wanted: &str| segments.next().is_some_and(|s| wanted == "+" || wanted == s);
    whole.is_none_or(|whole| whole.split('/').all(&mut accepts))
        && match last.strip_suffix('*') {
            Some(start) => segments.next().is_some_and(|segment| segment.starts_with(start)),
            None => accepts(last) && segments.next().is_none(),
        }
}

/// Once a segment starts with `+`, Vault ranks a pattern by its first `+`, even a literal one.
fn first_wildcard(pattern: &str) -> Option<usize> {
    if pattern == "+" || pattern.starts_with("+/") || pattern.contains("/+") {
        pattern.find('+')
    } else {
        pattern.strip_suffix('*').map(str::len)
    }
}

fn priority(pattern: &str) -> impl Ord {
    let fixed = pattern.strip_suffix('*').unwrap_or(pattern);
    let pluses = fixed.split('/').filter(|segment| *segment == "+").count();
    (first_wildcard(pattern), !pattern.ends_with('*'), Reverse(pluses), fixed.len(), fixed)
}
