//! Resolves the instance names and key aliases in arguments to ids.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::id::InstanceId;

/// How long to retry a name lookup: a script's previous command may have created the instance
/// through another node.
pub const REPLICATION_WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause before a node is asked again about an instance that has just changed.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The error for a response that lacks its `key` field.
pub const NO_KEY: &str = "the response has no key";

/// Returns the id of an instance that is given by id or by name; empty for none.
pub async fn instance_id(client: &Client, instance: &str) -> anyhow::Result<String> {
    if instance.is_empty() || instance.parse::<InstanceId>().is_ok() {
        return Ok(instance.to_owned());
    }
    let began = Instant::now();
    loop {
        let all = instances(client).await.with_context(|| {
            format!("cannot look up the instance `{instance}`; its id needs no lookup")
        })?;
        if let Some(named) = all.into_iter().find(|one| one.name == instance) {
            return Ok(named.instance_id);
        }
        ensure!(
            began.elapsed() < REPLICATION_WAIT_MAX,
            Error::NotFound(
                format!("no instance visible to you has the name or id `{instance}`").into()
            )
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lists every instance that is visible to the caller.
pub async fn instances(client: &Client) -> anyhow::Result<Vec<v1::Instance>> {
    let mut request = v1::ListInstancesRequest::default();
    let mut instances = Vec::new();
    loop {
        let page = client.list_instances(request.clone()).await?;
        instances.extend(page.instances);
        if page.next_page_token.is_empty() {
            return Ok(instances);
        }
        request.page_token = page.next_page_token;
    }
}

/// Returns the id of a key that is given by id or alias.
pub async fn key_id(client: &Client, key: &str) -> anyhow::Result<String> {
    if !key.contains('/') {
        return Ok(key.to_owned());
    }
    Ok(describe_key(client, key).await?.key.context(NO_KEY)?.key_id)
}

/// Describes a key that is given by id or alias.
pub async fn describe_key(
    client: &Client,
    key_id: &str,
) -> Result<v1::DescribeKeyResponse, twinkeep_client::Error> {
    client
        .describe_key(v1::DescribeKeyRequest { key_id: key_id.to_owned(), ..Default::default() })
        .await
}
