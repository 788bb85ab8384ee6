//! Findings about a staged root key and the re-wrap after a switch.

use twinkeep_cli_base::ui::output::time;
use twinkeep_cli_base::view::rewrap::Rewrap;

use super::super::facts::Facts;
use super::{Finding, note, warning};

/// A re-wrap that has run for longer is reported as stalled.
const REWRAP_S_MAX: u64 = 3600;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(root) = &facts.root else { return Vec::new() };
    let staged = root.staged.as_ref().map(|staged| {
        note(
            "root-ceremony-staged",
            format!(
                "{} has staged a new root key, which waits for confirmations until {}; no node \
                 can join meanwhile",
                staged.starter,
                time(staged.expires_unix_ms)
            ),
            "continue with `twinkeep cluster rotate-root DIR`, or add `--cancel`",
        )
    });
    let rewrap = root.rewrap.map(|progress| {
        let text = format!(
            "the old keys are kept until all records are re-wrapped: {}",
            Rewrap::from(progress)
        );
        if facts.now_unix.saturating_sub(root.created_unix_ms / 1000) <= REWRAP_S_MAX {
            return note("root-rewrapping", text, "`twinkeep cluster root-key` shows the progress");
        }
        let hint = "this began over an hour ago; check that the leader is unsealed, and search \
                    its log for `re-wrap`";
        warning("root-rewrap-stalled", text, hint)
    });
    staged.into_iter().chain(rewrap).collect()
}

#[cfg(test)]
mod tests {
    use twinkeep_client::v1;

    use super::super::tests::{NOW, facts, two_two_one};
    use super::*;

    #[test]
    fn ceremony_is_noted_and_a_long_rewrap_is_a_warning() {
        let codes = |is_active: bool, age_s: u64| {
            let root = Some(v1::DescribeRootResponse {
                staged: is_active.then(v1::StagedRoot::default),
                rewrap: is_active.then(v1::RewrapProgress::default),
                created_unix_ms: (NOW - age_s) * 1000,
                ..Default::default()
            });
            let found = findings(&Facts { root, ..facts(two_two_one()) });
            found.iter().map(|finding| finding.code).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(codes(false, REWRAP_S_MAX + 1), "");
        assert_eq!(codes(true, REWRAP_S_MAX), "root-ceremony-staged root-rewrapping");
        assert_eq!(codes(true, REWRAP_S_MAX + 1), "root-ceremony-staged root-rewrap-stalled");
    }
}
