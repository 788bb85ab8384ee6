//! The path rules of Vault ACL policies, as the condition of a statement.
//!
//! The priorities follow Vault's documentation. Twinkeep extends a restriction to a
//! folder's list and to the paths with a hash algorithm (ADR 114).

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

    /// Tells whether the rules give a capability on a path. A list's path has no final `/`.
    #[must_use]
    pub fn grants(&self, capability: Capability, path: &str) -> bool {
        self.grants_in_vault(capability, path) && !self.withholds(capability, path)
    }

    /// As [`Self::grants`], but ignores the rules for other spellings of the path.
    pub(crate) fn grants_in_vault(&self, capability: Capability, path: &str) -> bool {
        grants(&self.rules, capability, path)
    }

    /// Tells whether a rule for another spelling of the path lacks the capability.
    fn withholds(&self, capability: Capability, path: &str) -> bool {
        let lacks = |(_, granted): &Rule<'_>| !granted.contains(&capability);
        match (capability, self.without_hash(path)) {
            (Capability::List, _) => list_rules(&self.rules, path).iter().flatten().any(lacks),
            (Capability::Update, Some(plain)) => {
                let restriction = deciding_rule(&self.rules, plain).filter(lacks);
                restriction.is_some_and(|(pattern, _)| {
                    deciding_rule(&self.rules, path).is_none_or(|(own, _)| outranks(pattern, own))
                })
            }
            _ => false,
        }
    }

    /// Returns `MOUNT/sign/KEY` for `MOUNT/sign/KEY/HASH`, and likewise for `verify` and `hmac`.
    fn without_hash<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (plain, _) = path.rsplit_once('/').filter(|_| self.engine == MountEngine::Transit)?;
        let (verb, key) = self.mount.strip_from(plain)?.split_once('/')?;
        (VERBS_WITH_HASH.contains(&verb) && !key.contains('/')).then_some(plain)
    }
}

/// The transit paths that can end in a hash algorithm.
pub(crate) const VERBS_WITH_HASH: [&str; 3] = ["sign", "verify", "hmac"];

type Rules = BTreeMap<String, BTreeSet<Capability>>;
/// A pattern and its capabilities.
pub(crate) type Rule<'a> = (&'a String, &'a BTreeSet<Capability>);

/// Tells whether rules give a capability on a path in Vault 2.0.1. A list's path has no final `/`.
#[must_use]
pub fn grants(rules: &Rules, capability: Capability, path: &str) -> bool {
    let rule = if capability == Capability::List {
        let [without_slash, with_slash] = list_rules(rules, path);
        without_slash.or(with_slash)
    } else {
        deciding_rule(rules, path)
    };
    rule.is_some_and(|(_, granted)| granted.contains(&capability))
}

/// Returns the most specific rule for a request other than a list.
#[must_use]
pub fn deciding_rule<'a>(rules: &'a Rules, path: &str) -> Option<Rule<'a>> {
    exact(rules, path).or_else(|| closest(rules, path))
}

/// Returns the most specific rules for a folder without and with its final `/`. A rule without
/// wildcards decides for both.
pub(crate) fn list_rules<'a>(rules: &'a Rules, path: &str) -> [Option<Rule<'a>>; 2] {
    let folder = format!("{path}/");
    match exact(rules, &folder).or_else(|| exact(rules, path)) {
        Some(rule) => [Some(rule); 2],
        None => [closest(rules, path), closest(rules, &folder)],
    }
}

fn exact<'a>(rules: &'a Rules, path: &str) -> Option<Rule<'a>> {
    rules.get_key_value(path).filter(|_| first_wildcard(path).is_none())
}

fn closest<'a>(rules: &'a Rules, path: &str) -> Option<Rule<'a>> {
    let matching = rules.iter().filter(|(pattern, _)| matches(pattern, path));
    matching.max_by_key(|(pattern, _)| priority(pattern))
}

/// Tells whether a pattern is more specific than another, which may match other paths.
pub(crate) fn outranks(one: &str, other: &str) -> bool {
    let fixed_start = |pattern: &str| first_wildcard(pattern).unwrap_or(pattern.len());
    (fixed_start(one), first_wildcard(one).is_none(), priority(one))
        > (fixed_start(other), first_wildcard(other).is_none(), priority(other))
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
pub(crate) fn first_wildcard(pattern: &str) -> Option<usize> {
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
