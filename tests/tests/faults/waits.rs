//! What writes wait for while a node is paused.

use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, create_fail_closed};

/// Puts that are each read back from every node.
const PUTS: usize = 30;
/// Less than the long lease below.
const DEADLINE: Duration = Duration::from_secs(20);

async fn put(client: &Client, value: &str) -> anyhow::Result<v1::PutSecretValueResponse> {
    let (name, value) = ("db".to_owned(), value.to_owned().into());
    Ok(client
        .put_secret_value(v1::PutSecretValueRequest { name, value, ..Default::default() })
        .await?)
}

/// Reads the secret, without `min_state_index`, from each node that is not pending. Returns the
/// number of reads.
async fn read_back(nodes: &[(u64, Client)], pending: &[u64], value: &str) -> anyhow::Result<usize> {
    let mut reads = 0;
    for (id, client) in nodes {
        if pending.contains(id) {
            continue;
        }
        let request = v1::GetSecretValueRequest { name: "db".to_owned(), ..Default::default() };
        let read = client.any_state().get_secret_value(request).await?;
        ensure!(read.value[..] == *value.as_bytes(), "node {id} returned an older value");
        reads += 1;
    }
    Ok(reads)
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_put_is_read_from_every_node_that_is_not_pending() -> anyhow::Result<()> {
    let mut cluster =
        Cluster::start_with(&["--topology", "1+1+1", "--freshness-lease", "50000ms"]).await?;
    // A learner gets entries late unless a write waits for it.
    cluster.add_node("a2", "a")?;
    cluster.succeeds("twinkeep secret create db --random")?;
    cluster.until_caught_up().await?;
    let mut nodes = Vec::new();
    for name in ["a2", "a1", "b1"] {
        let node = cluster.node(name)?;
        let admin = cluster.client_at("admin", node)?;
        let id = admin.get_status(v1::GetStatusRequest::default()).await?.node_id;
        nodes.push((id, cluster.client_at("app", node)?.with_deadline(DEADLINE)));
    }

    let mut reads = 0;
    for round in 0..PUTS {
        let value = format!("value {round}");
        let response = put(&nodes[round % nodes.len()].1, &value).await?;
        ensure!(response.effective_everywhere == response.pending_node_ids.is_empty());
        reads += read_back(&nodes, &response.pending_node_ids, &value).await?;
    }
    ensure!(reads > 2 * PUTS, "healthy nodes were often pending: only {reads} reads");

    cluster.signal("b", Signal::STOP)?;
    let response = put(&nodes[1].1, "without zone b").await?;
    ensure!(response.pending_node_ids.contains(&nodes[2].0), "{:?}", response.pending_node_ids);
    ensure!(!response.effective_everywhere);
    read_back(&nodes, &response.pending_node_ids, "without zone b").await?;
    cluster.signal("b", Signal::CONT)
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_that_a_deny_depends_on_is_enforced_by_a_node_that_was_paused() -> anyhow::Result<()> {
    let cluster =
        Cluster::start_with(&["--topology", "1+1+1", "--freshness-lease", "3000ms"]).await?;
    let key_id = create_fail_closed(&cluster.client("app")?, cluster.new_key()?).await?;
    cluster.succeeds(
        r#"echo '{"Statement": [{"Effect": "Deny", "Action": "Encrypt", "Resource": "*",
                  "Condition": {"StringEquals": {"kms:tag/state": "frozen"}}}]}' >frozen.json
           twinkeep --as admin access put-policy --caller app --cluster-wide --file frozen.json"#,
    )?;
    cluster.until_caught_up().await?;
    let at_a = cluster.client_at("app", cluster.node("a1")?)?.with_deadline(DEADLINE);
    let at_b = cluster.client_at("app", cluster.node("b1")?)?.any_state();
    let encrypt = v1::EncryptRequest { key_id: key_id.clone(), ..Default::default() };
    at_b.encrypt(encrypt.clone()).await.context("the key cannot be used before it is tagged")?;

    cluster.signal("b", Signal::STOP)?;
    let tags = vec![v1::Tag { key: "state".to_owned(), value: "frozen".to_owned() }];
    let response = at_a.tag_key(v1::TagKeyRequest { key_id, tags, ..Default::default() }).await?;
    // Zone b has confirmed nothing, so only the expiry of its lease can make this true.
    ensure!(response.effective_everywhere, "{:?}", response.pending_in);
    cluster.signal("b", Signal::CONT)?;
    // Until it has caught up, zone b refuses because its lease has expired.
    ensure!(at_b.encrypt(encrypt.clone()).await.is_err(), "zone b used the key");
    let error = at_a.encrypt(encrypt).await.err().context("zone a used the key")?;
    ensure!(error.to_string().contains("a policy denies"), "{error}");
    Ok(())
}
