//! The agent's added latency, its memory, and its slowest call when its zone goes silent.

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::{Pid, Signal};
use twinkeep_report::Target;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::{Cluster, Node};

use crate::bench::{Bench, Effort};
use crate::load::sample::median;
use crate::system::cores;
use crate::system::process::resident_bytes;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let nodes = bench.start_second_cluster()?;
    nodes.pin(&[cores::SERVER])?;
    let (cluster, (leader, _)) = (nodes.cluster(), nodes.leader_and_follower().await?);
    let https = leader.https_address.context("the node has no HTTPS listener")?;
    cluster.succeeds(
        "twinkeep --as admin access create-token app --ttl 1h -o app.token
         echo \"Authorization: Bearer $(cat app.token)\" >header",
    )?;
    cluster.until_caught_up().await?;
    let plaintext = STANDARD.encode([7; 1024]);
    let body = serde_json::json!({ "keyId": cluster.first_key()?, "plaintext": plaintext });
    std::fs::write(cluster.path("body"), body.to_string())?;
    let agent = start_agent(cluster, cluster.data_nodes(), &leader.zone, https.port())?;
    let (direct, proxied) =
        (format!("https://{https}"), format!("http://{}", agent.address("proxy.listen")?));

    let calls = if bench.is_quick() { 50 } else { 2000 };
    let (mut direct_ms, mut proxied_ms) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds(Effort::Gate) {
        direct_ms.extend(encrypt(cluster, &direct, calls)?);
        proxied_ms.extend(encrypt(cluster, &proxied, calls)?);
    }
    let (direct_ms, proxied_ms) = (median(direct_ms), median(proxied_ms));
    bench.show("curl's Encrypt of 1 KiB at a node, median", direct_ms, "ms");
    bench.report.add("added by the agent", proxied_ms - direct_ms, "ms", Target::AtMost(0.3));

    // A stopped process keeps its connections open and responds to nothing.
    cluster.signal(&leader.zone, Signal::STOP)?;
    let slowest = encrypt(cluster, &proxied, 10 * calls)?.into_iter().fold(0.0, f64::max);
    let name = "slowest call through the agent, its zone and the leader silent";
    bench.report.add(name, slowest, "ms", Target::AtMost(100.0));

    let process = Pid::from_raw(agent.pid().cast_signed()).context("no process id")?;
    let mib = resident_bytes(process)? as f64 / f64::from(1 << 20);
    bench.report.add("the agent's memory", mib, "MiB", Target::AtMost(30.0));
    Ok(())
}

/// Starts a proxy to some nodes, whose HTTPS listeners have this port.
pub(super) fn start_agent<'a>(
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = &'a Node>,
    zone: &str,
    port: u16,
) -> anyhow::Result<Agent> {
    let endpoints: Vec<_> = nodes
        .into_iter()
        .map(|node| format!("{{ zone = '{}', address = '{}' }}", node.zone, node.client_address))
        .collect();
    let config = format!(
        "[cluster]\nendpoints = [{}]\nzone = '{zone}'\nroot = \
         'callers/endpoint-root.pem'\n[proxy]\nlisten = '127.0.0.1:0'\nnode-port = {port}\n",
        endpoints.join(", ")
    );
    std::fs::write(cluster.path("agent.toml"), config)?;
    Agent::start(cluster.path("agent.toml"))
}

/// Makes calls one at a time on one connection, and returns the milliseconds of each.
fn encrypt(cluster: &Cluster, origin: &str, calls: usize) -> anyhow::Result<Vec<f64>> {
    let printed = cluster.succeeds(&format!(
        "LC_ALL=C curl -q -sS --fail --fail-early --noproxy '*' --http1.1 -H @header --json @body \
         --cacert callers/endpoint-root.pem -o /dev/null -w '%{{time_total}}\\n' \
         '{origin}/v1/Encrypt?[1-{calls}]'"
    ))?;
    ensure!(printed.lines().count() == calls, "curl did not make {calls} calls");
    printed.lines().map(|line| Ok(line.parse::<f64>()? * 1e3)).collect()
}
