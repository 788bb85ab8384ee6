//! The finding about AWS key policies with warnings, which AWS clients cannot show.

use twinkeep_cli_base::ui::output::plain;

use super::super::facts::Facts;
use super::{Finding, note};

/// Most keys that are listed.
pub const KEY_POLICIES_LISTED_MAX: usize = 20;

/// Notes, because any instance's admin can cause them.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let finding = |text, hint: String| note("key-policy-warnings", text, hint);
    let all = match &facts.key_policy_warnings {
        Ok(all) => all,
        Err(error) => {
            let text = format!("cannot check the AWS key policies: {error}");
            return vec![finding(text, "run `twinkeep doctor` again".to_owned())];
        }
    };
    let listed = all.iter().take(KEY_POLICIES_LISTED_MAX).map(|one| {
        let (key, warning) = (&one.key_id, plain(&one.warning));
        finding(
            format!("the policy of {key} does not mean here what it means at AWS: {warning}"),
            format!("`twinkeep access get-policy --key {key}` lists all of its warnings"),
        )
    });
    let rest = (all.len() > KEY_POLICIES_LISTED_MAX).then(|| {
        let hint = "check each key with `twinkeep access get-policy --key KEY`";
        finding("more key policies have warnings".to_owned(), hint.to_owned())
    });
    listed.chain(rest).collect()
}
