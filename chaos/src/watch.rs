//! Polls the data nodes to find the leader and whether the cluster is healthy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};

use crate::history::{Event, Lead, Recorder};
use crate::load::App;
use crate::plan::{Node, Zone};

/// Time for the cluster to become healthy after the faults end.
const HEALTHY_MAX: Duration = Duration::from_secs(30);
/// Deadline for polling a node that must be up. It is long, so that a busy machine does not look
/// unhealthy.
const SLOW_POLL_MAX: Duration = Duration::from_secs(2);
/// Deadline for polling a node that may be down, and the poll interval.
const POLL_MAX: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Watch {
    clients: Vec<(Node, Client)>,
    leader: Mutex<Option<Node>>,
}

type PollResult = Result<(Node, v1::GetStatusResponse), String>;

impl Watch {
    /// Starts recording leader changes, on this runtime.
    pub(crate) fn start(app: &App, history: Arc<Recorder>) -> anyhow::Result<Arc<Self>> {
        let client = |node| anyhow::Ok((node, app.at(node)?));
        let clients = Node::DATA.into_iter().map(client).collect::<Result<_, _>>()?;
        let watch = Arc::new(Self { clients, leader: Mutex::default() });
        tokio::spawn(Arc::clone(&watch).follow(history));
        Ok(watch)
    }

    pub(crate) fn leader(&self) -> Option<Node> {
        *self.leader.lock()
    }

    /// Waits until five voters follow one leader in sync mode and have caught up, and the data
    /// nodes are unsealed and fresh. Returns the log index that they have reached, or the last
    /// unmet condition.
    pub(crate) async fn until_healthy(&self) -> Result<u64, String> {
        self.until_healthy_since(Instant::now()).await
    }

    /// Undrains a zone, as an operator does after a repair, and then waits like
    /// [`Self::until_healthy`]. After repeated faults, a zone or a former leader would otherwise be
    /// on probation for up to ten minutes. Undraining any zone ends all probations.
    pub(crate) async fn until_recovered(&self) -> Result<u64, String> {
        let began = Instant::now();
        let request = v1::UndrainZoneRequest { zone: Zone::A.to_string(), ..Default::default() };
        for (node, client) in self.clients.iter().cycle() {
            match client.with_deadline(SLOW_POLL_MAX).undrain_zone(request.clone()).await {
                Ok(_) => break,
                Err(_) if began.elapsed() < HEALTHY_MAX => sleep(POLL_INTERVAL / 2).await,
                Err(error) => {
                    self.until_healthy_since(began).await?;
                    return Err(format!("{node} cannot undrain a zone: {error}"));
                }
            }
        }
        self.until_healthy_since(began).await
    }

    async fn until_healthy_since(&self, began: Instant) -> Result<u64, String> {
        let mut mark = None;
        loop {
            let outcome = match check_healthy(self.poll(SLOW_POLL_MAX).await, &mut mark) {
                Ok(mark) => self.are_fresh().await.map(|()| mark),
                missing => missing,
            };
            match outcome {
                Err(_) if began.elapsed() < HEALTHY_MAX => sleep(POLL_INTERVAL / 2).await,
                outcome => return outcome,
            }
        }
    }

    /// A node may have caught up and still be waiting for a lease renewal whose response a fault
    /// dropped.
    async fn are_fresh(&self) -> Result<(), String> {
        for (node, client) in &self.clients {
            let client = client.with_deadline(SLOW_POLL_MAX);
            match client.diagnose(v1::DiagnoseRequest::default()).await {
                Ok(said) if said.state_fresh => {}
                Ok(_) => return Err(format!("{node} has no freshness lease")),
                Err(error) => return Err(format!("{node}: {error}")),
            }
        }
        Ok(())
    }

    async fn follow(self: Arc<Self>, history: Arc<Recorder>) {
        let mut last = None;
        loop {
            let polls: Vec<_> = self.poll(POLL_MAX).await.into_iter().flatten().collect();
            let leader = leader_among(&polls);
            let (node, is_in_sync) =
                (leader.map(|(node, _)| *node), leader.is_some_and(|(_, own)| is_in_sync(own)));
            *self.leader.lock() = node;
            if last.replace((node, is_in_sync)) != Some((node, is_in_sync)) {
                history.add(&Event::Lead(Lead { at: history.now(), node, is_in_sync }));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&self, limit: Duration) -> Vec<PollResult> {
        join_all(self.clients.iter().map(async |(node, client)| {
            let status =
                client.with_deadline(limit).get_status(v1::GetStatusRequest::default()).await;
            status.map(|status| (*node, status)).map_err(|error| format!("{node}: {error}"))
        }))
        .await
    }
}

/// Returns why the cluster is not healthy. The mark is the last log index at the first poll that
/// found a leader.
fn check_healthy(polls: Vec<PollResult>, mark: &mut Option<u64>) -> Result<u64, String> {
    let polls = polls.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (_, leader) = leader_among(&polls).ok_or("no data node leads")?;
    let mark = *mark.get_or_insert(leader.last_log_index);
    if let Some((node, _)) = polls.iter().find(|(_, own)| {
        own.sealed || own.leader_node_id != leader.node_id || own.applied_index < mark
    }) {
        return Err(format!("{node} is sealed, lags or follows another leader"));
    }
    let is_there = |member: &&v1::Member| {
        let has_all =
            member.node_id == leader.node_id || (member.reachable && member.matched_index >= mark);
        member.standing() == v1::Standing::Voter && has_all
    };
    match leader.members.iter().filter(is_there).count() {
        voters if voters != Node::ALL.len() => {
            Err(format!("{voters} voters are reachable and caught up"))
        }
        _ if !is_in_sync(leader) => Err("the zones are not in sync".to_owned()),
        _ => Ok(mark),
    }
}

/// Returns the node that reports itself as the leader; of several, the one with the highest term.
fn leader_among(polls: &[(Node, v1::GetStatusResponse)]) -> Option<&(Node, v1::GetStatusResponse)> {
    polls
        .iter()
        .filter(|(_, own)| own.leader_node_id == own.node_id)
        .max_by_key(|(_, own)| own.term)
}

fn is_in_sync(status: &v1::GetStatusResponse) -> bool {
    status
        .replication
        .as_ref()
        .is_some_and(|replication| replication.mode() == v1::ReplicationMode::Sync)
}
