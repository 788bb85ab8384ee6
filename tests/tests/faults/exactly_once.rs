//! Writes and crypto calls through the client library while the leader's zone is killed: each write
//! is applied once, whatever the outcome of its first attempt, and no call fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::task::JoinSet;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, until};

/// An idempotency token and the key that it created.
type Created = (Vec<u8>, String);

/// State that the test shares with its calling tasks.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    keys: AtomicUsize,
    calls: AtomicUsize,
}

impl Load {
    /// Waits for 50 more keys and 500 more crypto calls.
    async fn advance(&self) -> anyhow::Result<()> {
        let counts = || [&self.keys, &self.calls].map(|count| count.load(Ordering::Relaxed));
        let before = counts();
        until(async || {
            let (keys, calls) = (counts()[0] - before[0], counts()[1] - before[1]);
            ensure!(keys >= 50 && calls >= 500, "only {keys} keys and {calls} crypto calls");
            Ok(())
        })
        .await
    }
}

async fn create_one(client: &Client, request: &v1::CreateKeyRequest) -> anyhow::Result<String> {
    let response = client.create_key(request.clone()).await?;
    Ok(response.key.context("the response has no key")?.key_id)
}

/// Creates keys sequentially. Returns them, and the highest latency.
async fn create_keys(
    client: Client,
    request: v1::CreateKeyRequest,
    writer: u8,
    load: Arc<Load>,
) -> anyhow::Result<(Vec<Created>, Duration)> {
    let (mut created, mut longest) = (Vec::new(), Duration::ZERO);
    for number in 0u64.. {
        if load.stop.load(Ordering::Relaxed) {
            break;
        }
        let mut token = vec![writer; 16];
        token[8..].copy_from_slice(&number.to_be_bytes());
        let request =
            v1::CreateKeyRequest { idempotency_token: token.clone().into(), ..request.clone() };
        let began = Instant::now();
        created.push((token, create_one(&client, &request).await?));
        longest = longest.max(began.elapsed());
        load.keys.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(10)).await;
    }
    Ok((created, longest))
}

async fn use_key(client: Client, key_id: String, load: Arc<Load>) -> anyhow::Result<()> {
    while !load.stop.load(Ordering::Relaxed) {
        let (key_id, plaintext) = (key_id.clone(), "a secret".into());
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        client.encrypt(request).await.context("a crypto call failed")?;
        load.calls.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

async fn all_keys(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    let (mut keys, mut page_token) = (BTreeSet::new(), String::new());
    loop {
        let request = v1::ListKeysRequest { page_token, ..Default::default() };
        let page = client.list_keys(request).await?;
        keys.extend(page.keys.into_iter().map(|key| key.key_id));
        if page.next_page_token.is_empty() {
            return Ok(keys);
        }
        page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_happen_once_while_the_leaders_zone_is_killed() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?.without_rate_limits()?;
    let app = cluster.client("app")?;
    let request = cluster.new_key()?;
    let before = all_keys(&app).await?;
    let zone = cluster.until_mode(v1::ReplicationMode::Sync).await?.zone.clone();

    let load = Arc::new(Load::default());
    let (mut creators, mut users) = (JoinSet::new(), JoinSet::new());
    for writer in 1..=4 {
        creators.spawn(create_keys(app.clone(), request.clone(), writer, Arc::clone(&load)));
        users.spawn(use_key(app.clone(), cluster.first_key()?, Arc::clone(&load)));
    }
    load.advance().await?;
    cluster.kill(cluster.data_nodes().filter(|node| node.zone == zone))?;
    // The error of a task that failed is reported first.
    let resumed = load.advance().await;
    load.stop.store(true, Ordering::Relaxed);
    let mut created = Vec::new();
    let mut longest = Duration::ZERO;
    while let Some(ended) = creators.join_next().await {
        let (keys, took) = ended??;
        created.extend(keys);
        longest = longest.max(took);
    }
    while let Some(ended) = users.join_next().await {
        ended??;
    }
    resumed?;
    let calls = load.calls.load(Ordering::Relaxed);
    let hedges: u64 = app.activity().nodes.iter().map(|node| node.hedges).sum();
    println!(
        "{} keys created, the longest took {longest:?}; {calls} calls, {hedges} hedges, none \
         failed",
        created.len()
    );

    // Repeating a call creates no new key, including the calls around the kill.
    for (token, key_id) in &created {
        let request =
            v1::CreateKeyRequest { idempotency_token: token.clone().into(), ..request.clone() };
        ensure!(create_one(&app, &request).await? == *key_id, "a token created two keys");
    }
    let mut expected: BTreeSet<_> = created.iter().map(|(_, key_id)| key_id.clone()).collect();
    ensure!(expected.len() == created.len(), "two tokens created one key");
    expected.extend(before);
    ensure!(all_keys(&app).await? == expected, "there are keys that no call created");

    Ok(())
}
