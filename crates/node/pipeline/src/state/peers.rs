//! The health and load that data nodes report to each other about once a second. None of it is
//! replicated.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::RwLock;
use twinkeep_core::id::NodeId;
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::state::{Fault, Read};

/// Most entries of each list in a report. Reports share a connection with heartbeats.
pub const ENTRIES_MAX: usize = 512;

/// One node's report. The witness sends an empty one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    /// Whether it serves keys.
    #[prost(bool, tag = "1")]
    pub is_serving: bool,
    /// Whether it holds a freshness lease.
    #[prost(bool, tag = "2")]
    pub is_fresh: bool,
    /// Ids of the instances whose HSM or proxy it reaches.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub hsms: Vec<Bytes>,
    /// Its busiest instances among those with a QPS quota.
    #[prost(message, repeated, tag = "4")]
    pub demand: Vec<Demand>,
}

/// The load of one instance on one node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Demand {
    /// The instance's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub instance: Bytes,
    /// Operations requested per second.
    #[prost(uint32, tag = "2")]
    pub rate: u32,
}

/// This node among the others.
pub struct Peers {
    /// This node.
    pub me: NodeId,
    /// Whether this node serves keys.
    pub is_serving: AtomicBool,
    /// Of this node and of those that respond.
    pub reports: RwLock<HashMap<NodeId, Report>>,
    zone: OnceLock<ZoneName>,
}

impl Peers {
    /// Starts without any report.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            is_serving: AtomicBool::new(false),
            reports: RwLock::default(),
            zone: OnceLock::new(),
        }
    }

    /// Returns this node's zone, once its record has arrived.
    pub fn zone<'v>(
        &self,
        view: impl FnOnce() -> Box<dyn Read + Send + 'v>,
    ) -> Result<Option<&ZoneName>, Fault> {
        if self.zone.get().is_none()
            && let Some(node) = NodeRecord::load(&*view(), &self.me)?
        {
            self.zone.get_or_init(|| node.placement.zone);
        }
        Ok(self.zone.get())
    }
}
