//! Turns merged rules into one statement for each mount, and finds the access that is lost.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use twinkeep_core::access::Permission;
use twinkeep_core::mount::{MountEngine, MountPath};
use twinkeep_core::policy::Capability::{self, Read, Update};
use twinkeep_core::policy::{VaultAcl, VaultRoute};

use super::rules::Rules;

/// The mounts that a translation covers.
pub(crate) type Mounts = BTreeMap<MountPath, MountEngine>;

const TEMPLATE: &str = "{{";

/// Paths that need no rule in Twinkeep, or that a login role governs.
const OPEN: [&str; 6] = [
    "auth/token/lookup-self",
    "auth/token/renew-self",
    "auth/token/revoke-self",
    "auth/token/create",
    "sys/health",
    "sys/seal-status",
];
/// Every caller can read the paths that start like this.
const READABLE: [&str; 2] = ["sys/mounts", "sys/internal/ui/mounts"];

/// Paths of the engines that no policy opens.
const fn closed(engine: MountEngine) -> &'static [(Capability, &'static str)] {
    match engine {
        MountEngine::Kv => &[(Read, "config"), (Update, "config")],
        MountEngine::Transit => &[
            (Read, "export/*"),
            (Read, "byok-export/*"),
            (Read, "backup/+"),
            (Read, "wrapping_key"),
            (Update, "restore*"),
            (Update, "hash*"),
            (Update, "config/keys"),
            (Update, "keys/+/import*"),
            (Update, "keys/+/trim"),
        ],
        MountEngine::Kv1 => &[],
    }
}

#[derive(Debug, Default)]
pub(crate) struct Translation {
    /// A native policy; `None` if the rules allow nothing in these mounts.
    pub(crate) document: Option<Value>,
    /// Why a rule does not allow what it was written for, by its path.
    pub(crate) losses: BTreeMap<String, String>,
    /// What a wildcard that was translated also covers in Vault, by its path.
    pub(crate) notes: BTreeMap<String, String>,
}

impl Rules {
    pub(crate) fn translate(&self, mounts: &Mounts) -> Translation {
        let mut result = Translation::default();
        let acls =
            mounts.iter().map(|(mount, engine)| self.acl(mount, *engine, &mut result.losses));
        let statements: Vec<_> = acls.filter_map(|acl| statement(&acl)).collect();
        if !statements.is_empty() {
            result.document = Some(json!({ "Version": "1", "Statement": statements }));
        }
        for (path, rule) in &self.0 {
            let granted = rule.in_vault();
            let is_open = OPEN.contains(&path.as_str())
                || READABLE.iter().any(|start| path.starts_with(start))
                    && granted.iter().all(|one| matches!(one, Read | Capability::List));
            if granted.is_empty() {
                continue;
            }
            if let Some(constraint) = rule.constraint {
                result.losses.insert(
                    path.clone(),
                    format!("denied, because Twinkeep cannot enforce {constraint}"),
                );
            } else if path.contains(TEMPLATE) {
                result.losses.insert(
                    path.clone(),
                    "left out, because Twinkeep has no identity templates; write the path out"
                        .to_owned(),
                );
            } else if !is_open {
                result.check_reach(path, &granted, mounts);
            }
        }
        result
    }

    /// Tells whether the rules allow a write to a path outside the mounts, such as
    /// `auth/token/create`.
    pub(crate) fn allows_update(&self, path: &str) -> bool {
        let rules = self.concerning(path, &mut BTreeMap::new());
        twinkeep_core::policy::grants(&rules, Update, path)
    }

    fn acl(
        &self,
        mount: &MountPath,
        engine: MountEngine,
        losses: &mut BTreeMap<String, String>,
    ) -> VaultAcl {
        VaultAcl { mount: mount.clone(), engine, rules: self.concerning(mount.as_str(), losses) }
    }

    /// Returns the rules that can match a folder or a path in it.
    ///
    /// A rule with a template may take precedence over another, so the other keeps only the
    /// capabilities that both have.
    fn concerning(
        &self,
        folder: &str,
        losses: &mut BTreeMap<String, String>,
    ) -> BTreeMap<String, BTreeSet<Capability>> {
        let relevant = self.0.iter().filter(|(path, _)| touches(&widened(path), folder));
        let (templates, plain): (Vec<_>, Vec<_>) =
            relevant.partition(|(path, _)| path.contains(TEMPLATE));
        let mut rules: BTreeMap<_, _> =
            plain.into_iter().map(|(path, rule)| (path.clone(), rule.unconditional())).collect();
        for (template, rule) in templates {
            let (widest, kept) = (widened(template), rule.unconditional());
            for (path, granted) in &mut rules {
                let always_wins = template.ends_with('*') && !path.contains(['*', '+']);
                // A list is matched with and without its final `/`.
                let competes = overlap(&widest, path) || overlap(&widest, &format!("{path}/"));
                if competes && !always_wins && !granted.is_subset(&kept) {
                    let lost: Vec<_> = granted.difference(&kept).map(|one| one.as_str()).collect();
                    let why = format!(
                        "loses {}, because the template {template} may take precedence",
                        lost.join(", ")
                    );
                    losses
                        .entry(path.clone())
                        .and_modify(|all| *all += &format!("; {why}"))
                        .or_insert(why);
                    granted.retain(|one| kept.contains(one));
                }
            }
        }
        rules
    }
}

impl Translation {
    /// Reports what a rule covers besides the routes that a policy can open.
    fn check_reach(&mut self, path: &str, granted: &BTreeSet<Capability>, mounts: &Mounts) {
        let (mut is_used, mut missing) = (false, Vec::new());
        for (mount, engine) in mounts {
            is_used |= routes(mount, *engine, path, granted).next().is_some();
            let closed = closed(*engine).iter().filter(|(needed, _)| granted.contains(needed));
            let closed = closed.map(|(_, rest)| format!("{mount}/{rest}"));
            missing.extend(closed.filter(|closed| overlap(closed, path)));
        }
        missing.dedup();
        if !mounts.keys().any(|mount| mount.strip_from(path).is_some()) {
            missing.push("paths outside the instance's transit and KV mounts".to_owned());
        }
        let (findings, finding) = match (is_used, missing.is_empty()) {
            (true, true) => return,
            (true, false) => {
                (&mut self.notes, format!("does not grant access to {}", missing.join(", ")))
            }
            (false, false) => {
                (&mut self.losses, format!("no policy can grant access to {}", missing.join(", ")))
            }
            (false, true) => {
                (&mut self.notes, "matches no request that Twinkeep serves".to_owned())
            }
        };
        findings.insert(path.to_owned(), finding);
    }
}

fn statement(acl: &VaultAcl) -> Option<Value> {
    let VaultAcl { mount, engine, rules } = acl;
    let opened = rules.iter().flat_map(|(path, granted)| routes(mount, *engine, path, granted));
    let mut actions: BTreeSet<_> = opened.flat_map(VaultRoute::actions).collect();
    if actions.is_empty() {
        return None;
    }
    let resources = if *engine == MountEngine::Transit {
        // The gateway needs it to tell a missing key from a forbidden one.
        actions.insert(Permission::DescribeKey);
        let aliases = mount.alias_prefix() + "*";
        vec![aliases.replacen("alias/", "transit/", 1), aliases]
    } else {
        vec![format!("secret/{}*", mount.secret_prefix())]
    };
    let actions: Vec<_> = actions.iter().map(|one| format!("kms:{}", one.action())).collect();
    let (operator, rules) =
        (format!("Vault:{engine}:{mount}"), Value::from_iter(acl.written_rules()));
    Some(json!({
        "Effect": "Allow", "Action": actions, "Resource": resources,
        "Condition": { operator: rules },
    }))
}

/// Returns the routes on which a rule allows some request.
fn routes(
    mount: &MountPath,
    engine: MountEngine,
    path: &str,
    granted: &BTreeSet<Capability>,
) -> impl Iterator<Item = &'static VaultRoute> {
    VaultRoute::of(engine).iter().filter(move |route| {
        let named = |name| format!("{mount}/{}", route.path.replace("{}", name));
        granted.contains(&route.capability)
            && match (route.capability, engine) {
                (Capability::List, _) => touches(path, named("").trim_end_matches('/')),
                (_, MountEngine::Transit) => overlap(path, &named("+")),
                _ => overlap(path, &named("*")),
            }
    })
}

/// Returns a pattern that covers every value of a template.
fn widened(path: &str) -> String {
    path.split_once(TEMPLATE)
        .map_or_else(|| path.to_owned(), |(start, _)| format!("{}*", start.trim_end_matches('+')))
}

fn touches(pattern: &str, folder: &str) -> bool {
    overlap(pattern, folder) || overlap(pattern, &format!("{folder}/*"))
}

/// Tells whether some path matches both patterns.
fn overlap(mut one: &str, mut other: &str) -> bool {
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
