//! Which records a search returns.

use std::ops::Range;

use memchr::memmem;
use twinkeep_core::id::{InstanceId, KeyId, RequestId};
use twinkeep_core::secret::SecretName;

use crate::call::{Call, Resource};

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
            named.clone().any(|(kind, name)| kinds.contains(&kind) && name == wanted)
        };
        let is_caller = |wanted: &str| {
            wanted == caller || operation == "Login" && names(&["source-caller"], wanted)
        };
        self.caller.as_deref().is_none_or(is_caller)
            && self
                .secret
                .as_ref()
                .is_none_or(|one| names(&["secret", "admin-secret"], one.as_str()))
            && same(&self.operation, operation)
            && same(&self.outcome, outcome)
    }

    /// Returns bytes that every matching record contains, so that most others need not be decoded.
    pub(crate) fn needle(&self) -> memmem::Finder<'_> {
        let request = self.request.as_ref().map(|id| id.as_bytes().as_slice());
        if let Some(rare) = request.or(self.secret.as_ref().map(|name| name.as_str().as_bytes())) {
            return memmem::Finder::new(rare);
        }
        memmem::Finder::new(match (&self.key, &self.caller, self.instances.as_deref()) {
            (Some(key), ..) => key.as_bytes().as_slice(),
            (_, Some(caller), _) => caller.as_bytes(),
            (.., Some([only])) => only.as_bytes(),
            _ => &[],
        })
    }
}
