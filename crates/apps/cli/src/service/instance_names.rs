//! Looks up instance names, which tables show beside the ids.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use twinkeep_client::Client;
use twinkeep_client::v1::{self, Role};

use super::lookup;
use crate::ui::output::Format;

/// How long the lookup may delay a command's output.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// Instance ids, each with its name if the caller may see it.
type Names = BTreeMap<String, Option<String>>;

/// A process runs one command against one cluster, so all its tables share the names.
static NAMES: OnceLock<Names> = OnceLock::new();

/// Fetches the names for [`label`], if the output is a table. After a failure, tables show only
/// ids.
pub(crate) async fn load(client: &Client, format: Format) {
    if format == Format::Table
        && let Ok(Ok(names)) = tokio::time::timeout(LOOKUP_MAX, Box::pin(known(client))).await
    {
        NAMES.get_or_init(|| names);
    }
}

/// Returns `kst-… (payments)` for an instance with a known name, and any other text unchanged.
pub(crate) fn label(id: &str) -> String {
    match NAMES.get().and_then(|names| names.get(id)) {
        Some(Some(name)) => format!("{id} ({name})"),
        _ => id.to_owned(),
    }
}

/// Returns the instances that the caller can list, or that its roles, policies and defaults name.
pub(super) async fn known(client: &Client) -> anyhow::Result<Names> {
    let caller = client.get_caller_identity(v1::GetCallerIdentityRequest::default()).await?;
    // Trying without such a role would put a denial in the audit log.
    let may_list = caller.grants.iter().any(|grant| {
        grant.key_id.is_empty()
            && matches!(grant.role(), Role::Admin | Role::Operator | Role::KeyAdmin | Role::Auditor)
    });
    let granted = caller.grants.into_iter().map(|grant| grant.instance_id);
    let with_policy = caller.policies.into_iter().map(|policy| policy.instance_id);
    let ids = granted.chain(with_policy).chain(caller.default_instance_ids);
    let mut names: Names = ids.filter(|id| !id.is_empty()).map(|id| (id, None)).collect();
    if may_list {
        let listed = lookup::instances(client).await?;
        names.extend(listed.into_iter().map(|one| (one.instance_id, Some(one.name))));
    }
    Ok(names)
}
