//! The cost of KMIP's Locate by name and Get, by the number of a client's objects.

use std::time::Instant;

use anyhow::Context as _;
use twinkeep_kmip::spec::Operation;
use twinkeep_report::{Report, Target};
use twinkeep_tests::Cluster;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, add_client, start_agent};

use super::new_instance;
use crate::load::sample::median;
use crate::servers::cluster::Nodes;
use crate::system::cores;

const FEW: u32 = 1000;
/// Each round reads another object, and the rounds are spread over all objects.
const ROUNDS: u32 = 501;
const LOADERS: u32 = 48;
/// Each is the name of an instance and of a client.
const TENANTS: [&str; 2] = ["few", "many"];

pub(super) async fn run(nodes: &Nodes, many: u32, report: &mut Report) -> anyhow::Result<()> {
    let (cluster, mut entries) = (nodes.cluster(), String::new());
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    for tenant in TENANTS {
        cluster.client("admin")?.create_instance(new_instance(tenant.to_owned())).await?;
        cluster.until_caught_up().await?;
        entries += &add_client(cluster, tenant, tenant)?;
    }
    cluster.until_caught_up().await?;
    let (agent, mut clients) = (start_agent(cluster, "a", &entries)?, Vec::new());
    for (tenant, count) in TENANTS.into_iter().zip([FEW, many]) {
        load(cluster, &agent, tenant, count).await?;
        println!("loaded {count} objects");
        clients.push((Connection::open(cluster, &agent, tenant)?, count));
    }
    let [mut locates, mut gets]: [[Vec<f64>; 2]; 2] = Default::default();
    for round in 0..ROUNDS {
        for (tenant, (client, count)) in clients.iter_mut().enumerate() {
            let (name, sent) = ((round * *count / ROUNDS).to_string(), Instant::now());
            let id = client.locate(&name)?.pop().context("an object is missing")?;
            locates[tenant].push(sent.elapsed().as_secs_f64());
            let sent = Instant::now();
            client.on(&id, Operation::Get, &[])?;
            gets[tenant].push(sent.elapsed().as_secs_f64());
        }
    }
    for (operation, times) in [("Locate", locates), ("Get", gets)] {
        let [small, large] = times.map(median);
        println!("{operation}: {:.2} ms and {:.2} ms", small * 1e3, large * 1e3);
        let name = format!("KMIP {operation}, {many} objects, to {FEW}");
        report.add(name, large / small, "×", Target::AtMost(1.5));
    }
    Ok(())
}

async fn load(cluster: &Cluster, agent: &Agent, tenant: &str, count: u32) -> anyhow::Result<()> {
    let mut loaders = tokio::task::JoinSet::new();
    for first in 0..LOADERS {
        let mut client = Connection::open(cluster, agent, tenant)?;
        let mut numbers = (first..count).step_by(LOADERS as usize);
        loaders.spawn_blocking(move || {
            numbers.try_for_each(|number| client.create(&number.to_string()).map(drop))
        });
    }
    loaders.join_all().await.into_iter().collect()
}
