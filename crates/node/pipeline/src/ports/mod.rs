//! The traits through which the handlers reach Raft, storage and keys, without depending on them.
//!
//! | file          | trait             | gives                                                   |
//! |---------------|-------------------|---------------------------------------------------------|
//! | `control.rs`  | [`ControlPlane`]  | the replicated state, and changes to it                 |
//! | `custody.rs`  | [`KeyCustody`]    | sealing and opening records under the instances' keys   |
//! | `cluster.rs`  | [`ClusterControl`]| this node, the other nodes, membership, sealing         |
//! | `hsms.rs`     | [`Hsms`]          | the HSM clusters of hardware instances                  |
//! | `databases.rs`| [`Databases`]     | the databases whose passwords secrets rotate            |
//! | `issuer.rs`   | [`CallerIssuer`]  | certificates for callers                                |
//!
//! The server implements the traits, and the tests of this crate implement them in memory.
//! [`Ports`] bundles the implementations with [`Backends`], which selects an instance's key
//! backend, with the [`InstanceTable`], and with the audit log, which is [`twinkeep_audit::Log`]
//! itself.

mod backends;
mod cluster;
mod control;
mod custody;
mod databases;
mod hsms;
mod instance_table;
mod issuer;
mod proxies;
mod scan_threads;

use std::fmt;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use twinkeep_audit::Log;
use twinkeep_core::clock::Clock;

pub use backends::Backends;
pub use backends::{Backend, check_connected, check_hardware};
pub use cluster::{
    Admit, Admitted, Certificate, ClusterControl, Diagnosis, LeadershipChange, LeadershipStatus,
    LogPart, NodeStatus, PeerDiagnosis, PeerHealth, RaisedVersion, SavedSnapshot, SavingFailed,
    Stage, Topology, TopologyEndpoint, UnsealProgress, UnsealSecret,
};
pub use control::{
    Committed, ControlPlane, Freshness, Laggard, Leader, Reached, ReplicationStatus,
};
pub use custody::KeyCustody;
pub use databases::driver;
pub use databases::{DatabaseSession, Databases};
pub use hsms::Hsms;
pub use instance_table::InstanceSet;
pub use instance_table::InstanceTable;
pub use issuer::{CallerIssuer, Issued};
pub use proxies::Proxies;
pub use scan_threads::ScanThreads;

pub use crate::error::{ClusterError, ControlError, CustodyError, IssueError};

/// Everything that the services need from outside.
#[derive(Clone)]
pub struct Ports {
    /// The replicated state.
    pub control: Arc<dyn ControlPlane>,
    /// Its instances, decoded.
    pub instances: Arc<InstanceTable>,
    /// Sealing and opening records.
    pub custody: Arc<dyn KeyCustody>,
    /// Where keys live and are used.
    pub backends: Backends,
    /// This node and the others.
    pub cluster: Arc<dyn ClusterControl>,
    /// The audit log.
    pub audit: Arc<Log>,
    /// Delivery of that log to buckets.
    pub delivery: Arc<twinkeep_delivery::Delivery>,
    /// Certificates for callers.
    pub issuer: Arc<dyn CallerIssuer>,
    /// The databases of rotating secrets.
    pub databases: Arc<dyn Databases>,
    /// Which destinations the node may connect to.
    pub outbound: Arc<twinkeep_outbound::Guard>,
    /// The port of the node's HTTPS listener, if it has one.
    pub https_port: Option<u16>,
    /// The node's clocks.
    pub clock: Arc<dyn Clock>,
    /// Memory for cached keys: their records, versions, aliases and decrypted material.
    pub key_cache_bytes: usize,
    /// Memory for cached secrets: their records and encrypted values.
    pub secret_cache_bytes: usize,
    /// Where lists, searches and reports run. Without threads, they run in place.
    pub scan_threads: Option<Arc<ScanThreads>>,
    /// Cancelled when the node stops. Streams then end, and unary calls run to completion.
    pub stop: CancellationToken,
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ports").finish_non_exhaustive()
    }
}
