//! Encrypt as it is usually deployed: with a bearer token, a policy and audit delivery.

use twinkeep_report::Target;
use twinkeep_tests::Node;

use super::callers;
use super::requests::{self, ENCRYPT};
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::servers::Server;
use crate::servers::cluster::{APP, Nodes};
use crate::subject::Subject;

const CALLER: &str = "production";
const STATEMENTS: usize = 10;

/// Returns a node as called with a JWT and with a login token, of a caller that has a policy.
pub(super) async fn bearers(nodes: &Nodes, node: &Node) -> anyhow::Result<[Server; 2]> {
    let cluster = nodes.cluster();
    callers::with_policy(cluster, CALLER, STATEMENTS)?;
    let jwt = callers::jwt(cluster, CALLER)?;
    let token = callers::login_token(cluster, CALLER).await?;
    Ok([
        Server { name: "JWT", ..nodes.grpc_with_bearer(node, &jwt)? },
        Server { name: "login token", ..nodes.grpc_with_bearer(node, &token)? },
    ])
}

/// Delivers a cluster's audit records to a directory.
pub(super) async fn enable_delivery(nodes: &Nodes) -> anyhow::Result<()> {
    let cluster = nodes.cluster();
    cluster.succeeds(
        "twinkeep --as admin audit enable --replace --bucket file://$PWD/buckets/production",
    )?;
    cluster.until_caught_up().await
}

/// The baseline is the first cluster, which has no delivery, called with a certificate and a role.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let (baseline, nodes) = (gate_pair(bench).await?.ours, bench.start_second_cluster()?);
    let (_, node) = nodes.leader_and_follower().await?;
    let [jwt, token] = bearers(&nodes, &node).await?;
    enable_delivery(&nodes).await?;
    let call = Call::same(ENCRYPT, frame(&requests::encrypt(&nodes.cluster().first_key()?, 1024)));
    let [delivery, jwt, token] =
        [Server { name: "delivery", ..nodes.server(&node, APP)? }, jwt, token]
            .map(|server| Subject::alone(server, call.clone(), baseline.load));
    let [baseline, delivery, jwt, token] = bench
        .compare("Encrypt 1 KiB in production", Effort::Gate, [&baseline, &delivery, &jwt, &token])
        .await?;
    let ratio = delivery.rate / baseline.rate;
    bench.report.add("Encrypt with delivery, to without", ratio, "×", Target::AtLeast(0.92));
    for (credential, measured) in [("a JWT", jwt), ("a login token", token)] {
        let name = format!("Encrypt with {credential}, a policy and delivery");
        let ratio = measured.rate / baseline.rate;
        bench.show(format!("{name}, to a certificate and a role"), ratio, "×");
        bench.show(name, measured.rate, "/s");
    }
    Ok(())
}
