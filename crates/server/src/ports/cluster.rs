//! Implements cluster administration: status, admission, membership and sealing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;
use twinkeep_core::admission::Approval;
use twinkeep_core::audit::Retention;
use twinkeep_core::clock::{Clock, now_ms};
use twinkeep_core::health::Disk;
use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_core::record::{ClusterRecord, ClusterVersion, CommandKey, Mode, NodeRecord, Record};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_jobs::{Schedule, Supervisor};
use twinkeep_keyring::CommandVerifier;
use twinkeep_pipeline::ports::{
    Admit, Admitted, ClusterControl, ClusterError, Committed, ControlError, ControlPlane,
    Diagnosis, IssueError, LeadershipChange, LeadershipStatus, LogPart, NodeStatus, PeerHealth,
    RaisedVersion, Reached, SavedSnapshot, Stage, Topology, TopologyEndpoint, UnsealProgress,
    UnsealSecret,
};
use twinkeep_pki::{Nodes, pem, trusted_roots};
use twinkeep_raft::{Member, Node};
use twinkeep_state::command::Command;
use twinkeep_storage::StateDb;

use super::control::Control;
use super::diagnosis::Diagnostics;
use super::issuer::{Issuer, requested_key};
use super::log_reader::LogReader;
use super::snapshot_saver::SnapshotSaver;
use crate::admin::removal;
use crate::admin::root_rotation::RootRotation;
use crate::admin::standings::{self, Standings};
use crate::admin::unseal::{SealCause, Unsealer};
use crate::admin::version::Raise;
use crate::identity::{Identity, JoinPass, PinnedPeer};
use crate::node::possession::PossessionChecker;
use crate::node::trail::Trails;

/// A peer that has been silent for longer than this counts as unreachable.
const SILENT_MAX: Duration = Duration::from_secs(1);
/// Timeout for transferring leadership away from a node that is being removed, and the pause
/// between attempts.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How often the topology is polled.
const TOPOLOGY_INTERVAL: Duration = Duration::from_millis(200);

/// Membership and sealing of a data node.
pub(crate) struct Cluster {
    pub(crate) me: NodeId,
    pub(crate) identity: Identity,
    pub(crate) control: Arc<Control>,
    pub(crate) state: Arc<StateDb>,
    pub(crate) issuer: Arc<Issuer>,
    pub(crate) unsealer: Arc<Unsealer>,
    pub(crate) possession: PossessionChecker,
    pub(crate) trails: Trails,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) topology: watch::Receiver<Topology>,
    pub(crate) diagnostics: Diagnostics,
    pub(crate) snapshot_saver: SnapshotSaver,
    pub(crate) log_reader: LogReader,
    pub(crate) root_rotation: Arc<RootRotation>,
}

impl Cluster {
    pub(crate) fn node(&self) -> &Node {
        self.control.node()
    }

    /// Returns the epoch for a caller's command. Read it before waiting for anything, because a
    /// switch of the root key may revoke the caller.
    pub(crate) fn epoch(&self) -> Result<Epoch, ControlError> {
        Ok(self.control.epoch()?)
    }

    fn standings(&self, epoch: Epoch, actor: &CallerName, deadline: Instant) -> Standings {
        let (control, actor) = (Arc::clone(&self.control), actor.clone());
        Standings { me: self.me, control, epoch, actor, deadline }
    }

    /// Transfers leadership away from a node before it is removed. Members ignore a removed leader,
    /// so writes would stall until an election, and permanently if that election needed the removed
    /// node's vote.
    async fn transfer_leadership_before_removal(&self, node: NodeId) -> Result<(), ClusterError> {
        let began = Instant::now();
        loop {
            let status = self.node().status();
            let mut voters = status.members.iter().filter(|member| member.is_voter);
            let has_others = voters.any(|member| member.node != node.get());
            if status.leader != Some(node.get()) || !has_others {
                return Ok(());
            }
            if node != self.me {
                // Only the leader itself can transfer leadership.
                return Err(ControlError::AskLeader(node).into());
            }
            if began.elapsed() > TRANSFER_TIMEOUT {
                return Err(ClusterError::StillLeader(node));
            }
            self.node().step_down("it is being removed").await;
            sleep(TRANSFER_RETRY_INTERVAL).await;
        }
    }

    /// Rejects early an admission that every node would refuse at apply time.
    fn check_approvals(&self, spki_sha256: [u8; 32], admit: &Admit) -> Result<(), ClusterError> {
        let view = self.state.latest();
        let cluster = ClusterRecord::load(&view, &()).map_err(ControlError::Fault)?;
        let cluster = cluster.ok_or(ControlError::NoLeader)?;
        let (role, zone) = (admit.role, admit.zone.clone());
        let order = cluster.admission_order(spki_sha256, role, zone, admit.expires_ms);
        // The replicated clock does not advance while there are no writes. It is advanced before
        // the admission is applied.
        let now_ms = now_ms(&view).map_err(ControlError::Fault)?.max(self.clock.unix_ms());
        Ok(order.check(&admit.approvals, &cluster, now_ms, &CommandVerifier)?)
    }

    /// Creates the join pass of an admitted node.
    fn pass(&self, node: NodeId, admit: &Admit) -> Result<String, ClusterError> {
        let view = self.state.latest();
        let key = requested_key(&admit.csr_pem).map_err(request_error)?;
        let cluster = ClusterRecord::load(&view, &()).map_err(ControlError::Fault)?;
        let cluster = cluster.ok_or(ControlError::NoLeader)?;
        let members = NodeRecord::all(&view).map_err(ControlError::Fault)?;
        let members = members.into_iter().filter(|node| node.standing != Standing::Removed);
        let roots = trusted_roots::<Nodes>(&view, &cluster).map_err(ControlError::Fault)?;
        let pass = JoinPass {
            identity: self.identity.for_joining_node(node).trusting(&cluster),
            certificate: self.issuer.certify_node(&view, &key, node).map_err(request_error)?,
            node_root: pem::certificates(&roots),
            peers: members.map(|node| PinnedPeer::of(&node)).collect(),
        };
        pass.to_toml().map_err(|error| ClusterError::Failed(error.into()))
    }
}

fn peer_health(member: &Member, heard: bool) -> PeerHealth {
    let reachable = heard || member.silent_for.is_some_and(|silence| silence <= SILENT_MAX);
    let Member { is_voter, matched_index, snapshot_percent, .. } = *member;
    PeerHealth { reachable, is_voter, matched_index, is_slow: member.lags(), snapshot_percent }
}

pub(crate) fn request_error(error: IssueError) -> ClusterError {
    match error {
        IssueError::Sealed => ControlError::Sealed.into(),
        IssueError::BadRequest(why) => ClusterError::BadRequest(why),
        error => ClusterError::Failed(error.into()),
    }
}

#[tonic::async_trait]
impl ClusterControl for Cluster {
    fn exchange_reports(&self, own: bytes::Bytes) -> Vec<(NodeId, bytes::Bytes)> {
        /// Two hello intervals, so that one late response does not remove a node from DNS.
        const AGE_MAX: Duration = Duration::from_millis(2200);
        let node = self.control.node();
        node.publish(own);
        // The witness serves no callers, and a report from it that claims otherwise is not trusted.
        let records = node.roster().records();
        let data_node = |id| {
            records.values().find(|record| record.id.get() == id && record.role == NodeRole::Data)
        };
        node.reports(AGE_MAX)
            .into_iter()
            .filter_map(|(id, report)| Some((data_node(id)?.id, report)))
            .collect()
    }

    fn status(&self) -> NodeStatus {
        let status = self.node().status();
        NodeStatus {
            node: self.me,
            leader: status.leader.and_then(|id| NodeId::new(id).ok()),
            term: status.term,
            last_log_index: status.last_index.unwrap_or(0),
            committed_index: status.committed_index.unwrap_or(0),
            sealed: self.unsealer.is_sealed(),
            software_version: env!("CARGO_PKG_VERSION"),
            health: self.node().health(),
        }
    }

    fn is_sealed(&self) -> bool {
        self.unsealer.is_sealed()
    }

    fn peers(&self) -> BTreeMap<NodeId, PeerHealth> {
        let status = self.node().status();
        let leader = status.leader;
        let health = status.members.into_iter().filter_map(|member| {
            let node = NodeId::new(member.node).ok()?;
            // A follower receives its leader's heartbeats, and forgets the leader after an election
            // timeout of silence.
            let heard = node == self.me || leader == Some(member.node);
            Some((node, peer_health(&member, heard)))
        });
        health.collect()
    }

    fn diagnose(&self) -> Diagnosis {
        self.diagnostics.diagnose(self.node())
    }

    fn topology(&self) -> watch::Receiver<Topology> {
        self.topology.clone()
    }

    async fn admit(
        &self,
        actor: &CallerName,
        node: Admit,
        deadline: Instant,
    ) -> Result<Admitted, ClusterError> {
        let epoch = self.epoch()?;
        let key = requested_key(&node.csr_pem).map_err(request_error)?;
        // A sealed node could record the admission and then fail to issue the certificate.
        self.issuer.nodes(&self.state.latest()).map_err(request_error)?;
        let spki_sha256 = key.sha256();
        self.check_approvals(spki_sha256, &node)?;
        let (role, zone, expires_ms) = (node.role, node.zone.clone(), node.expires_ms);
        let approvals = node.approvals.clone();
        let command = Command::AdmitNode { spki_sha256, role, zone, expires_ms, approvals };
        let (applied, reached) = self.control.command(epoch, actor, command, deadline).await?;
        let Applied::Admission(admission) = applied else {
            return Err(ClusterError::Failed("an admission returned an unexpected result".into()));
        };
        let pass = self.pass(admission.node, &node)?;
        Ok(Admitted { node: admission.node, expires_ms: admission.expires_ms, pass, reached })
    }

    async fn promote(
        &self,
        actor: &CallerName,
        nodes: &[NodeId],
        deadline: Instant,
    ) -> Result<Committed, ClusterError> {
        let epoch = self.epoch()?;
        for node in nodes {
            let record = standings::record(&self.control, *node)?;
            let reports = self.node().health().reports;
            if reports.get(&node.get()).is_some_and(|report| report.disk == Disk::Hung) {
                let why = "its disk hangs; fix the disk, or remove the node".into();
                return Err(ClusterError::NotReady { node: *node, why });
            }
            // The cluster would rely on a sealed voter that cannot take over as leader.
            if record.role == NodeRole::Data && *node != self.me {
                self.possession.check(&record).await?;
            }
        }
        self.standings(epoch, actor, deadline).set(nodes, Standing::Voter).await
    }

    async fn deliver_trail(&self, node: NodeId, deadline: Instant) -> Result<(), String> {
        self.trails.deliver(node, deadline).await.map_err(|error| format!("{error:#}"))
    }

    async fn remove(
        &self,
        actor: &CallerName,
        node: NodeId,
        deadline: Instant,
    ) -> Result<Committed, ClusterError> {
        let epoch = self.epoch()?;
        let record = NodeRecord::load(&self.state.latest(), &node).map_err(ControlError::Fault)?;
        if record.is_some_and(|record| record.standing == Standing::Removed) {
            // A retry after a lost response: the node is already removed.
            let outcome = Outcome::Applied(Applied::Nodes(Vec::new()));
            let reached = self.control.acknowledged(deadline).await?;
            if node != self.me {
                // The node may still be in the Raft membership if the first call was interrupted.
                let followed = self.node().wait_membership_reconciled(deadline.into()).await;
                followed.map_err(|_| ControlError::Unknown)?;
            }
            return Ok(Committed { outcome, reached });
        }
        removal::check(self.node(), self.me, node).await?;
        self.transfer_leadership_before_removal(node).await?;
        // A caller that disconnects must not leave the node demoted, but still serving.
        let removal = tokio::spawn(self.standings(epoch, actor, deadline).remove(node));
        removal.await.map_err(|_| ControlError::Unknown)?
    }

    async fn change_leadership(
        &self,
        actor: &CallerName,
        change: LeadershipChange,
        deadline: Instant,
    ) -> Result<LeadershipStatus, ClusterError> {
        self.make_leadership_change(actor, &change, deadline).await
    }

    async fn raise_version(
        &self,
        actor: &CallerName,
        to: Option<ClusterVersion>,
        retention: Option<Retention>,
        deadline: Instant,
    ) -> Result<RaisedVersion, ClusterError> {
        Raise { control: &self.control, me: self.me, actor, to, retention, deadline }.run().await
    }

    async fn stage_root(
        &self,
        actor: &CallerName,
        stage: Stage,
        deadline: Instant,
    ) -> Result<Reached, ClusterError> {
        self.root_rotation.stage(actor, stage, deadline).await
    }

    async fn switch_root(
        &self,
        actor: &CallerName,
        confirmations: Vec<Approval>,
        without: &[NodeId],
        deadline: Instant,
    ) -> Result<Reached, ClusterError> {
        self.root_rotation.switch(actor, confirmations, without, deadline).await
    }

    fn staged_root(&self) -> Option<CommandKey> {
        self.root_rotation.custody.staged_key()
    }

    async fn save_snapshot(&self, deadline: Instant) -> Result<SavedSnapshot, ClusterError> {
        self.snapshot_saver.start(deadline).await
    }

    async fn read_log(
        &self,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<LogPart, ClusterError> {
        self.log_reader.read(after, deadline).await
    }

    async fn unseal(&self, secret: UnsealSecret) -> Result<UnsealProgress, ClusterError> {
        self.unsealer.offer_async(secret).await
    }

    fn forget_shares(&self) -> UnsealProgress {
        self.unsealer.forget_shares()
    }

    async fn seal(&self) -> Result<(), ClusterError> {
        self.unsealer.seal(SealCause::Operator);
        Ok(())
    }

    async fn save_seal(&self) -> Result<(), ClusterError> {
        self.unsealer.save_seal().await
    }

    fn seal_status(&self) -> twinkeep_proto::v1::SealStatus {
        self.unsealer.status()
    }
}

/// Publishes topology changes until the node stops. Watch streams then end, which is required
/// because the server waits for every call before it closes.
pub(crate) fn watch_topology(
    node: Node,
    me: NodeId,
    jobs: &Supervisor,
    stop: CancellationToken,
) -> watch::Receiver<Topology> {
    let (sender, receiver) = watch::channel(topology(&node, me, &mut None));
    jobs.spawn("topology", Schedule::Periodic, move || {
        let (node, sender, stop) = (node.clone(), sender.clone(), stop.clone());
        async move {
            let (mut tick, mut leads_since) = (interval(TOPOLOGY_INTERVAL), None);
            while !sender.is_closed() && stop.run_until_cancelled(tick.tick()).await.is_some() {
                let now = topology(&node, me, &mut leads_since);
                sender.send_if_modified(|current| {
                    let changed = *current != now;
                    *current = now;
                    changed
                });
            }
        }
    });
    receiver
}

fn topology(node: &Node, me: NodeId, leads_since: &mut Option<Instant>) -> Topology {
    let status = node.status();
    *leads_since =
        (status.leader == Some(me.get())).then(|| leads_since.unwrap_or_else(Instant::now));
    let mode = node.replication().applied().borrow().mode.clone();
    // A new leader has no time of silence for a node that it has never heard from.
    let may_yet_respond = |record: &NodeRecord| {
        let is_degraded =
            matches!(&mode, Mode::Degraded { zone } if *zone == record.placement.zone);
        leads_since.is_none_or(|since| !is_degraded && since.elapsed() <= SILENT_MAX)
    };
    // Only the leader hears from every node. Followers report all nodes as reachable.
    let silent: BTreeMap<u64, Duration> =
        status.members.iter().filter_map(|m| Some((m.node, m.silent_for?))).collect();
    let records = node.roster().records();
    let leadership = node.replication().applied().borrow().leadership.clone();
    let data_nodes = records
        .values()
        .filter(|record| record.role == NodeRole::Data && record.standing != Standing::Removed);
    let endpoints = data_nodes.map(|record| TopologyEndpoint {
        node: record.id,
        zone: record.placement.zone.clone(),
        address: record.placement.client_address,
        reachable: record.id == me
            || match silent.get(&record.id.get()) {
                Some(silence) => *silence <= SILENT_MAX,
                None => may_yet_respond(record),
            },
        draining: leadership.is_drained(&record.placement.zone),
    });
    Topology {
        endpoints: endpoints.collect(),
        leader: status.leader.and_then(|id| NodeId::new(id).ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_whose_disk_hung_before_the_election_is_slow() {
        let member = Member {
            node: 1,
            is_voter: true,
            matched_index: None,
            silent_for: None,
            is_slow: true,
            is_left_out: true,
            snapshot_percent: None,
            applied_index: None,
            clock_ahead_ms: None,
            version: None,
            peer_status: None,
        };
        let health = peer_health(&member, false);
        assert!(health.is_slow && !health.reachable);
    }
}
