//! The part of `access revoke --all` that concerns policies and login roles.

use futures::future::join_all;
use serde_json::Value;
use twinkeep_client::{Client, Error, v1};

use super::login_roles::assumed_by;
use super::policies::{self, Holder, Policy};
use crate::service::newest_state;

/// Whether a change is effective everywhere, and where it is not.
type Reach = (bool, Vec<v1::PendingZone>);

/// Removes the Allow statements from a caller's own policies, and keeps their Denies. Returns the
/// reach of a change that is pending, if there is one.
pub(super) async fn remove(client: &Client, caller: &str) -> anyhow::Result<Option<Reach>> {
    // A node of an earlier release ignores `expected_document`.
    newest_state::require(client).await;
    let mut policies = own(client, caller).await?;
    policies.retain(|policy| policy.statements().iter().any(allows));
    // Together, so that each is stored while the others wait for a node that is cut off.
    let removed = join_all(policies.into_iter().map(|policy| keep_denies(client, policy))).await;
    let reaches = removed.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(reaches.into_iter().min_by_key(|(is_everywhere, _)| *is_everywhere))
}

async fn keep_denies(client: &Client, mut policy: Policy) -> Result<Reach, Error> {
    let denies: Vec<_> = policy.statements().iter().filter(|one| !allows(one)).cloned().collect();
    // A Deny that was added after the read would otherwise be lost.
    let (target, expected_document) = (Some(policy.target.wire()), policy.text);
    if denies.is_empty() {
        let request = v1::DeletePolicyRequest { target, expected_document, ..Default::default() };
        let response = client.delete_policy(request).await?;
        return Ok((response.effective_everywhere, response.pending_in));
    }
    policy.document["Statement"] = denies.into();
    let request = v1::PutPolicyRequest {
        target,
        document: policy.document.to_string(),
        replace: true,
        expected_document,
        ..Default::default()
    };
    let response = client.put_policy(request).await?;
    Ok((response.effective_everywhere, response.pending_in))
}

/// Fails while any policy allows the caller something. `policy_count` is that of its binding.
pub(super) async fn check_none_left(
    client: &Client,
    caller: &str,
    policy_count: u32,
) -> anyhow::Result<()> {
    let own = own(client, caller).await?;
    let only_deny = own.iter().filter(|one| !one.statements().iter().any(allows)).count();
    if policy_count as usize <= only_deny {
        return Ok(());
    }
    // An AWS key policy names the caller at the end of an ARN.
    let names_caller = |statement: &Value| {
        let text = format!("{}{}", statement["Principal"], statement["Condition"]).to_lowercase();
        allows(statement) && ["\"", "/"].iter().any(|c| text.contains(&format!("{c}{caller}\"")))
    };
    let all = policies::all(client, v1::PolicyTarget::default()).await?;
    let others = all.iter().filter(|one| one.statements().iter().any(names_caller));
    let others: Vec<_> = others.map(|one| Holder::describe(&one.target)).collect();
    let cause = match others.is_empty() {
        true => "another policy or its access point still allows it".to_owned(),
        false => format!("it is still allowed by the policy {}", others.join(", and the policy ")),
    };
    let text = format!(
        "{caller} has lost its roles and its own Allows, but {cause}; remove it there with \
         `twinkeep access put-policy --replace`, and run this command again"
    );
    Err(Error::Precondition(text.into()).into())
}

/// Fails while the caller's AccessKeys can assume a role, which needs no other access.
pub(super) async fn check_assumes_no_role(client: &Client, caller: &str) -> anyhow::Result<()> {
    let roles = assumed_by(client, caller).await?;
    if roles.is_empty() {
        return Ok(());
    }
    let text = format!(
        "{caller} can still assume the login role {}; remove it from the source callers with \
         `twinkeep access login-role update --replace`, or delete the role",
        roles.join(", and ")
    );
    Err(Error::Precondition(text.into()).into())
}

async fn own(client: &Client, caller: &str) -> anyhow::Result<Vec<Policy>> {
    policies::all(client, v1::PolicyTarget { caller: caller.to_owned(), ..Default::default() })
        .await
}

fn allows(statement: &Value) -> bool {
    statement["Effect"] == "Allow"
}
