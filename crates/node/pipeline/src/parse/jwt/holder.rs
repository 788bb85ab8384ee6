//! The names under which the holder of a JWT can be offboarded.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use twinkeep_core::credential::{JwtIssuer, JwtIssuers, Offboarding, Rule};
use twinkeep_core::login::JwtHolder;
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_files::text::plain;

use super::aliases::{has_user_claim, required_user};
use super::{LABEL_BYTES_MAX, Signed, expand, name_part, subject_hash};

/// Returns the name under which an issuer's subject is offboarded. If `iss` identifies the
/// provider, the name is the same at all its issuers, and outlives each of them.
#[must_use]
pub fn subject_name(name: &IssuerName, issuer: &JwtIssuer, subject: &str) -> CallerName {
    let scope = if issuer.has_unique_iss() { issuer.issuer.clone() } else { name.to_string() };
    let digits = subject_hash(&format!("{scope} {subject}"));
    format!("{}{digits}", Offboarding::SUBJECT_PREFIX).parse().expect("it has 48 valid characters")
}

/// Returns the issuers of one's provider, including itself.
pub(super) fn twins<'a>(
    all: &'a JwtIssuers,
    one: &'a JwtIssuer,
) -> impl Iterator<Item = (&'a IssuerName, &'a JwtIssuer)> {
    let all = all.issuers.iter().map(|(name, (issuer, _))| (name, issuer));
    all.filter(|(_, other)| other.has_provider_of(one))
}

/// Returns [`JwtHolder::rules`] for a JWT of an issuer.
pub(crate) fn rules_hash(all: &JwtIssuers, issuer: &JwtIssuer) -> u64 {
    let rules = Vec::from_iter(twins(all, issuer).map(|(name, twin)| (name, &twin.rules)));
    let hash = digest(&SHA256, &minicbor::to_vec(rules).expect("writing to memory cannot fail"));
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 gives 32 bytes"))
}

impl Signed<'_> {
    /// Names the holder at every issuer of its provider: as its subject, as the caller of the first
    /// matching rule, and as that of each matching rule that is built from claims. A rule that
    /// identifies a user need not match, because a JWT for another audience or with other groups is
    /// still that person's.
    pub(crate) fn holder(&self, all: &JwtIssuers) -> JwtHolder {
        let (mut names, mut subject) = (BTreeSet::new(), self.subject());
        let is_personal = |rule: &&Rule| {
            has_user_claim(rule)
                || required_user(rule).is_some_and(|(claim, value)| self.claims[claim] == *value)
                || rule.caller.contains('{') && self.matches(rule)
        };
        for (name, issuer) in twins(all, self.issuer) {
            names.insert(subject_name(name, issuer, &subject));
            let first = issuer.rules.iter().find(|rule| self.matches(rule));
            for rule in issuer.rules.iter().filter(is_personal).chain(first) {
                names.extend(expand(&rule.caller, |claim| name_part(&self.claims, claim)));
            }
        }
        subject = plain(&subject);
        subject.truncate(subject.floor_char_boundary(LABEL_BYTES_MAX));
        JwtHolder {
            subject,
            display_name: self.labels().display_name,
            names: Vec::from_iter(names),
            rules: rules_hash(all, self.issuer),
        }
    }
}
