//! The two test tiers: `make test` and `make test-system` run small counts,
//! `make test-full` sets `TWINKEEP_TEST_TIER=full`.

/// Returns the round count or size for the tier that is running.
#[must_use]
pub fn sized<T>(quick: T, full: T) -> T {
    if std::env::var_os("TWINKEEP_TEST_TIER").is_some_and(|tier| tier == "full") {
        full
    } else {
        quick
    }
}
