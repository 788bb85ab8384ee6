//! The finding about AWS key policies and Vault's path rules with warnings, which those products'
//! clients cannot show.

use twinkeep_cli_base::ui::output::{plain, shell_word};
use twinkeep_client::v1::KeyPolicyWarning;

use super::super::facts::Facts;
use super::{Finding, note};

/// Most policies that are listed.
pub const KEY_POLICIES_LISTED_MAX: usize = 20;

/// Notes, because any instance's admin can cause them.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let finding = |text, hint: String| note("key-policy-warnings", text, hint);
    let all = match &facts.key_policy_warnings {
        Ok(all) => all,
        Err(error) => {
            let text = format!("cannot check the AWS and Vault policies: {error}");
            return vec![finding(text, "run `twinkeep doctor` again".to_owned())];
        }
    };
    let listed = all.iter().take(KEY_POLICIES_LISTED_MAX).map(|one| {
        let (problem, flags) = described(one);
        finding(
            format!("{problem}: {}", plain(&one.warning)),
            format!("`twinkeep access get-policy {flags}` lists all of its warnings"),
        )
    });
    let rest = (all.len() > KEY_POLICIES_LISTED_MAX).then(|| {
        let hint = "check each policy with `twinkeep access get-policy`";
        finding("more policies have warnings".to_owned(), hint.to_owned())
    });
    listed.chain(rest).collect()
}

/// Returns what is wrong with a policy, and the flags that name it.
fn described(one: &KeyPolicyWarning) -> (String, String) {
    let KeyPolicyWarning { key_id, caller, policy_name: name, instance_id, .. } = one;
    if caller.is_empty() {
        let problem = format!("the policy of {key_id} does not mean here what it means at AWS");
        return (problem, format!("--key {key_id}"));
    }
    let scope =
        if instance_id.is_empty() { String::new() } else { format!(" --instance {instance_id}") };
    (
        format!("the policy {name} of {caller} does not mean here what it means in Vault"),
        format!("--caller {} --name {name}{scope}", shell_word(caller)),
    )
}
