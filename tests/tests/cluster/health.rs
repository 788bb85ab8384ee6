//! A node's health reports. A stopping node reports that while it still serves, so that clients and
//! load balancers leave first. A starting node reports which nodes it waits for.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::{Signal, kill_process};
use tokio::time::sleep;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use twinkeep_client::v1;
use twinkeep_tests::Cluster;

/// Longest wait for the report to change; the node tries to hand over for longer than that.
const REPORT_MAX: Duration = Duration::from_secs(2);

/// Longest wait for a node's startup diagnosis, which follows a ten-second wait for its peers.
const WAITS_MAX: Duration = Duration::from_secs(30);

type Health = HealthClient<tonic::transport::Channel>;

async fn report(health: &mut Health) -> anyhow::Result<ServingStatus> {
    let response = health.check(HealthCheckRequest::default()).await?;
    Ok(response.into_inner().status())
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_reports_it_and_serves_until_it_has_handed_over() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    let mut health = Health::new(cluster.channel(leader).await?);
    ensure!(report(&mut health).await? == ServingStatus::Serving);
    let client = cluster.client_at("app", leader)?;
    let request = v1::EncryptRequest {
        key_id: cluster.first_key()?,
        plaintext: "said before it stops".into(),
        ..v1::EncryptRequest::default()
    };
    client.encrypt(request.clone()).await?;

    // No node can take over, so the handover lasts until its deadline.
    for other in cluster.nodes().iter().filter(|node| node.name != leader.name) {
        kill_process(cluster.pid(other).context("a node has exited")?, Signal::STOP)?;
    }
    kill_process(cluster.pid(leader).context("the leader has exited")?, Signal::TERM)?;
    let told = Instant::now();
    while report(&mut health).await? != ServingStatus::NotServing {
        ensure!(told.elapsed() < REPORT_MAX, "the node still reports that it serves");
        sleep(Duration::from_millis(10)).await;
    }
    println!("the report changed {} ms after SIGTERM", told.elapsed().as_millis());
    client.encrypt(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_node_that_starts_alone_reports_too_few_voters_and_resumes_when_they_return()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let a1 = cluster.node("a1")?;
    cluster.kill(cluster.nodes())?;
    // The node starts, but the command fails because there is no leader.
    cluster.try_twinkeep(&["dev", "start-node", "a1"])?;
    let started = Instant::now();
    while !cluster.messages(a1).contains("too few of the known voters have responded") {
        ensure!(started.elapsed() < WAITS_MAX, "a1 does not report what it waits for");
        sleep(Duration::from_millis(100)).await;
    }
    cluster.start_all()?;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    Ok(())
}
