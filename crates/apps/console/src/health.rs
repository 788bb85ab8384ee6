//! What the overview shows of a cluster.

use twinkeep_client::v1;
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::verdict::Verdict;

/// A cluster's condition.
#[derive(Debug)]
pub struct Health {
    /// What works right now.
    pub verdict: Verdict,
    /// The replication mode.
    pub replication: Mode,
    /// Whether all its data nodes are in one zone.
    pub is_single_zone: bool,
    /// The replicated cluster version.
    pub cluster_version: u32,
    /// The name of the timing profile.
    pub timing_profile: String,
    /// Control writes and reads per second, for each instance and then for each caller.
    pub rate_limits: [[Option<u32>; 2]; 2],
    /// How the cluster is backed up.
    pub backup: Backup,
    /// The zones, including the witness's.
    pub zones: Vec<Zone>,
    /// What each further loss would cause.
    pub losses: Vec<Loss>,
    /// Warnings, then notes.
    pub findings: Vec<Finding>,
    /// The recent traffic of each node that responded.
    pub traffic: Vec<Vec<v1::TrafficInterval>>,
}

/// The state of the cluster's backup.
#[derive(Debug)]
pub enum Backup {
    /// No snapshots are scheduled.
    Unscheduled,
    /// A restore has paused the schedule.
    Paused,
    /// Only snapshots are saved.
    Snapshots,
    /// The log is shipped too, but the snapshot to replay it on is not in the bucket yet.
    AwaitsSnapshot,
    /// The log is shipped too.
    Continuous {
        /// How far the bucket is behind, as text.
        lag: String,
        /// Whether uploads work and the lag is within its limit.
        is_healthy: bool,
    },
}

/// A zone.
#[derive(Debug)]
pub struct Zone {
    /// Its name.
    pub name: String,
    /// The range of its vSwitch.
    pub cidr: String,
    /// Its members.
    pub nodes: Vec<Node>,
}

/// A member.
#[derive(Debug)]
pub struct Node {
    /// Its id.
    pub id: u64,
    /// Its name; may be empty.
    pub name: String,
    /// Its part in Raft.
    pub role: Role,
    /// Its client address, or a witness's peer address.
    pub address: String,
    /// Whether it works.
    pub state: State,
}

/// A member's part in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The leader.
    Leader,
    /// Another voting data node.
    Follower,
    /// A data node without a vote.
    Learner,
    /// A voter without keys.
    Witness,
}

/// Whether a member works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// It works.
    Up,
    /// It responds, but is sealed.
    Sealed,
    /// It responds, but waits for peer confirmation of its disk.
    Unconfirmed,
    /// It does not respond.
    Unreachable,
    /// No node that responded knows.
    Unknown,
}

/// The effect of one more loss.
#[derive(Debug)]
pub struct Loss {
    /// What would be lost.
    pub what: Lost,
    /// Whether all keys would stay usable, at least for their grace period.
    pub keys: bool,
    /// Whether writes would continue.
    pub writes: bool,
    /// Whether every acknowledged write would be kept.
    pub durable: bool,
}

/// A part of the cluster that may fail.
#[derive(Debug)]
pub enum Lost {
    /// One node, whichever it is.
    AnyNode,
    /// The node with this name or id.
    Node(String),
    /// A data zone.
    Zone(String),
    /// The witness.
    Witness,
    /// A data zone together with the witness.
    ZoneAndWitness(String),
}

/// A finding of `twinkeep doctor`.
#[derive(Debug, Clone, Default)]
pub struct Finding {
    /// Its kind, as in the JSON output.
    pub code: &'static str,
    /// Whether it needs action.
    pub is_warning: bool,
    /// The affected instances, by id or name.
    pub instances: Vec<String>,
    /// The name or id of the node that is the grammatical subject of `statement`, if that has none.
    pub subject: Option<String>,
    /// What was found.
    pub statement: String,
    /// A node's error, which continues `statement`; may be empty.
    pub detail: String,
    /// What to do; may be empty.
    pub action: String,
    /// The page and section of the documentation that say more.
    pub reference: Option<(&'static str, &'static str)>,
}
