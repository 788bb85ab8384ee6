//! Refuses to release an instance with keys or secrets that Terraform has not been asked to delete.

use anyhow::{Result, ensure};
use twinkeep_client::{Error, v1};

use crate::connection::Session;
use crate::resources::found;
use crate::resources::secret_keys::{self, NAMES_MAX};

/// The description of the key that an instance creates for its secrets.
const DEFAULT_KEY: &str = "Default key for secrets";

/// Terraform destroys dependents first, so the cluster's own refusal would come too late.
pub(super) async fn check_unprotected(session: &Session, instance: &str) -> Result<()> {
    let names = keys(session, instance, |key| key.deletion_protection).await?;
    ensure!(
        names.is_empty(),
        "the plan would destroy keys that have deletion protection: {}; apply deletion_protection \
         = false first, or run `twinkeep key unprotect` for a key that Terraform does not manage",
        names.join(", ")
    );
    Ok(())
}

/// Runs after Terraform has scheduled the deletion of the keys and secrets that it manages.
pub(super) async fn check_empty(session: &Session, instance: &str) -> Result<()> {
    let is_left = |key: &v1::Key| key.deletion_unix_ms == 0 && key.description != DEFAULT_KEY;
    let mut names = keys(session, instance, is_left).await?;
    let secrets = secret_keys::list(session, instance, "").await?.into_iter();
    let active = secrets.filter(|secret| secret.deletion_unix_ms == 0).take(NAMES_MAX);
    names.extend(active.map(|secret| format!("secret {}", secret.name)));
    ensure!(
        names.is_empty(),
        "its release would also destroy {}; delete them first, or run `twinkeep instance release \
         {instance}`",
        names.join(", ")
    );
    Ok(())
}

/// Returns the ids of the first keys that `selects` accepts.
async fn keys(
    session: &Session,
    instance: &str,
    selects: fn(&v1::Key) -> bool,
) -> Result<Vec<String>, Error> {
    let mut request = v1::ListKeysRequest { instance_id: instance.into(), ..Default::default() };
    let mut ids = Vec::new();
    loop {
        let page = found(session.client.list_keys(request.clone()).await)?.unwrap_or_default();
        ids.extend(page.keys.into_iter().filter(selects).map(|key| key.key_id));
        if page.next_page_token.is_empty() || ids.len() >= NAMES_MAX {
            ids.truncate(NAMES_MAX);
            return Ok(ids);
        }
        request.page_token = page.next_page_token;
    }
}
