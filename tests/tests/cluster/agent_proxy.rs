//! The agent's proxy, and HAProxy in its place. The checks are in `tests/python/agent/proxy.py`.

use anyhow::{Context as _, ensure};
use twinkeep_tests::{Cluster, in_private_network, tools};

const CHECKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/agent/proxy.py");

#[tokio::test(flavor = "multi_thread")]
async fn agent_forwards_guards_and_fails_over() -> anyhow::Result<()> {
    run("quick", "nft").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writes_find_a_leader_or_fail_as_not_done() -> anyhow::Result<()> {
    run("leaderless", "nft").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_agent_fails_no_call_in_five_minutes_without_dns() -> anyhow::Result<()> {
    run("dns", "nft dnsmasq").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_proxy_is_ready_only_while_it_reaches_an_https_port() -> anyhow::Result<()> {
    run("readiness", "nft").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_haproxy_prefers_fresh_nodes_and_falls_back_to_stale_ones() -> anyhow::Result<()> {
    run("haproxy", &format!("nft '{}/haproxy/usr/sbin/haproxy'", tools()?.display())).await
}

async fn run(suite: &str, programs: &str) -> anyhow::Result<()> {
    let tools = tools()?;
    let [alibaba, aws, hvac] =
        ["alibaba", "aws", "hvac"].map(|sdk| format!("'{}/{sdk}/bin/python'", tools.display()));
    if !in_private_network(&[&alibaba, &aws, &hvac, programs])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let node = cluster.node("a1")?;
    let https = node.https_address.context("no HTTPS address")?;
    let ports = [node.client_address, node.peer_address, https].map(|at| at.port().to_string());
    let ran = cluster.shell(&format!("python3 -B '{CHECKS}' {suite} {}", ports.join(" ")))?;
    print!("{}", ran.out);
    ensure!(ran.code == 0, "{}", ran.err);
    Ok(())
}
