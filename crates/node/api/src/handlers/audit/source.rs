//! The replicated state and key custody that audit delivery needs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use twinkeep_audit::signed::{PublicKey, Signer};
use twinkeep_core::audit::{self, AuditChange, Destination};
use twinkeep_core::id::{DestinationId, NodeId};
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record as _, RestoreRecord};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_delivery::{Access, Cluster, Settings};
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::ports::{ControlPlane, Freshness, KeyCustody, Ports};
use twinkeep_pipeline::state::records::Stamped;
use twinkeep_state::apply;
use twinkeep_state::command::Proposal;

use crate::maintenance::stored_bucket;

const PROPOSAL_MAX: Duration = Duration::from_secs(5);
/// The state is read at most this often on a node that applies changes all the time.
const REREAD_MIN: Duration = Duration::from_millis(100);

type Destinations = Arc<[Destination]>;

pub(crate) struct Source {
    control: Arc<dyn ControlPlane>,
    custody: Arc<dyn KeyCustody>,
    me: NodeId,
    /// The settings, with the applied index and the time at which they were read.
    read: Mutex<Option<(u64, Instant, Option<Settings>)>>,
    /// All destinations, read again only after one has changed. Each instance can have some.
    destinations: Mutex<Option<(Stamped, Destinations)>>,
}

impl Source {
    pub(crate) fn new(ports: &Ports, me: NodeId) -> Self {
        Self {
            control: Arc::clone(&ports.control),
            custody: Arc::clone(&ports.custody),
            me,
            read: Mutex::default(),
            destinations: Mutex::default(),
        }
    }

    fn destinations(&self) -> Result<Destinations, Fault> {
        let mut cached = self.destinations.lock();
        if let Some((stamp, all)) = &*cached
            && stamp.holds(&*self.control)
        {
            return Ok(Arc::clone(all));
        }
        let stamp = Stamped::now(&*self.control, Destination::group_mark());
        let all: Destinations = Destination::stored(&*self.control.view())?.into();
        *cached = Some((stamp, Arc::clone(&all)));
        Ok(all)
    }
}

fn data_nodes(state: &dyn Read) -> Result<Vec<NodeId>, Fault> {
    let is_member =
        |node: &NodeRecord| node.role == NodeRole::Data && node.standing != Standing::Removed;
    Ok(NodeRecord::all(state)?.into_iter().filter(is_member).map(|node| node.id).collect())
}

fn read_settings(state: &dyn Read, destinations: Destinations) -> Result<Option<Settings>, Fault> {
    if ClusterRecord::load(state, &())?.is_none() {
        return Ok(None);
    }
    Ok(Some(Settings {
        retention: audit::Settings::current(state)?.retention,
        destinations,
        nodes: data_nodes(state)?.into_iter().map(NodeId::get).collect(),
        restore: RestoreRecord::load(state, &())?,
        cluster_time_ms: apply::now_ms(state)?,
        is_fresh: false,
        is_sealed: true,
    }))
}

impl Signer for Source {
    fn sign(&self, message: &[u8]) -> Option<(PublicKey, [u8; 64])> {
        self.custody.sign(message)
    }
}

#[async_trait::async_trait]
impl Cluster for Source {
    fn settings(&self) -> Option<Settings> {
        // Read before the state: a lease covers only reads that come after it.
        let is_fresh =
            self.control.freshness() == Freshness::Fresh && self.control.is_disk_confirmed();
        let (index, mut read) = (self.control.applied_index(), self.read.lock());
        if read
            .as_ref()
            .is_none_or(|(before, at, _)| *before != index && at.elapsed() >= REREAD_MIN)
        {
            // A store that fails stops the node by other means.
            let destinations = self.destinations().ok()?;
            let settings = read_settings(&*self.control.view(), destinations).ok()?;
            *read = Some((index, Instant::now(), settings));
        }
        let (read_index, _, settings) = read.clone()?;
        // A destination that was applied since is unknown here, so the spooler must not move past
        // its first records.
        Some(Settings {
            is_fresh: is_fresh && read_index == index,
            is_sealed: self.custody.generation().is_none(),
            ..settings?
        })
    }

    fn access(&self, id: DestinationId) -> Result<Access, String> {
        let view = self.control.view();
        let own = Destination::load(&*view, &id).map_err(|error| error.to_string())?;
        let own = own.ok_or("the destination was discarded")?;
        // A disabled destination cannot be updated, so it borrows the credential of its successor
        // in the same bucket.
        let enabled = Destination::enabled(&*view, own.scope).map_err(|error| error.to_string())?;
        let used = enabled.filter(|other| other.bucket.url == own.bucket.url).unwrap_or(own);
        stored_bucket(&*view, &*self.custody, used.id, &used.bucket)
            .map_err(|error| error.to_string())
    }

    async fn report_drained(&self, id: DestinationId) {
        let is_news = || {
            let view = self.control.view();
            let drained = Destination::load(&*view, &id).ok()??.disabled?.drained;
            // All have reported once the node that was missing has been removed.
            Some(
                !drained.contains(&self.me)
                    || data_nodes(&*view).ok()?.iter().all(|node| drained.contains(node)),
            )
        };
        if is_news() == Some(true) {
            let proposal = Proposal::new(None, AuditChange::Drained(id, self.me).into());
            if let Err(error) = self.control.propose(proposal, deadline::after(PROPOSAL_MAX)).await
            {
                tracing::debug!(%error, "cannot report that an audit destination is drained");
            }
        }
    }
}
