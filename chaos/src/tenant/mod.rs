//! The tenant workload: key rotation, deletion, secrets, logins, instance changes and audit
//! delivery, in two instances of its own.
//!
//! Each [`Resource`] has one writer, which repeats a change with the same idempotency token until
//! it is acknowledged. The sequence of its states is therefore known even when responses are lost.
//! One reader for each data node describes and uses the resources.

mod audit;
mod database;
pub(crate) mod events;
mod logins;
mod reader;
mod setup;
mod writer;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use twinkeep_client::{Client, v1};

pub(crate) use self::audit::BUCKETS;
pub(crate) use self::database::Database;
use self::events::{Members, Resource, State};
use self::logins::Logins;
use crate::experiment::Experiment;
use crate::history::{Event, Micros, Recorder};
use crate::load::{pinned, with_all_nodes};
use crate::plan::{Node, Plan, Zone};
use crate::testbed::{self, until};

/// The name of the caller, and of the instance with the keys and the secret.
pub(crate) const TENANT: &str = "tenant";
/// The instance that is upgraded and released.
const RELEASED: &str = "released";
const SECRET: &str = "password";
/// How long a call may be retried in a healthy cluster. A revocation may have to wait out the grace
/// period of a node that was just replaced.
const HEALTHY_MAX: Duration = Duration::from_secs(60);

/// The running workload. Its methods block.
pub(crate) struct Tenant {
    /// The tenant's client of all data nodes, which the workload uses only for its setup.
    pub(crate) client: Client,
    shared: Arc<Shared>,
    nodes: Vec<(Node, Client)>,
    logins: Logins,
    runtime: Handle,
    tasks: JoinSet<()>,
}

struct Shared {
    history: Arc<Recorder>,
    targets: Vec<Target>,
    /// The log index at which everything was set up.
    created_index: u64,
    /// Set when the workload stops, to when writers give up on their last change.
    deadline: OnceLock<Instant>,
}

struct Target {
    resource: Resource,
    /// The key that readers use; empty for the secret.
    key_id: String,
    /// The `state_index` of the last acknowledged change.
    acked_index: AtomicU64,
    /// One for each key version.
    ciphertexts: Mutex<BTreeMap<u64, Bytes>>,
}

impl Tenant {
    pub(crate) fn start(
        plan: Plan,
        experiment: &Experiment,
        runtime: &Handle,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let _entered = runtime.enter();
        setup::configure(experiment, runtime)?;
        let builder = || with_all_nodes(testbed::caller(TENANT), plan);
        let client = builder().build()?.with_deadline(HEALTHY_MAX);
        let shared =
            Arc::new(runtime.block_on(setup::create(&client, Arc::clone(&experiment.history)))?);

        // Inverted, so that tokens and pauses differ from those of the main workload.
        let (mut seeds, mut tasks) = (StdRng::seed_from_u64(!seed), JoinSet::new());
        let in_zone = |zone: Zone| builder().zone(zone.to_string()).build();
        let clients = [in_zone(Zone::A)?, in_zone(Zone::B)?];
        for (resource, client) in Resource::ALL.into_iter().zip(clients.iter().cycle()) {
            client.require_state_index(shared.created_index);
            let random = StdRng::from_rng(&mut seeds);
            tasks.spawn(writer::run(Arc::clone(&shared), random, client.clone(), resource));
        }
        let mut nodes = Vec::new();
        for node in Node::DATA {
            let client = pinned(testbed::caller(TENANT), plan, node)?;
            let random = StdRng::from_rng(&mut seeds);
            tasks.spawn(reader::run(Arc::clone(&shared), random, client.clone(), node));
            nodes.push((node, client.with_deadline(HEALTHY_MAX)));
        }
        let admin = builder().build()?;
        admin.require_state_index(shared.created_index);
        let logins = Logins { shared: Arc::clone(&shared), plan, admin, nodes: nodes.clone() };
        tasks.spawn(logins.clone().run(StdRng::from_rng(&mut seeds)));
        let tenant = Self { client, shared, nodes, logins, runtime: runtime.clone(), tasks };
        tenant.note_members()?;
        Ok(tenant)
    }

    /// Records the ids of the data nodes. The cluster must be healthy.
    pub(crate) fn note_members(&self) -> anyhow::Result<()> {
        let id = |(_, client): &(Node, Client)| {
            let status = || client.get_status(v1::GetStatusRequest::default());
            until(HEALTHY_MAX, || Ok(self.runtime.block_on(status())?.node_id))
        };
        let ids = self.nodes.iter().map(id).collect::<Result<_, _>>()?;
        let history = &self.shared.history;
        history.add(&Event::Members(Members { at: history.now(), ids }));
        Ok(())
    }

    /// Stops the workload. If the cluster is healthy, records the final state of each node and the
    /// audit trail.
    pub(crate) fn finish(self, is_healthy: bool) -> anyhow::Result<()> {
        let Self { shared, nodes, logins, runtime, tasks, .. } = self;
        let wait = if is_healthy { HEALTHY_MAX } else { Duration::ZERO };
        shared.deadline.get_or_init(|| Instant::now() + wait);
        runtime.block_on(tasks.join_all());
        if is_healthy {
            runtime.block_on(reader::read_all(&shared, &nodes));
            runtime.block_on(logins.finish());
            let trail = audit::collect(&runtime, &nodes, shared.history.now())?;
            shared.history.add(&Event::Trail(trail));
        }
        Ok(())
    }
}

impl Shared {
    fn target(&self, resource: Resource) -> &Target {
        &self.targets[resource as usize]
    }

    fn is_running(&self) -> bool {
        self.deadline.get().is_none()
    }
}

/// Returns a client whose calls have their send time, which is unique, as their trace id.
fn traced(client: &Client, sent: Micros) -> Client {
    client.with_traceparent(&audit::traceparent(sent))
}

fn secret_value(version: u64) -> Bytes {
    format!("value of version {version}").into()
}

/// Returns the number of a version id such as `v7`, or 0, which no version has.
fn secret_version(id: &str) -> u64 {
    id.trim_start_matches('v').parse().unwrap_or(0)
}

impl From<v1::Key> for State {
    fn from(key: v1::Key) -> Self {
        Self {
            revision: key.revision,
            is_deleted: key.state() == v1::KeyState::PendingDeletion,
            version: key.primary_version.map_or(0, |version| version.number.into()),
        }
    }
}

impl From<v1::Secret> for State {
    fn from(secret: v1::Secret) -> Self {
        Self {
            revision: secret.revision,
            is_deleted: secret.deletion_unix_ms != 0,
            version: secret_version(&secret.current_version_id),
        }
    }
}

impl From<v1::Instance> for State {
    fn from(instance: v1::Instance) -> Self {
        let quota = instance.specification.and_then(|quotas| quotas.keys);
        Self {
            revision: instance.revision,
            is_deleted: instance.state() == v1::InstanceState::PendingRelease,
            version: quota.map_or(0, |keys| keys.unsigned_abs().into()),
        }
    }
}
