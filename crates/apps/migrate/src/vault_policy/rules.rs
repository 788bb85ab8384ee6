//! Reads the path rules of Vault policies, and merges them as Vault does for a token.

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::policy::Capability;

use super::syntax::{self, Member, Value};
use super::translate::compete;

const PATHS_MAX: usize = 4096;
/// Settings that restrict a rule, and that Twinkeep does not enforce.
const CONSTRAINTS: [&str; 10] = [
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "control_group",
    "mfa_methods",
    "expiration",
    "pagination_limit",
    "list_scan_response_keys_filter_path",
];

/// The rules of one or more policies, by path.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rules(pub(super) BTreeMap<String, Rule>);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rule {
    capabilities: BTreeSet<Capability>,
    pub(super) denies: bool,
    /// Whether it has OpenBao's capability for recursive lists.
    pub(super) scans: bool,
    pub(super) constraint: Option<&'static str>,
}

/// Tells a Vault policy from a native or an AWS policy, which are JSON without `path`.
pub fn is_vault_policy(text: &str) -> bool {
    match syntax::parse(text) {
        Ok(members) => members.iter().any(|member| member.name == "path"),
        Err(_) => text.lines().any(|line| line.trim_start_matches([' ', '\t']).starts_with("path")),
    }
}

impl Rules {
    /// Adds a policy. An unknown setting is an error, because ignoring it could widen access.
    pub fn add(&mut self, policy: &str) -> Result<(), String> {
        for top in syntax::parse(policy)? {
            match top.name.as_str() {
                "name" => {}
                "path" => members(top)?.into_iter().try_for_each(|path| self.add_path(path))?,
                _ => return Err(format!("line {}: expected `path \"PATH\" {{`", top.line)),
            }
        }
        Ok(())
    }

    /// Adds only the restrictions of a policy that will expire, so that the result allows no more
    /// than with or without that policy. Returns the paths that are denied for this reason.
    pub(crate) fn add_restrictions(&mut self, temporary: &str) -> Result<Vec<String>, String> {
        let (mut rules, mut denied) = (Self::default(), Vec::new());
        rules.add(temporary)?;
        for (path, rule) in rules.0 {
            let overrides = |(other, lasting): (&String, &Rule)| {
                compete(&path, other) && !lasting.in_vault().is_subset(&rule.unconditional())
            };
            // Rules with the same path add up.
            let only_adds = self.has(&path) && !rule.denies && rule.constraint.is_none();
            if !only_adds && self.0.iter().any(overrides) {
                denied.push(path);
            }
        }
        for path in &denied {
            self.0.insert(path.clone(), Rule { denies: true, ..Rule::default() });
        }
        Ok(denied)
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    fn add_path(&mut self, path: Member) -> Result<(), String> {
        if path.name.contains("+*") {
            return Err(format!("line {}: replace `+*` with `*` or `+/*`", path.line));
        }
        let pattern = path.name.strip_prefix('/').unwrap_or(&path.name).to_owned();
        let rule = self.0.entry(pattern).or_default();
        let mut seen = BTreeSet::new();
        for Member { line, name, value } in members(path)? {
            rule.set(&name, &value).map_err(|problem| format!("line {line}: {problem}"))?;
            if !seen.insert(name) && rule.constraint.is_none() {
                return Err(format!(
                    "line {line}: the path already has this setting; combine the two"
                ));
            }
        }
        if self.0.len() > PATHS_MAX {
            return Err(format!("the policies have more than {PATHS_MAX} paths; use wildcards"));
        }
        Ok(())
    }
}

/// Returns the members of a block. In JSON, that may be a list of objects.
fn members(block: Member) -> Result<Vec<Member>, String> {
    let objects = match block.value {
        Value::List(items) => items,
        single => vec![single],
    };
    let mut all = Vec::new();
    for object in objects {
        let Value::Object(members) = object else {
            return Err(format!("line {}: expected a block in braces", block.line));
        };
        all.extend(members);
    }
    Ok(all)
}

impl Rule {
    /// Returns what the rule can allow in Vault.
    pub(super) fn in_vault(&self) -> BTreeSet<Capability> {
        if self.denies { BTreeSet::new() } else { self.capabilities.clone() }
    }

    /// Returns what the rule allows whatever a request's parameters are.
    pub(super) fn unconditional(&self) -> BTreeSet<Capability> {
        if self.constraint.is_some() { BTreeSet::new() } else { self.in_vault() }
    }

    fn set(&mut self, name: &str, value: &Value) -> Result<(), String> {
        const LIST: &str = "capabilities: give a list such as [\"read\"]";
        match (name, value) {
            ("capabilities", Value::List(items)) => items.iter().try_for_each(|item| match item {
                Value::Text(name) => self.grant(name),
                _ => Err(LIST.to_owned()),
            }),
            ("capabilities", _) => Err(LIST.to_owned()),
            ("policy", Value::Text(level)) => {
                let names = match level.as_str() {
                    "deny" => "deny",
                    "read" => "read list",
                    "write" | "sudo" => "create read update delete list",
                    _ => return Err("policy: write deny, read, write or sudo".to_owned()),
                };
                names.split(' ').try_for_each(|name| self.grant(name))
            }
            ("comment" | "subscribe_event_types", _) => Ok(()),
            _ => {
                let known = CONSTRAINTS.into_iter().find(|known| *known == name);
                let unknown =
                    || format!("`{name:.64}` is not a setting of a path; expected `capabilities`");
                self.constraint = Some(known.ok_or_else(unknown)?);
                Ok(())
            }
        }
    }

    fn grant(&mut self, name: &str) -> Result<(), String> {
        match name {
            "deny" => self.denies = true,
            "scan" => self.scans = true,
            // No path that Twinkeep serves needs these.
            "sudo" | "subscribe" | "recover" => {}
            _ => {
                let capability = name.parse::<Capability>();
                self.capabilities.insert(capability.map_err(|error| format!("{error}, deny"))?);
            }
        }
        Ok(())
    }
}
