//! The names that the issuers' rules give to one person, found without a JWT.

use std::collections::BTreeSet;

use twinkeep_core::credential::{JwtIssuer, JwtIssuers, Rule};
use twinkeep_core::name::CallerName;

use super::holder::{subject_name, twins};
use super::{HASHED_SUBJECT, expand, hashes_subject, subject_hash};

/// The claims whose value belongs to one user of a provider. A caller that is built from other
/// claims may be a team's, and must outlive its members.
const USER_CLAIMS: [&str; 4] = ["sub", HASHED_SUBJECT, "oid", "email"];
/// A caller with this part is one person's. The same value in another rule may be a namesake's,
/// such as a user of another directory behind the same provider.
const USERNAME: &str = "{preferred_username}";

/// One of [`USER_CLAIMS`], and its value.
type User<'a> = (&'a str, &'a str);

/// The names of one person.
#[derive(Debug, Default)]
pub struct Aliases {
    /// The callers that are this person's alone.
    pub callers: BTreeSet<CallerName>,
    /// The names of their subjects.
    pub subjects: BTreeSet<CallerName>,
}

impl Aliases {
    /// Adds a subject, and its callers at every issuer of its provider.
    pub fn add_subject(&mut self, all: &JwtIssuers, issuer: &JwtIssuer, subject: &str) {
        self.add(all, issuer, ("sub", subject));
    }

    /// Adds a caller, and the names that follow from its own.
    pub fn add_caller(&mut self, all: &JwtIssuers, caller: &CallerName) {
        self.callers.insert(caller.clone());
        if !Self::is_personal(all, caller) {
            return;
        }
        for (issuer, _) in all.issuers.values() {
            for user in issuer.rules.iter().filter_map(|rule| user_of(rule, caller)) {
                self.add(all, issuer, user);
            }
        }
    }

    fn add(&mut self, all: &JwtIssuers, issuer: &JwtIssuer, user: User<'_>) {
        for (name, twin) in twins(all, issuer) {
            if user.0 == "sub" {
                self.subjects.insert(subject_name(name, twin, user.1));
            }
            let callers = twin.rules.iter().filter_map(|rule| caller_of(rule, user));
            self.callers.extend(callers.filter(|caller| Self::is_personal(all, caller)));
        }
    }

    /// Tells whether the provider of an issuer names people by a claim other than `sub`, and if so,
    /// whether such a caller is among these names.
    #[must_use]
    pub fn has_caller_without_sub(&self, all: &JwtIssuers, issuer: &JwtIssuer) -> Option<bool> {
        let rules = twins(all, issuer).flat_map(|(_, twin)| &twin.rules);
        let without_sub = rules.filter(|rule| {
            names_people(rule) && !rule.caller.contains("{sub}") && !hashes_subject(&rule.caller)
        });
        without_sub.map(|rule| self.callers.iter().any(|caller| rule.can_name(caller))).max()
    }

    /// Tells whether the rules give a caller to one user, and to nobody else.
    #[must_use]
    pub fn is_personal(all: &JwtIssuers, caller: &CallerName) -> bool {
        let fixed = rules(all).filter(|rule| rule.caller == caller.as_str());
        let users = BTreeSet::from_iter(fixed.map(required_user));
        match users.first() {
            Some(first) => first.is_some() && users.len() == 1,
            None => rules(all).any(|rule| names_people(rule) && rule.can_name(caller)),
        }
    }

    /// Tells whether a caller's holder can get a JWT that lacks the claims of the caller's name.
    /// Only the subject blocks that JWT. Kubernetes puts its claims into every token.
    #[must_use]
    pub fn needs_subject(all: &JwtIssuers, caller: &CallerName) -> bool {
        rules(all).any(|rule| {
            rule.can_name(caller)
                && !rule.caller.contains("{/kubernetes.io/")
                && !matches!(user_of(rule, caller), Some(("sub" | HASHED_SUBJECT, _)))
        })
    }
}

fn rules(all: &JwtIssuers) -> impl Iterator<Item = &Rule> {
    all.issuers.values().flat_map(|(issuer, _)| &issuer.rules)
}

fn names_people(rule: &Rule) -> bool {
    has_user_claim(rule) || rule.caller.contains(USERNAME)
}

/// Tells whether a rule builds its caller's name from a claim that identifies a user.
pub(super) fn has_user_claim(rule: &Rule) -> bool {
    let mut claims = rule.caller.split('{').filter_map(|part| part.split_once('}'));
    claims.any(|(claim, _)| USER_CLAIMS.contains(&claim))
}

/// Returns the only user whom a rule with a fixed caller accepts.
pub(super) fn required_user(rule: &Rule) -> Option<User<'_>> {
    let mut claims = rule.claims.iter().map(|(claim, pattern)| (claim.as_str(), pattern.as_str()));
    let user = claims.find(|(claim, value)| USER_CLAIMS.contains(claim) && !value.contains('*'));
    user.filter(|_| !rule.caller.contains('{'))
}

/// Returns the user whom a rule gives this caller, if the name tells.
fn user_of<'a>(rule: &'a Rule, caller: &'a CallerName) -> Option<User<'a>> {
    let Some((prefix, rest)) = rule.caller.split_once('{') else {
        return required_user(rule).filter(|_| rule.caller == caller.as_str());
    };
    let (claim, suffix) = rest.split_once('}')?;
    let value = caller.as_str().strip_prefix(prefix)?.strip_suffix(suffix)?;
    (USER_CLAIMS.contains(&claim) && !value.is_empty()).then_some((claim, value))
}

/// Returns the caller that a rule gives to a user, if that needs no other claim.
fn caller_of(rule: &Rule, (claim, value): User<'_>) -> Option<CallerName> {
    if !rule.caller.contains('{') && required_user(rule) != Some((claim, value)) {
        return None;
    }
    expand(&rule.caller, |name| match (name, claim) {
        (HASHED_SUBJECT, "sub") => Some(subject_hash(value)),
        _ => (name == claim).then(|| value.to_owned()),
    })
}
