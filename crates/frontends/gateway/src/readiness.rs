//! The response to `/readyz`, which the HTTPS listener and the metrics endpoint share.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use http::{StatusCode, Uri};

/// Whether the node serves keys, and whether its state is current. Clones share the values.
#[derive(Clone, Default)]
pub struct Readiness(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_ready: AtomicBool,
    is_fresh: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl Readiness {
    /// Returns whether the node serves keys.
    #[must_use]
    pub fn get(&self) -> bool {
        self.0.is_ready.load(Ordering::Relaxed)
    }

    /// Sets whether the node serves keys.
    pub fn set(&self, is_ready: bool) {
        self.0.is_ready.store(is_ready, Ordering::Relaxed);
    }

    /// Makes `/readyz?fresh` also require `is_fresh`, which must not block. Only the first call has
    /// an effect. A witness has no lease and does not call this.
    pub fn require_lease(&self, is_fresh: impl Fn() -> bool + Send + Sync + 'static) {
        self.0.is_fresh.get_or_init(|| Box::new(is_fresh));
    }

    /// Returns the status and body for a request to `/readyz`.
    #[must_use]
    pub fn response(&self, uri: &Uri) -> (StatusCode, &'static str) {
        if !self.get() {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
        } else if asks_for_fresh(uri) && self.0.is_fresh.get().is_some_and(|is_fresh| !is_fresh()) {
            (StatusCode::SERVICE_UNAVAILABLE, "stale: no contact with the leader\n")
        } else {
            (StatusCode::OK, "ready\n")
        }
    }
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Readiness").field(&self.get()).finish()
    }
}

/// An unknown value selects the stricter check, so that a mistake cannot hide a stale node.
fn asks_for_fresh(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        name == "fresh" && !matches!(value, "false" | "0")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_node_fails_only_the_check_for_freshness() {
        let readiness = Readiness::default();
        let passes = |query| {
            readiness.response(&format!("/readyz{query}").parse().unwrap()).0 == StatusCode::OK
        };
        assert!(!passes("") && !passes("?fresh"));
        readiness.set(true);
        assert!(passes("?fresh"), "a witness has no lease");
        readiness.require_lease(|| false);
        for query in ["", "?", "?verbose", "?refresh", "?fresh=false", "?fresh=0"] {
            assert!(passes(query), "{query}");
        }
        for query in ["?fresh", "?fresh=", "?fresh=true", "?fresh=yes", "?verbose&fresh"] {
            assert!(!passes(query), "{query}");
        }
    }
}
