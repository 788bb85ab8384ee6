//! Evaluates the conditions of a statement.

use super::{Condition, Effect, Policy, Request, Test, Values};

/// How a policy finds a tag or a pair of the encryption context by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Names {
    Exact,
    /// Names that differ only in ASCII case are tested too. A Deny applies if any of the tests
    /// holds, and an Allow only if all do, so another spelling never adds access (ADR 100).
    AnyCase,
}

impl Names {
    /// AWS ignores the case of condition keys.
    pub(super) fn of(policy: &Policy) -> Self {
        if policy.source().is_some() { Self::AnyCase } else { Self::Exact }
    }
}

impl Values {
    fn include(&self, text: &[u8]) -> bool {
        std::str::from_utf8(text).is_ok_and(|text| match self {
            Self::Equals(texts) => texts.iter().any(|value| value == text),
            Self::Like(globs) => globs.iter().any(|glob| glob.matches(text)),
            Self::OtherThan(texts) => texts.iter().all(|value| value != text),
            Self::Unlike(globs) => globs.iter().all(|glob| !glob.matches(text)),
            Self::Any => true,
        })
    }
}

impl Request<'_> {
    /// Tells whether a condition holds in a statement with this effect.
    pub(super) fn meets(&self, condition: &Condition, effect: Effect, names: Names) -> bool {
        let holds = |value: Option<&[u8]>, values: &Values| {
            condition.negated != value.is_some_and(|text| values.include(text))
        };
        let matches = match &condition.test {
            Test::Tag(name, values) => {
                let tags = self.subject.tags().into_iter().flatten();
                let pairs =
                    tags.map(|(key, value)| (key.as_str().as_bytes(), value.as_str().as_bytes()));
                return test_pair(pairs, name, effect, names, |value| holds(value, values));
            }
            Test::Context(name, values) => {
                let pairs = self.context.iter().copied();
                return test_pair(pairs, name, effect, names, |value| holds(value, values));
            }
            Test::ContextKeys(values) => self.context.iter().any(|(key, _)| values.include(key)),
            Test::Destination(ids) => self.destination.is_some_and(|id| ids.contains(&id)),
            Test::Vault(acl) => acl.allows(self),
            Test::Source(ranges) => self
                .source
                .is_some_and(|address| ranges.iter().any(|range| range.contains(address))),
            // `Sender::is_named` tests these together with the principals.
            Test::Caller(_) | Test::Principal(_) | Test::PrincipalArn(_) | Test::Account(_) => {
                return true;
            }
        };
        condition.negated != matches
    }
}

/// Tests the value of the pair with a name, or `None` if there is no such pair.
fn test_pair<'a>(
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
    name: &str,
    effect: Effect,
    names: Names,
    holds: impl Fn(Option<&[u8]>) -> bool,
) -> bool {
    let name = name.as_bytes();
    let exact = holds(pairs.clone().find(|(key, _)| *key == name).map(|(_, value)| value));
    let mut others = pairs.filter(|(key, _)| *key != name && key.eq_ignore_ascii_case(name));
    match (names, effect) {
        (Names::Exact, _) => exact,
        (Names::AnyCase, Effect::Allow) => exact && others.all(|(_, value)| holds(Some(value))),
        (Names::AnyCase, Effect::Deny) => exact || others.any(|(_, value)| holds(Some(value))),
    }
}
