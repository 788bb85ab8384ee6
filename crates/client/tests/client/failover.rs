//! A zone dies or becomes unresponsive under load, and no call may fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use twinkeep_client::{Client, v1};

use crate::fake::{Behavior, Cluster, Node, hello, until};

/// Makes calls from eight tasks until it is stopped, and records each call's duration.
struct Load {
    tasks: JoinSet<Vec<(Instant, Duration)>>,
    stop: Arc<AtomicBool>,
    completed: Arc<AtomicUsize>,
}

impl Load {
    fn on(client: &Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let completed = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for _ in 0..8 {
            let (client, stop) = (client.clone(), Arc::clone(&stop));
            let completed = Arc::clone(&completed);
            tasks.spawn(async move {
                let mut times = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let started = Instant::now();
                    client.encrypt(hello()).await.expect("no call may fail");
                    times.push((started, started.elapsed()));
                    completed.fetch_add(1, Ordering::Relaxed);
                    sleep(Duration::from_millis(2)).await;
                }
                times
            });
        }
        Self { tasks, stop, completed }
    }

    /// Waits until this many more calls have succeeded.
    async fn advance(&self, calls: usize) {
        let goal = self.completed.load(Ordering::Relaxed) + calls;
        until("calls stopped succeeding", || self.completed.load(Ordering::Relaxed) >= goal).await;
    }

    async fn end(self) -> Vec<(Instant, Duration)> {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.concat()
    }
}

fn four(cluster: &Cluster) -> Vec<Node> {
    (0..4).map(|_| cluster.node()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_zone_fails_no_call() {
    let cluster = Cluster::new();
    let mut nodes = four(&cluster);
    let client = cluster.hedging_client(&nodes.iter().collect::<Vec<_>>(), Duration::ZERO);
    let load = Load::on(&client);
    load.advance(500).await;
    // Nodes 0 and 2 are in the local zone.
    nodes[0].kill();
    nodes[2].kill();
    load.advance(1000).await;
    client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
    load.end().await;
    assert!(!nodes[1].seen().is_empty() && !nodes[3].seen().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_zone_fails_no_call_and_is_soon_avoided() {
    let cluster = Cluster::new();
    let nodes = four(&cluster);
    let client = cluster.hedging_client(&nodes.iter().collect::<Vec<_>>(), Duration::ZERO);
    let load = Load::on(&client);
    load.advance(500).await;
    nodes[0].set_behavior(Behavior::Hang);
    nodes[2].set_behavior(Behavior::Hang);
    let silent_since = Instant::now();
    load.advance(3000).await;
    let calls = load.end().await;

    let after: Vec<_> = calls.iter().filter(|(started, _)| *started >= silent_since).collect();
    let slow = after.iter().filter(|(_, took)| *took > Duration::from_millis(200)).count();

    assert!(slow * 50 < after.len(), "{slow} of {} calls were slow", after.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_comes_back_is_used_again() {
    let cluster = Cluster::new();
    let nodes = four(&cluster);
    let client = cluster.hedging_client(&nodes.iter().collect::<Vec<_>>(), Duration::ZERO);
    let load = Load::on(&client);
    nodes[0].refuses(tonic::Code::Unavailable);
    nodes[2].refuses(tonic::Code::Unavailable);
    sleep(Duration::from_millis(500)).await;
    nodes[0].set_behavior(Behavior::Respond);
    nodes[2].set_behavior(Behavior::Respond);
    let started = Instant::now();
    loop {
        nodes.iter().for_each(Node::clear_seen);
        sleep(Duration::from_millis(300)).await;
        let local = nodes[0].seen().len() + nodes[2].seen().len();
        let remote = nodes[1].seen().len() + nodes[3].seen().len();
        if local > 10 * remote {
            break;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "{local} local, {remote} remote");
    }
    load.end().await;
}
