//! The Rust client and the agent keep their credentials valid. `clients/python/tests` has the same
//! checks for Python.

mod files;
mod instances;
mod logins;

use std::fs;

use twinkeep_client::{Builder, Client, v1};
use twinkeep_tests::Cluster;
use twinkeep_tests::agent::Agent;

use super::kmip::{assert_fails, monitoring, until_metric};

/// Returns a builder without a credential, whose deadline suits a busy machine.
fn builder(cluster: &Cluster) -> Builder {
    let builder = Client::builder().root_file(cluster.path("callers/endpoint-root.pem"));
    let builder = builder.crypto_deadline(std::time::Duration::from_secs(30));
    cluster.data_nodes().fold(builder, |builder, node| {
        builder.endpoint_in(&node.zone, node.client_address.to_string())
    })
}

fn encrypt_request(key_id: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { key_id: key_id.into(), plaintext: "text".into(), ..Default::default() }
}

/// Starts an agent. `rest` continues its `[cluster]` section.
fn start_agent(cluster: &Cluster, rest: &str) -> anyhow::Result<Agent> {
    let nodes =
        cluster.data_nodes().map(|node| format!("{{ address = '{}' }}", node.client_address));
    let config = format!(
        "[monitoring]\nlisten = '127.0.0.1:0'\n[cluster]\nendpoints = [{}]\nroot = \
         'callers/endpoint-root.pem'\n{rest}",
        nodes.collect::<Vec<_>>().join(", ")
    );
    fs::write(cluster.path("agent.toml"), config)?;
    Agent::start(cluster.path("agent.toml"))
}
