//! The finding about an upgraded cluster without rate limits.

use twinkeep_core::record::ClusterVersion;

use super::super::facts::Facts;
use super::{Finding, note};

pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let can_be_set = facts.cluster_version >= ClusterVersion::SCALING.0;
    (can_be_set && !facts.has_rate_limits).then(|| {
        note(
            "rate-limits-unset",
            "control calls have no rate limit, so one tenant's writes can slow down all others",
            "an admin can run `twinkeep cluster rate-limits --defaults`, or `--off` to stay \
             without limits",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{facts, two_two_one};
    use super::*;

    #[test]
    fn unset_rate_limits_are_noted_once_they_can_be_set() {
        let code = |cluster_version, has_rate_limits| {
            let facts = Facts { cluster_version, has_rate_limits, ..facts(two_two_one()) };
            finding(&facts).map(|finding| finding.code)
        };
        assert_eq!(code(16, false), Some("rate-limits-unset"));
        assert_eq!((code(15, false), code(16, true)), (None, None));
    }
}
