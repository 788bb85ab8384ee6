//! The finding about an old root key.

use super::super::facts::Facts;
use super::{DAY_S, Finding, note};

/// The age at which a rotation is suggested. The alert `root-key-old` fires a year later.
const NOTICE_DAYS: u64 = 365;

pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let days = facts.now_unix.saturating_sub(facts.root_key_created_unix?) / DAY_S;
    (days >= NOTICE_DAYS).then(|| {
        note(
            "root-key-old",
            format!("the root key is {days} days old"),
            "`twinkeep cluster rotate-root` replaces it, the shares and the recovery bundle \
             without downtime",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW, facts, two_two_one};
    use super::*;

    #[test]
    fn root_key_is_noted_from_its_first_anniversary() {
        let text = |days: Option<u64>| {
            let root_key_created_unix = days.map(|days| NOW - days * DAY_S);
            finding(&Facts { root_key_created_unix, ..facts(two_two_one()) })
                .map(|found| found.text)
        };
        assert_eq!(text(Some(365)).as_deref(), Some("the root key is 365 days old"));
        assert_eq!((text(Some(364)), text(None)), (None, None));
    }
}
