//! The QPS quota on real nodes. How closely it is met is measured in `benches/`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_tests::prometheus::get;
use twinkeep_tests::{Cluster, eventually};

fn upgrade(qps: i32) -> v1::UpgradeInstanceRequest {
    let specification = Some(v1::InstanceSpecification { qps: Some(qps), ..Default::default() });
    v1::UpgradeInstanceRequest {
        instance_id: "main".to_owned(),
        specification,
        ..Default::default()
    }
}

fn encrypt(cluster: &Cluster) -> anyhow::Result<v1::EncryptRequest> {
    Ok(v1::EncryptRequest {
        key_id: cluster.first_key()?,
        plaintext: "x".into(),
        ..Default::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrades_under_load_fail_no_call() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let (admin, request, done) =
        (cluster.client("admin")?, encrypt(&cluster)?, AtomicBool::new(false));
    let load = cluster.data_nodes().map(async |node| {
        let (client, mut calls) = (cluster.client_at("app", node)?, 0);
        while !done.load(Ordering::Relaxed) {
            client.encrypt(request.clone()).await?;
            calls += 1;
        }
        anyhow::Ok(calls)
    });
    let upgrades = async {
        for step in 0..20 {
            admin.upgrade_instance(upgrade(1_000_000 + step)).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        done.store(true, Ordering::Relaxed);
        Ok(())
    };
    let (calls, ()) = tokio::try_join!(futures::future::try_join_all(load), upgrades)?;
    ensure!(calls.iter().all(|calls| *calls > 0), "{calls:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_items_are_throttled_and_other_nodes_see_the_demand() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let app = cluster.client_at("app", cluster.node("a1")?)?;
    app.require_state_index(
        cluster.client("admin")?.upgrade_instance(upgrade(5)).await?.state_index,
    );
    let batch =
        v1::EncryptBatchRequest { items: vec![encrypt(&cluster)?; 100], ..Default::default() };
    let results = app.encrypt_batch(batch.clone()).await?.results;
    let errors: Vec<_> = results
        .iter()
        .filter_map(|item| match &item.result {
            Some(v1::encrypt_result::Result::Error(error)) => Some(error),
            _ => None,
        })
        .collect();
    ensure!((50..=95).contains(&errors.len()), "{} items were throttled", errors.len());
    ensure!(errors.iter().all(|error| error.reason() == ErrorReason::Throttled
        && (1..=1000).contains(&error.retry_after_ms)));

    let load = tokio::spawn(async move {
        while app.encrypt_batch(batch.clone()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    let b2 = cluster.node("b2")?;
    eventually(|| {
        let metrics = get(b2.metrics_address, "/metrics")?;
        let ratio = metrics.lines().find_map(|line| {
            line.strip_prefix("twinkeep_api_quota_usage_max_ratio{quota=\"qps\"} ")
        });
        ensure!(ratio.context("no such metric")?.parse::<f64>()? > 1.0);
        ensure!(cluster.shell("twinkeep doctor")?.out.contains("instance upgrade main --qps"));
        cluster.fails(
            &format!(
                "twinkeep --as admin --endpoint {} instance upgrade main --qps 1",
                b2.client_address
            ),
            4,
            "BELOW_USAGE",
        )
    })?;
    load.abort();
    Ok(())
}
