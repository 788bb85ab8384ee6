//! Finds, from Vault's path rules alone, the requests on which products disagree.
//!
//! A returned path can have `+` for any name that no rule mentions.

use std::collections::BTreeSet;

use super::vault::HASHES;
use super::{Capability, VaultAcl, VaultRoute, deciding_rule};
use crate::mount::{MountEngine, MountPath};
use crate::record::vault_acl::{Rule, VERBS_WITH_HASH, first_wildcard, list_rules, outranks};

/// Most pairs of patterns that are combined to find folders.
const PAIRS_MAX: usize = 1 << 16;
/// Most folders that are evaluated.
const FOLDERS_MAX: usize = 1024;

/// The rules have too many patterns with `+` to be reviewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyWildcards;

impl VaultRoute {
    /// Returns the routes on which a rule allows some request.
    pub fn opened_by(
        mount: &MountPath,
        engine: MountEngine,
        pattern: &str,
        granted: &BTreeSet<Capability>,
    ) -> impl Iterator<Item = &'static Self> {
        Self::of(engine).iter().filter(move |route| {
            let named = |name| format!("{mount}/{}", route.path.replace("{}", name));
            granted.contains(&route.capability)
                && match (route.capability, engine) {
                    (Capability::List, _) => touches(pattern, named("").trim_end_matches('/')),
                    (_, MountEngine::Transit) => overlap(pattern, &named("+")),
                    _ => overlap(pattern, &named("*")),
                }
        })
    }
}

impl VaultAcl {
    /// Tells whether the rules can decide requests to their mount while it has this engine. Rules
    /// for KV version 1 outlast an upgrade only if they treat all of its paths alike.
    #[must_use]
    pub fn suits(&self, engine: MountEngine) -> bool {
        let depth = self.mount.as_str().split('/').count();
        let is_mount_wide = |rule: Rule<'_>| match rule.0.splitn(depth + 1, '/').nth(depth) {
            Some("*") => true,
            // The root folder's own rule must not be a restriction, which would be lost.
            None | Some("") => rule.0.ends_with('*') || lists(rule),
            Some(_) => false,
        };
        engine == self.engine
            || (self.engine, engine) == (MountEngine::Kv1, MountEngine::Kv)
                && self.rules.iter().all(is_mount_wide)
    }

    /// Returns the folders, with their final `/`, whose list is denied although the current Vault
    /// or OpenBao allows it.
    ///
    /// # Errors
    /// See [`TooManyWildcards`].
    pub fn disputed_lists(&self) -> Result<Vec<String>, TooManyWildcards> {
        self.folders_where(|without_slash, with_slash| {
            let all_deny = with_slash.1.is_empty() && outranks(with_slash.0, without_slash.0);
            lists(without_slash) != lists(with_slash) && !all_deny
        })
    }

    /// Returns, for each key and verb, a path with a hash algorithm that Vault allows, and that is
    /// denied here.
    #[must_use]
    pub fn withheld_hash_paths(&self) -> Vec<String> {
        let (names, update) = (self.key_names(), Capability::Update);
        let plain = names
            .iter()
            .flat_map(|name| VERBS_WITH_HASH.map(|verb| format!("{}/{verb}/{name}", self.mount)));
        let is_restricted = |path: &String| {
            deciding_rule(&self.rules, path).is_some_and(|(_, granted)| !granted.contains(&update))
        };
        let withheld = |plain: String| {
            let mut paths = HASHES.split(' ').map(|hash| format!("{plain}/{hash}"));
            paths.find(|path| self.grants_in_vault(update, path) && !self.grants(update, path))
        };
        plain.filter(is_restricted).filter_map(withheld).collect()
    }

    /// Returns one name for each set of transit keys that the rules can tell apart.
    #[must_use]
    pub fn key_names(&self) -> BTreeSet<String> {
        let position = self.mount.as_str().split('/').count() + 1;
        let name = |pattern: &String| match pattern.split('/').nth(position) {
            Some(segment) => segment.replace('*', "+"),
            None => "+".to_owned(),
        };
        let patterns = self.rules.keys().filter(|_| self.engine == MountEngine::Transit);
        patterns.map(name).filter(|name| !name.is_empty()).collect()
    }

    /// Selects folders by their most specific rules without and with the final `/`.
    fn folders_where(
        &self,
        is_selected: impl Fn(Rule<'_>, Rule<'_>) -> bool,
    ) -> Result<Vec<String>, TooManyWildcards> {
        if !self.rules.iter().any(lists) {
            return Ok(Vec::new());
        }
        let selected = self.edge_folders()?.into_iter().filter(|folder| {
            let [without_slash, with_slash] = list_rules(&self.rules, folder);
            without_slash.zip(with_slash).is_some_and(|(one, other)| is_selected(one, other))
        });
        Ok(selected.map(|folder| folder + "/").collect())
    }

    /// Returns the folders that some pattern matches only with or only without the final `/`. Where
    /// that pattern has a `+`, each other pattern's segment is tried in its place.
    fn edge_folders(&self) -> Result<BTreeSet<String>, TooManyWildcards> {
        let root = match self.engine {
            MountEngine::Transit => format!("{}/keys", self.mount),
            MountEngine::Kv => format!("{}/metadata", self.mount),
            MountEngine::Kv1 => self.mount.to_string(),
        };
        let is_listable = |folder: &String| {
            *folder == root
                || self.engine != MountEngine::Transit
                    && folder.starts_with(&format!("{root}/"))
                    && !folder.ends_with('/')
        };
        let patterns = || self.rules.keys().filter(|pattern| first_wildcard(pattern).is_some());
        let edges = patterns().flat_map(|pattern| {
            let with_slash = ["/*", "/+", "/"].iter().find_map(|end| pattern.strip_suffix(end));
            with_slash.into_iter().chain(Some(pattern.as_str()).filter(|all| !all.ends_with('*')))
        });
        let mut folders: BTreeSet<_> =
            edges.map(|edge| filled(edge, &root)).filter(is_listable).collect();
        let open: Vec<_> = folders.iter().filter(|folder| folder.contains('+')).cloned().collect();
        if open.len() * self.rules.len() > PAIRS_MAX {
            return Err(TooManyWildcards);
        }
        for folder in &open {
            folders.extend(patterns().map(|pattern| filled(folder, pattern)));
        }
        (folders.len() <= FOLDERS_MAX).then_some(folders).ok_or(TooManyWildcards)
    }
}

fn lists((_, granted): Rule<'_>) -> bool {
    granted.contains(&Capability::List)
}

/// Replaces each `+` segment of a folder with the pattern's segment at that position.
fn filled(folder: &str, pattern: &str) -> String {
    let mut others = pattern.split('/');
    let segments = folder.split('/').map(|own| match others.next() {
        Some(other) if own == "+" && !other.is_empty() => other.replace('*', "+"),
        _ => own.to_owned(),
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Tells whether a pattern matches a folder or a path in it.
#[must_use]
pub fn touches(pattern: &str, folder: &str) -> bool {
    overlap(pattern, folder) || overlap(pattern, &format!("{folder}/*"))
}

/// Tells whether some path matches both patterns.
#[must_use]
pub fn overlap(mut one: &str, mut other: &str) -> bool {
    fn split(pattern: &str) -> (&str, bool, Option<&str>) {
        match (pattern.split_once('/'), pattern.strip_suffix('*')) {
            (Some((segment, rest)), _) => (segment, false, Some(rest)),
            (None, start) => (start.unwrap_or(pattern), start.is_some(), None),
        }
    }
    loop {
        let ((a, a_is_open, a_rest), (b, b_is_open, b_rest)) = (split(one), split(other));
        let agree = a == b
            || a == "+"
            || b == "+"
            || a_is_open && b.starts_with(a)
            || b_is_open && a.starts_with(b);
        match (a_rest, b_rest) {
            (Some(a_rest), Some(b_rest)) if agree => (one, other) = (a_rest, b_rest),
            _ => return agree && (a_is_open || b_is_open || a_rest == b_rest),
        }
    }
}

#[cfg(test)]
mod tests;
