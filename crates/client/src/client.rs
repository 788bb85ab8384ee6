//! The calls.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use twinkeep_pki::Credential;
use twinkeep_pki::credential::CredentialError;

use crate::budget::Budget;
use crate::builder::{Builder, now_unix};
use crate::call::Terms;
use crate::latency::Latency;
use crate::memory::Memory;
use crate::message::Ask;
use crate::metrics::{Activity, Totals};
use crate::node::Node;
use crate::pool::Pool;
use crate::safety::Safety;
use crate::trace::Trace;

/// Longest time of a call: a day stands for no limit, and clocks can be added to it.
const LIMIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// What all clones of a client share.
pub(crate) struct Shared {
    pub(crate) pool: Pool,
    /// What may be tried again: calls that use keys or read, and changes.
    pub(crate) budget: Budget,
    pub(crate) change_budget: Budget,
    pub(crate) crypto_limit: Duration,
    pub(crate) control_limit: Duration,
    pub(crate) hedge_floor: Duration,
    pub(crate) own: Option<Arc<Credential>>,
    /// The highest state that an answer rested on.
    pub(crate) seen: AtomicU64,
    pub(crate) single: Latency,
    pub(crate) batch: Latency,
    pub(crate) reading: Latency,
    pub(crate) writing: Latency,
    pub(crate) memory: Arc<Memory>,
    pub(crate) totals: Totals,
    /// The tasks that follow the topology and probe the nodes.
    pub(crate) tasks: OnceLock<Vec<AbortHandle>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.tasks.get().into_iter().flatten().for_each(AbortHandle::abort);
    }
}

impl Shared {
    /// Notes the state that an answer rested on.
    pub(crate) fn saw(&self, state_index: u64) {
        self.seen.fetch_max(state_index, Ordering::Relaxed);
    }

    /// Notes how long a call took.
    pub(crate) fn took(&self, safety: Safety, time: Duration) {
        match safety {
            Safety::Crypto => self.single.record(time),
            Safety::Batch => self.batch.record(time),
            Safety::Read => self.reading.record(time),
            Safety::Repeatable => self.writing.record(time),
            Safety::Laborious | Safety::Once => {}
        }
    }

    pub(crate) fn budget(&self, safety: Safety) -> &Budget {
        if safety.writes() { &self.change_budget } else { &self.budget }
    }

    /// Takes the token of a second attempt, if the budget has one.
    pub(crate) fn spend(&self, safety: Safety) -> bool {
        let spent = self.budget(safety).spend();
        if !spent {
            self.totals.budget_refusals.add();
        }
        spent
    }

    /// Returns the silence after which a second node is asked.
    ///
    /// A change that waits for the next leader has to get away from the last one first, so changes are quick too:
    /// what is left of the time without a leader must not be spent waiting for a node that is silent.
    pub(crate) fn hedge_after(&self, safety: Safety) -> Duration {
        const MS: Duration = Duration::from_millis(1);
        const HEDGE_FLOOR_MAX: Duration = Duration::from_secs(24 * 3600);
        let twice = |latency: &Latency, least, most| (latency.p95() * 2).clamp(least, most);
        let learnt = match safety {
            Safety::Crypto => twice(&self.single, 10 * MS, 250 * MS),
            Safety::Batch => twice(&self.batch, 50 * MS, 1000 * MS),
            Safety::Read => twice(&self.reading, 50 * MS, 250 * MS),
            Safety::Repeatable => twice(&self.writing, 50 * MS, 300 * MS),
            Safety::Laborious | Safety::Once => 600 * MS,
        };
        // `Duration::MAX`, for never, would overflow the clock.
        learnt.max(self.hedge_floor.min(HEDGE_FLOOR_MAX))
    }

    fn limit(&self, safety: Safety) -> Duration {
        if safety.crypto() { self.crypto_limit } else { self.control_limit }
    }
}

/// A client of one cluster. Cheap to clone; all clones share connections and what was learnt.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    limit: Option<Duration>,
    only: Option<Arc<Node>>,
    any_state: bool,
    trace: Option<Trace>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("nodes", &self.shared.pool.len())
            .field("only", &self.only.as_ref().map(|node| &node.address))
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Begins to describe a client.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, limit: None, only: None, any_state: false, trace: None }
    }

    /// Returns a client whose calls have this much time from beginning to end, retries included; a day at
    /// most.
    #[must_use]
    pub fn with_deadline(&self, limit: Duration) -> Self {
        Self { limit: Some(limit), ..self.clone() }
    }

    /// Returns a client that asks this node alone, once, without retry or hedge: for calls about the
    /// answering node, such as [`Self::unseal`]. `None` if the address is none.
    #[must_use]
    pub fn at(&self, address: &str) -> Option<Self> {
        let node = self.shared.pool.at(crate::builder::host_and_port(address))?;
        Some(Self { only: Some(node), ..self.clone() })
    }

    /// Returns a client that takes answers from any state, however old: for looking at a node that may lag.
    #[must_use]
    pub fn any_state(&self) -> Self {
        Self { any_state: true, ..self.clone() }
    }

    /// Returns a client whose calls belong to the caller's trace: a W3C `traceparent` of version 00, which the
    /// nodes keep with their records. Any other text is not passed on. Without it a call belongs to the
    /// OpenTelemetry span that it is made in, if there is one, and else is a trace of its own.
    #[must_use]
    pub fn with_traceparent(&self, traceparent: &str) -> Self {
        Self { trace: Trace::parse(traceparent), ..self.clone() }
    }

    /// Returns the highest `state_index` that an answer had, which all further requests ask for.
    #[must_use]
    pub fn state_index(&self) -> u64 {
        self.shared.seen.load(Ordering::Relaxed)
    }

    /// Raises the state that all further requests ask for: for handing on what another process wrote.
    pub fn require_state_index(&self, state_index: u64) {
        self.shared.saw(state_index);
    }

    /// Returns what this client and its clones did so far, node by node: attempts, hedges, ejections.
    #[must_use]
    pub fn activity(&self) -> Activity {
        let (shared, now) = (&self.shared, Instant::now());
        Activity {
            failed_calls: shared.totals.failed_calls.read(),
            budget_refusals: shared.totals.budget_refusals.read(),
            budget_left: shared.budget.left(),
            change_budget_left: shared.change_budget.left(),
            incarnation: shared.memory.met().map_or(0, |life| life.incarnation.get()),
            nodes: shared.pool.nodes().iter().map(|node| node.activity(now)).collect(),
        }
    }

    /// Returns the cluster that this client has met, `clu-` and 32 hex digits, and its newest incarnation; `None`
    /// before the first connection. Nodes of another cluster, or of an older incarnation, are refused.
    #[must_use]
    pub fn cluster(&self) -> Option<(String, u64)> {
        self.shared.memory.met().map(|life| (life.cluster.to_string(), life.incarnation.get()))
    }

    /// Reads the identity's files again. Further calls go over new connections, which show the new
    /// certificate; open ones end on the old ones.
    ///
    /// # Errors
    /// [`CredentialError`] with what is wrong with the files; the old certificate then stays in use.
    pub fn reload_identity(&self) -> Result<(), CredentialError> {
        let own = self.shared.own.as_ref().ok_or(CredentialError::NoFiles)?;
        own.reload(now_unix()).map(drop)?;
        self.shared.pool.redial();
        Ok(())
    }

    pub(crate) fn trace(&self) -> Trace {
        self.trace.clone().or_else(Trace::current).unwrap_or_else(Trace::draw)
    }

    pub(crate) fn terms(&self, safety: Safety) -> Terms {
        let limit = self.limit.unwrap_or_else(|| self.shared.limit(safety)).min(LIMIT_MAX);
        Terms { safety, limit, only: self.only.clone() }
    }

    pub(crate) fn fill<R: Ask>(&self, request: &mut R) {
        request.prepare();
        let wanted = request.min_state_index();
        if !self.any_state {
            *wanted = (*wanted).max(self.state_index());
        }
    }
}
