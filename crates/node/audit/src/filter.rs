//! Which records a search returns.

use std::ops::Range;

use memchr::memmem;
use twinkeep_core::id::{InstanceId, KeyId, RequestId, TokenId};
use twinkeep_core::name::CallerName;
use twinkeep_core::secret::SecretName;

use crate::call::{Call, Resource};

/// The longest needle. A longer value may be split between resources.
const NEEDLE_BYTES_MAX: usize = 64;

/// Conditions that a call must all meet. `None` matches everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The call's instance is one of these.
    pub instances: Option<Vec<InstanceId>>,
    /// It names this key.
    pub key: Option<KeyId>,
    /// It names this secret, also as the administrator secret of a database connection.
    pub secret: Option<SecretName>,
    /// Its request id.
    pub request: Option<RequestId>,
    /// Its caller's name, or that of the caller who assumed a role with it.
    pub caller: Option<String>,
    /// As `caller`, or the subject or display name of its JWT or login.
    pub person: Option<String>,
    /// This group gave it access or denied it.
    pub group: Option<CallerName>,
    /// It was made with this token, or is the login that issued it.
    pub token: Option<TokenId>,
    /// Its operation, in any case.
    pub operation: Option<String>,
    /// Its outcome, in any case.
    pub outcome: Option<String>,
    /// Its time, in nanoseconds since the Unix epoch.
    pub time: Range<u64>,
}

impl Default for Filter {
    fn default() -> Self {
        Self {
            instances: None,
            key: None,
            secret: None,
            request: None,
            caller: None,
            person: None,
            group: None,
            token: None,
            operation: None,
            outcome: None,
            time: 0..u64::MAX,
        }
    }
}

impl Filter {
    /// Returns [`Self::time`] for bounds in milliseconds. An `until_ms` of zero is no bound.
    #[must_use]
    pub const fn between(since_ms: u64, until_ms: u64) -> Range<u64> {
        let until_ms = if until_ms == 0 { u64::MAX } else { until_ms };
        since_ms.saturating_mul(1_000_000)..until_ms.saturating_mul(1_000_000)
    }

    /// Tells whether a call matches.
    #[must_use]
    pub fn matches(&self, call: &Call) -> bool {
        let names = |key| {
            let mut listed = call.resources.listed().iter();
            listed.any(|resource| matches!(resource, Resource::Key { id, .. } if *id == key))
        };
        let named = call.resources.listed().iter().filter_map(|resource| match resource {
            Resource::Named { kind, name } => Some((kind.as_str(), name.as_str())),
            _ => None,
        });
        self.time.contains(&call.time_unix_ns)
            && self.instances.as_ref().is_none_or(|all| all.contains(&call.instance))
            && self.key.is_none_or(names)
            && self.request.is_none_or(|id| id == call.request)
            && self.matches_text(
                call.principal.name.as_str(),
                call.operation.as_str(),
                call.outcome.as_str(),
                &named,
            )
    }

    /// Tells whether the fields that are text match. `named` has the kinds and names of the call's
    /// resources.
    #[must_use]
    pub fn matches_text<'a>(
        &self,
        caller: &str,
        operation: &str,
        outcome: &str,
        named: &(impl Iterator<Item = (&'a str, &'a str)> + Clone),
    ) -> bool {
        let same = |wanted: &Option<String>, found: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(found))
        };
        let names = |kinds: &[&str], wanted: &str| {
            let mut rest = named.clone();
            while let Some((kind, name)) = rest.next() {
                if kinds.contains(&kind) && is_value(wanted, name, rest.clone()) {
                    return true;
                }
            }
            false
        };
        let is_caller = |wanted: &str| {
            wanted == caller || operation == "Login" && names(&["source-caller"], wanted)
        };
        let is_person =
            |wanted| is_caller(wanted) || names(&["jwt-subject", "display-name"], wanted);
        let is_token =
            |id| named.clone().any(|(kind, name)| kind == "token" && name.parse() == Ok(id));
        self.caller.as_deref().is_none_or(is_caller)
            && self.person.as_deref().is_none_or(is_person)
            && self.group.as_ref().is_none_or(|one| names(&["group", "denied-group"], one.as_str()))
            && self.token.is_none_or(is_token)
            && self
                .secret
                .as_ref()
                .is_none_or(|one| names(&["secret", "admin-secret"], one.as_str()))
            && same(&self.operation, operation)
            && same(&self.outcome, outcome)
    }

    /// Returns text that every matching record contains, both as it is stored and as JSON.
    #[must_use]
    pub fn text_needle(&self) -> Option<String> {
        let rarest_first = [
            self.token.map(|id| id.to_string()),
            self.secret.as_ref().map(ToString::to_string),
            self.person.clone(),
            self.group.as_ref().map(ToString::to_string),
            self.caller.clone(),
        ];
        let is_unescaped = |c: &char| matches!(c, ' '..='~') && !matches!(c, '"' | '\\');
        let text = rarest_first.into_iter().flatten().next()?;
        Some(text.chars().take_while(is_unescaped).take(NEEDLE_BYTES_MAX).collect())
    }

    /// Returns bytes that every matching record contains, so that most others need not be decoded.
    pub(crate) fn needle(&self) -> memmem::Finder<'static> {
        let text = self.text_needle();
        let bytes = match (&self.request, &self.key, &text, self.instances.as_deref()) {
            (Some(request), ..) => request.as_bytes().as_slice(),
            (_, Some(key), ..) => key.as_bytes(),
            (_, _, Some(text), _) => text.as_bytes(),
            (.., Some([only])) => only.as_bytes(),
            _ => &[],
        };
        memmem::Finder::new(bytes).into_owned()
    }
}

/// Tells whether a resource's name, with the `continued` resources that follow it, is `wanted`.
fn is_value<'a>(
    mut wanted: &str,
    mut name: &'a str,
    following: impl Iterator<Item = (&'a str, &'a str)>,
) -> bool {
    for (_, next) in following.take_while(|(kind, _)| *kind == "continued") {
        let Some(rest) = name.strip_suffix('…').and_then(|start| wanted.strip_prefix(start))
        else {
            return false;
        };
        (wanted, name) = (rest, next);
    }
    wanted == name
}
