//! A key created through one node can be used at once through every other one.

use anyhow::{Context, ensure};
use twinkeep_client::v1;
use twinkeep_tests::Cluster;

/// Keys that are created, each used at once through the three other nodes.
fn keys() -> usize {
    twinkeep_testkit::tier::sized(100, 1000)
}

#[tokio::test(flavor = "multi_thread")]
async fn key_created_through_one_node_is_used_at_once_through_each_other() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let nodes: Vec<_> = cluster.data_nodes().cloned().collect();
    let mut first = None;
    let mut last_index = 0;
    for i in 0..keys() {
        let at = i % nodes.len();
        // Each client knows one node, and they do not share a state index.
        let creator = cluster.client_at("app", &nodes[at])?;
        let created =
            creator.create_key(cluster.new_key()?).await.with_context(|| format!("key {i}"))?;
        let key_id = created.key.context("the response has no key")?.key_id;
        last_index = created.state_index;
        let mut sealed: Option<v1::EncryptResponse> = None;
        for other in nodes.iter().filter(|node| node.name != nodes[at].name) {
            let user = cluster.client_at("app", other)?;
            let request = v1::EncryptRequest {
                key_id: key_id.clone(),
                plaintext: "at once".into(),
                min_state_index: created.state_index,
                ..v1::EncryptRequest::default()
            };
            let response = user.encrypt(request).await;
            let response = response
                .with_context(|| format!("key {i} of {} at {}", nodes[at].name, other.name))?;
            if let Some(sealed) = sealed.replace(response) {
                let request = v1::DecryptRequest {
                    ciphertext: sealed.ciphertext,
                    min_state_index: sealed.state_index,
                    ..v1::DecryptRequest::default()
                };
                let opened = user.decrypt(request).await;
                opened.with_context(|| {
                    format!("key {i}: a ciphertext from another node does not decrypt")
                })?;
            }
        }
        first.get_or_insert((nodes[at].clone(), key_id));
    }
    println!("{} keys were used at once through each other node", keys());
    let (node, key_id) = first.context("no key was created")?;
    let request =
        v1::EncryptRequest { key_id, plaintext: "later".into(), ..v1::EncryptRequest::default() };
    let response = cluster.client_at("app", &node)?.encrypt(request).await?;
    // Otherwise, calls for old keys would wait at other nodes for the newest entry.
    ensure!(
        response.state_index < last_index,
        "an old key has state index {}",
        response.state_index
    );
    Ok(())
}
