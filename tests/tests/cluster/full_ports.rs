//! Probes and operators' commands at a node whose connections are all in use.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tonic::transport::Endpoint;
use twinkeep_client::v1;
use twinkeep_net::Connector;
use twinkeep_pki::{Credential, pem, tls};
use twinkeep_tests::{Cluster, eventually, in_private_network, unix_ms, until};

const CURL: &str = "curl -sS -m 30 --noproxy '*' --cacert callers/endpoint-root.pem";
/// More than the 16 spare connections of a node with 1,024 files.
const IDLE: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn probes_and_operators_are_served_and_other_callers_are_told_the_limit() -> Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "twinkeep --as admin access grant shop --role KEY_USER --cluster-wide
         twinkeep --as admin access issue-certificate shop --out shop
         cp shop/shop.pem shop/shop.key callers",
    )?;
    cluster.until_caught_up().await?;
    let node = cluster.node("a1")?;
    let limit =
        r"ulimit -n 1024; sed -i -E 's/^\[(api|https)\]/&\nconnections-max = 2/' a1/twinkeepd.toml";
    cluster.restart_after(node, limit)?;
    let (grpc, metrics) = (node.client_address, node.metrics_address);
    let https = node.https_address.context("no HTTPS address")?;
    let get = |url: String| cluster.succeeds(&format!("{CURL} --fail {url}"));
    let post = |caller: &str, rpc: &str| {
        let identity = format!("--cert callers/{caller}.pem --key callers/{caller}.key");
        cluster.succeeds(&format!(
            "{CURL} -i --http1.1 {identity} --json {{}} https://{https}/v1/{rpc}"
        ))
    };
    eventually(|| get(format!("https://{https}/readyz")))?;

    // An application's pool takes the regular slots, and silent connections take the spare slots.
    let roots = pem::read_certificates(&std::fs::read(cluster.path("callers/endpoint-root.pem"))?)?;
    let [certificate, key] = ["callers/shop.pem", "callers/shop.key"].map(|at| cluster.path(at));
    let own = Credential::from_files(certificate, key, unix_ms() / 1000)?;
    let tls = tls::caller(Some(Arc::new(own)), &roots)?;
    let connect = async |address: SocketAddr| {
        let connector = Connector::new(tls.clone(), Duration::from_secs(30));
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        anyhow::Ok(endpoint.connect_with_connector(connector).await?)
    };
    let mut pool = Vec::new();
    for address in [grpc, grpc, https, https] {
        pool.push(connect(address).await?);
    }
    let mut idle = Vec::new();
    for address in [grpc, https, metrics] {
        for _ in 0..IDLE {
            idle.push(TcpStream::connect_timeout(&address, Duration::from_secs(30))?);
        }
    }

    let operator = format!(
        "twinkeep --endpoint {grpc} --root callers/endpoint-root.pem --certificate \
         callers/app.pem --private-key callers/app.key"
    );
    ensure!(post("admin", "GetStatus")?.starts_with("HTTP/1.1 200"));
    cluster.succeeds(&format!("{operator} cluster status"))?;
    for path in ["healthz", "readyz"] {
        get(format!("http://{metrics}/{path}"))?;
        get(format!("https://{https}/{path}"))?;
    }
    let mut refused = post("shop", "GetCallerIdentity")?;
    // On a slow machine, connections of the pool have expired by now.
    while refused.starts_with("HTTP/1.1 200") && pool.len() < 10 {
        pool.push(connect(https).await?);
        refused = post("shop", "GetCallerIdentity")?;
    }
    for words in ["HTTP/1.1 503", "connection: close", "https.connections-max"] {
        ensure!(refused.contains(words), "{refused}");
    }
    let shop = cluster.client_in("shop", "a")?;
    shop.get_caller_identity(v1::GetCallerIdentityRequest::default())
        .await
        .context("at another node")?;

    cluster.client_at("app", node)?.seal(v1::SealRequest::default()).await?;
    eventually(|| get(format!("http://{metrics}/readyz")).err().context("a sealed node is ready"))?;
    get(format!("http://{metrics}/healthz"))?;

    drop((pool, idle));
    eventually(|| {
        ensure!(post("shop", "GetCallerIdentity")?.starts_with("HTTP/1.1 200"));
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_that_fills_a_port_yields_connections_to_another() -> Result<()> {
    const PORT_SIZE: usize = 6;
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    cluster.succeeds(
        "admin() { twinkeep --as admin \"$@\"; }
         for name in greedy modest; do
             admin instance create $name
             admin access grant $name --role KEY_USER --instance $name
             admin access issue-certificate $name --out $name
             cp $name/$name.pem $name/$name.key callers
         done",
    )?;
    let node = cluster.node("a1")?;
    let limit =
        format!(r"sed -i -E 's/^\[api\]/&\nconnections-max = {PORT_SIZE}/' a1/twinkeepd.toml");
    cluster.restart_after(node, &limit)?;
    // Each client has its own connection, which stays open.
    let mut clients = Vec::new();
    let mut connect = async |caller: &str| {
        let client = cluster.client_at(caller, node)?;
        client.get_caller_identity(v1::GetCallerIdentityRequest::default()).await?;
        clients.push(client);
        anyhow::Ok(())
    };
    until(async || {
        Ok(cluster.client_at("greedy", node)?.get_caller_identity(Default::default()).await?)
    })
    .await?;
    // Connections without a credential take every slot first, and yield them too.
    let roots = pem::read_certificates(&std::fs::read(cluster.path("callers/endpoint-root.pem"))?)?;
    let mut strangers = Vec::new();
    for _ in 0..PORT_SIZE {
        let connector = Connector::new(tls::caller(None, &roots)?, Duration::from_secs(30));
        let endpoint = Endpoint::from_shared(format!("http://{}", node.client_address))?;
        strangers.push(endpoint.connect_with_connector(connector).await?);
    }
    connect("greedy").await?;
    drop(strangers);

    let mut accepted = 0;
    let refusal = loop {
        match connect("greedy").await {
            Ok(()) => accepted += 1,
            Err(refusal) => break refusal.to_string(),
        }
        ensure!(accepted <= PORT_SIZE, "the port has no limit");
    };
    ensure!(refusal.contains("no free connection"), "{refusal}");
    connect("modest").await?;
    connect("modest").await
}
