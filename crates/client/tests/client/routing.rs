//! Read-your-writes, discovery and zone preference.

use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use twinkeep_client::{Client, v1};

use crate::fake::{Behavior, Cluster, Node, hello, until};

#[tokio::test]
async fn requests_carry_the_highest_state_index_seen() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.set_state_index(40);
    two.set_state_index(7);
    let client = cluster.client(&[&one, &two]);
    client.at(&one.address).unwrap().create_key(v1::CreateKeyRequest::default()).await.unwrap();
    client.at(&two.address).unwrap().encrypt(hello()).await.unwrap();
    assert_eq!(two.seen()[0].min_state_index, 40);
    // An older response does not lower the index, and a request may require a higher one.
    assert_eq!(client.state_index(), 40);
    client.encrypt(v1::EncryptRequest { min_state_index: 50, ..hello() }).await.unwrap();
    assert_eq!(one.seen().last().unwrap().min_state_index, 50);
    client.require_state_index(60);
    client.encrypt(hello()).await.unwrap();
    assert_eq!(one.seen().last().unwrap().min_state_index, 60);
    client.any_state().encrypt(hello()).await.unwrap();
    assert_eq!(one.seen().last().unwrap().min_state_index, 0);
}

#[tokio::test]
async fn writes_that_only_one_zone_stores_are_counted() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]);
    for (behavior, count) in [(Behavior::Respond, 0), (Behavior::SingleZone, 1)] {
        node.set_behavior(behavior);
        client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
        client.describe_key(v1::DescribeKeyRequest::default()).await.unwrap();
        assert_eq!(client.single_zone_writes(), count);
    }
}

#[tokio::test]
async fn calls_stay_in_the_local_zone_while_it_is_healthy() {
    let cluster = Cluster::new();
    let nodes: Vec<_> = (0..4).map(|_| cluster.node()).collect();
    let client = cluster.client(&nodes.iter().collect::<Vec<_>>());
    for _ in 0..20 {
        client.encrypt(hello()).await.unwrap();
    }
    let remote = nodes[1].seen().len() + nodes[3].seen().len();
    // One in 64 keeps the other zone warm.
    assert!(remote <= 1, "{remote} of 20");
    assert!(nodes[0].seen().len() >= 5 && nodes[2].seen().len() >= 5);
}

/// The local node is partitioned, and would use keys that were disabled since.
#[tokio::test]
async fn stale_local_node_is_avoided_while_a_remote_node_responds() {
    let cluster = Cluster::new();
    let (local, mut remote) = (cluster.node(), cluster.node());
    let client = cluster.client(&[&local, &remote]);
    local.set_behavior(Behavior::Stale);
    for _ in 0..20 {
        client.encrypt(hello()).await.unwrap();
    }
    // The first call detects the stale node, and one more call tests it each second.
    let stale = local.seen().len();
    assert!((1..10).contains(&stale), "{stale} of 20");
    remote.kill();
    client.encrypt(hello()).await.unwrap();
}

fn view(nodes: &[(&Node, &str)], leader: u64) -> v1::WatchTopologyResponse {
    let endpoints = nodes.iter().zip(1..).map(|((node, zone), node_id)| v1::Endpoint {
        node_id,
        zone: (*zone).to_owned(),
        address: node.address.clone(),
        reachable: true,
        ..Default::default()
    });
    v1::WatchTopologyResponse {
        endpoints: endpoints.collect(),
        leader_node_id: leader,
        state_index: 1,
    }
}

#[tokio::test]
async fn nodes_and_leader_are_discovered() {
    let cluster = Cluster::new();
    let (mut given, other) = (cluster.node(), cluster.node());
    let topology = view(&[(&given, "zone-a"), (&other, "zone-b")], 2);
    given.set_topology(topology.clone());
    other.set_topology(topology);
    let client = cluster.builder(&[&given]).build().unwrap();
    until("the client follows", || given.watchers() == 1).await;
    // The leader is the second node, which the client was not configured with.
    let created = async || {
        client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
        !other.seen().is_empty()
    };
    let started = Instant::now();
    while !created().await {
        assert!(started.elapsed() < Duration::from_secs(5), "the leader was not learnt");
    }

    given.kill();
    client.encrypt(hello()).await.unwrap();
    until("the client follows another node", || other.watchers() == 1).await;
    drop(client);
    until("a dropped client stops watching", || other.watchers() == 0).await;
}

/// Without a backoff, a client with an expired certificate makes two handshakes a second with every
/// node.
#[tokio::test]
async fn refused_client_backs_off_from_watching_the_topology() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let node = cluster.node();
    let counter = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (chain, key) = other.identity();
    let builder = Client::builder().root(cluster.root()).identity(chain, key);
    let _client = builder.endpoint(counter.local_addr().unwrap().to_string()).build().unwrap();
    let mut connections = 0;
    let counting = async {
        loop {
            let (mut local, _) = counter.accept().await.unwrap();
            connections += 1;
            let mut remote = TcpStream::connect(&node.address).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut local, &mut remote).await },
            );
        }
    };
    timeout(Duration::from_secs(4), counting).await.unwrap_err();
    // At once, after one second, and after two more.
    assert!((1..=4).contains(&connections), "{connections}");
}
