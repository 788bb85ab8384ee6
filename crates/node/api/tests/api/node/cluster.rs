//! A cluster of one node that says what it is asked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::record::{ClusterVersion, CommandKey};
use twinkeep_core::recovery::LastEntry;
use twinkeep_core::timing::TimingProfile;
use twinkeep_pipeline::ports::{
    Admit, Admitted, Certificate, ClusterControl, ClusterError, Committed, ControlError,
    ControlPlane as _, Diagnosis, LeadershipChange, LeadershipStatus, LogPart, NodeStatus,
    PeerDiagnosis, PeerHealth, RaisedVersion, Reached, SavedSnapshot, Stage, Topology,
    TopologyEndpoint, UnsealProgress, UnsealSecret,
};
use twinkeep_state::command::Command;

use super::{CLUSTER, MemoryControl, START_MS, TestClock, TestCustody};

pub(crate) struct FakeCluster {
    pub(super) custody: Arc<TestCustody>,
    pub(super) control: Arc<MemoryControl>,
    /// The staged root key that this node holds. A restart would clear it.
    pub(crate) staged: Mutex<Option<CommandKey>>,
    pub(crate) topology: watch::Sender<Topology>,
    /// The last entry that is in neither the log nor the backlog.
    pub(crate) purged: AtomicU64,
    /// Whether reads of the log never return.
    pub(crate) is_log_stuck: AtomicBool,
    clock: Arc<TestClock>,
}

impl FakeCluster {
    pub(crate) fn new(
        custody: Arc<TestCustody>,
        control: Arc<MemoryControl>,
        clock: Arc<TestClock>,
    ) -> Self {
        let endpoint = TopologyEndpoint {
            node: NodeId::FIRST,
            zone: "zone-a".parse().unwrap(),
            address: "127.0.1.11:7101".parse().unwrap(),
            reachable: true,
            draining: false,
        };
        let topology = Topology { endpoints: vec![endpoint], leader: Some(NodeId::FIRST) };
        Self {
            custody,
            control,
            staged: Mutex::default(),
            topology: watch::Sender::new(topology),
            purged: AtomicU64::new(0),
            is_log_stuck: AtomicBool::new(false),
            clock,
        }
    }

    fn progress(&self) -> UnsealProgress {
        let sealed = self.custody.is_sealed();
        UnsealProgress { sealed, shares_given: 0, shares_needed: 1 }
    }

    fn no_node(&self, node: NodeId) -> Committed {
        let reached = Reached { index: self.control.applied_index(), durability: None };
        Committed { outcome: Outcome::Refused(Refusal::NoNode(node)), reached }
    }
}

#[tonic::async_trait]
impl ClusterControl for FakeCluster {
    fn exchange_reports(&self, _: bytes::Bytes) -> Vec<(NodeId, bytes::Bytes)> {
        Vec::new()
    }

    fn status(&self) -> NodeStatus {
        let index = self.control.applied_index();
        NodeStatus {
            node: NodeId::FIRST,
            leader: Some(NodeId::FIRST),
            term: 1,
            last_log_index: index,
            committed_index: index,
            sealed: self.custody.is_sealed(),
            software_version: "0.0.0-test",
            health: Default::default(),
        }
    }

    fn is_sealed(&self) -> bool {
        self.custody.is_sealed()
    }

    async fn raise_version(
        &self,
        _: &CallerName,
        to: Option<ClusterVersion>,
        _: Option<twinkeep_core::audit::Retention>,
        _: Instant,
    ) -> Result<RaisedVersion, ClusterError> {
        let reached = Reached { index: self.control.applied_index(), durability: None };
        let to = to.unwrap_or(ClusterVersion::NEWEST);
        Ok(RaisedVersion { from: ClusterVersion(26), to, reached })
    }

    async fn stage_root(
        &self,
        actor: &CallerName,
        stage: Stage,
        _: Instant,
    ) -> Result<Reached, ClusterError> {
        self.stage(actor, stage)
    }

    async fn switch_root(
        &self,
        actor: &CallerName,
        confirmations: Vec<Approval>,
        _: &[NodeId],
        _: Instant,
    ) -> Result<Reached, ClusterError> {
        self.switch(actor, confirmations)
    }

    fn staged_root(&self) -> Option<CommandKey> {
        self.staged.lock().clone()
    }

    async fn save_snapshot(&self, _: Instant) -> Result<SavedSnapshot, ClusterError> {
        if self.custody.is_sealed() {
            return Err(ControlError::Sealed.into());
        }
        let pieces = ["the ", "file"].map(|piece| Ok(Bytes::from_static(piece.as_bytes())));
        Ok(SavedSnapshot {
            cluster: CLUSTER,
            incarnation: Incarnation::FIRST,
            index: self.control.applied_index(),
            saved_ms: self.clock.unix_ms(),
            root: self.label(),
            bytes: 8,
            data: stream::iter(pieces).boxed(),
        })
    }

    async fn read_log(&self, after: Option<u64>, _: Instant) -> Result<LogPart, ClusterError> {
        if self.custody.is_sealed() {
            return Err(ControlError::Sealed.into());
        }
        if self.is_log_stuck.load(Ordering::Relaxed) {
            return std::future::pending().await;
        }
        let last = self.control.applied_index();
        let after = after.filter(|after| *after >= self.purged.load(Ordering::Relaxed));
        let after = after.unwrap_or(last);
        Ok(LogPart {
            epoch: self.control.epoch().unwrap(),
            root: self.label(),
            key: [7; 32],
            after,
            last,
            has_changes: self.control.last_change.load(Ordering::Relaxed) > after,
            complete_ms: Some(self.clock.unix_ms()),
            payload: b"the entries".to_vec(),
        })
    }

    fn peers(&self) -> BTreeMap<NodeId, PeerHealth> {
        BTreeMap::new()
    }

    fn diagnose(&self) -> Diagnosis {
        let ms = Duration::from_millis;
        Diagnosis {
            job_problems: Vec::new(),
            erasure_waits_for: None,
            operator_key_files: Vec::new(),
            mounts: Vec::new(),
            unix_ms: START_MS,
            virtual_machine: true,
            timing_profile: TimingProfile::Default,
            heartbeat: ms(50),
            election_min: ms(150),
            election_max: ms(300),
            log_syncs: 1024,
            log_sync_p99: ms(7),
            disk: Some((100, 40)),
            peers: vec![PeerDiagnosis {
                node: NodeId::new(2).unwrap(),
                read_ago: ms(900),
                round_trip: ms(1),
                clock_ahead_ms: -12,
                timing_profile: TimingProfile::Default,
                sealed: true,
                software_version: "0.0.0-test".to_owned(),
                machine: None,
            }],
            certificates: vec![Certificate { kind: "node", not_after_unix: START_MS / 1000 }],
            endpoint_generation: 0,
            log_end: Some(LastEntry { term: 3, leader: 1, index: 77 }),
            takes_part: true,
            public_key: vec![4; 91],
            settings: Vec::new(),
        }
    }

    fn topology(&self) -> watch::Receiver<Topology> {
        self.topology.subscribe()
    }

    async fn admit(
        &self,
        actor: &CallerName,
        node: Admit,
        _: Instant,
    ) -> Result<Admitted, ClusterError> {
        let command = Command::AdmitNode {
            spki_sha256: [6; 32],
            role: node.role,
            zone: node.zone,
            expires_ms: node.expires_ms,
            approvals: node.approvals,
        };
        let committed = self.control.apply(Some(actor.as_str()), command);
        match committed.outcome {
            Outcome::Applied(Applied::Admission(admission)) => Ok(Admitted {
                node: admission.node,
                expires_ms: admission.expires_ms,
                pass: "pass".to_owned(),
                reached: committed.reached,
            }),
            Outcome::Applied(other) => panic!("{other:?}"),
            Outcome::Refused(refusal) => Err(refusal.into()),
        }
    }

    async fn promote(
        &self,
        _: &CallerName,
        nodes: &[NodeId],
        _: Instant,
    ) -> Result<Committed, ClusterError> {
        Ok(self.no_node(nodes[0]))
    }

    async fn deliver_trail(&self, _: NodeId, _: Instant) -> Result<(), String> {
        Err("it does not respond".to_owned())
    }

    async fn remove(
        &self,
        _: &CallerName,
        node: NodeId,
        _: Instant,
    ) -> Result<Committed, ClusterError> {
        Ok(self.no_node(node))
    }

    async fn change_leadership(
        &self,
        actor: &CallerName,
        change: LeadershipChange,
        _: Instant,
    ) -> Result<LeadershipStatus, ClusterError> {
        let (mut to, expected) = Leadership::read(&*self.control.view()).unwrap();
        match change {
            LeadershipChange::Drain(zone) => to.drained = Some(zone),
            LeadershipChange::Undrain(_) => to.drained = None,
            LeadershipChange::Prefer(zone) => to.preferred = zone,
        }
        let command = Command::SetLeadership { to, expected };
        let Committed { outcome, reached } = self.control.apply(Some(actor.as_str()), command);
        match outcome {
            Outcome::Applied(_) => {
                Ok(LeadershipStatus { leader: Some(NodeId::FIRST), moved: true, reached })
            }
            Outcome::Refused(refusal) => Err(refusal.into()),
        }
    }

    async fn unseal(&self, secret: UnsealSecret) -> Result<UnsealProgress, ClusterError> {
        match secret {
            UnsealSecret::Share(text) if text.as_str() == "right" => self.custody.unseal(),
            UnsealSecret::Share(_) => {
                return Err(ClusterError::BadUnsealSecret(
                    "not a share of this cluster".to_owned(),
                ));
            }
            UnsealSecret::Passphrase(_) => {
                return Err(ClusterError::NoSuchSeal { what: "a passphrase" });
            }
        }
        Ok(self.progress())
    }

    fn forget_shares(&self) -> UnsealProgress {
        self.progress()
    }

    async fn save_seal(&self) -> Result<(), ClusterError> {
        Ok(())
    }

    fn seal_status(&self) -> twinkeep_proto::v1::SealStatus {
        twinkeep_proto::v1::SealStatus::default()
    }

    async fn seal(&self) -> Result<(), ClusterError> {
        self.custody.seal();
        Ok(())
    }
}
