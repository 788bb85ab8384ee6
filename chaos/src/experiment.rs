//! Runs the workload against a cluster, and records its calls together with the injected faults.
//!
//! The owner of an [`Experiment`] injects the faults, in containers ([`crate::run`]) or in a
//! simulation, and reports them to it. [`check_history`] then decides whether the run passed.

use std::path::Path;
use std::sync::Arc;

use crate::checks;
use crate::history::{Begun, Ended, Event, Fault, History, Micros, Promise, Recorder, Round};
use crate::load::{self, App, Load};
use crate::plan::{Node, Plan};
use crate::watch::Watch;

/// The callers of one cluster, and their history.
pub struct Experiment {
    pub(crate) app: App,
    pub(crate) history: Arc<Recorder>,
    watch: Arc<Watch>,
    pub(crate) load: Load,
}

/// The result of checking a history.
#[derive(Debug)]
pub struct Summary {
    /// How many faults there were.
    pub faults: usize,
    /// How many calls returned.
    pub calls: usize,
    /// A description of each violation.
    pub violations: Vec<String>,
}

impl Experiment {
    /// Waits until the cluster is healthy, and starts the workload on this runtime. `callers` is a
    /// directory with `endpoint-root.pem`, and with `app.pem` and `app.key` of a caller that may
    /// create and use keys, read the status and undrain zones.
    ///
    /// # Errors
    /// When the history cannot be written, the cluster does not become healthy, or the first key
    /// cannot be created.
    pub async fn begin(
        plan: Plan,
        callers: &Path,
        history: &Path,
        begun: Begun,
    ) -> anyhow::Result<Self> {
        let (app, seed) = (App::new(plan, callers), begun.seed);
        let history = Arc::new(Recorder::append(history)?);
        history.add(&Event::Begun(begun));
        let watch = Watch::start(&app, Arc::clone(&history))?;
        watch.until_healthy().await.map_err(anyhow::Error::msg)?;
        let load = Load::start(&app, Arc::clone(&history), seed).await?;
        Ok(Self { app, history, watch, load })
    }

    /// Returns the current time on the history's clock.
    #[must_use]
    pub fn now(&self) -> Micros {
        self.history.now()
    }

    /// Returns the data node that last reported itself as the leader.
    #[must_use]
    pub fn leader(&self) -> Option<Node> {
        self.watch.leader()
    }

    /// Records a fault that has ended.
    pub fn note_fault(&self, fault: Fault) {
        self.history.add(&Event::Fault(fault));
    }

    /// Records that a node has exited by itself.
    pub fn note_exit(&self, end: Ended) {
        self.history.add(&Event::Ended(end));
    }

    /// Records the result of an assertion that the checks cannot derive from the calls.
    pub fn note_promise(&self, what: String, kept: &anyhow::Result<()>) {
        let broken = kept.as_ref().err().map(|error| format!("{error:#}"));
        self.history.add(&Event::Promise(Promise { at: self.now(), what, broken }));
    }

    /// Ends a round whose faults are over: ends any probation by undraining a zone, waits until the
    /// cluster is healthy, and returns how long that took.
    ///
    /// # Errors
    /// What was still unhealthy at the deadline. The caller should then abort the run without
    /// [`Self::close`].
    pub async fn end_round(
        &self,
        began: Micros,
        is_zone_loss_alone: bool,
    ) -> Result<Micros, String> {
        let mended = self.now();
        let whole = self.until_recovered().await.map(|_| self.now());
        let took = whole.clone().map(|at| at - mended);
        self.history.add(&Event::Round(Round { began, mended, whole, is_zone_loss_alone }));
        took
    }

    /// Stops the workload, and waits until all its calls have returned.
    pub async fn stop(&self) {
        self.load.stop().await;
    }

    /// Records each node's final keys, and whether every ciphertext decrypts. Call it after
    /// [`Self::stop`].
    pub async fn close(&self) {
        let read = load::close(&self.app, &self.load.shared).await;
        self.note_promise("every node responds at the end".to_owned(), &read);
    }

    /// See [`Watch::until_recovered`].
    pub(crate) async fn until_recovered(&self) -> Result<u64, String> {
        self.watch.until_recovered().await
    }

    /// See [`Watch::until_healthy`].
    pub(crate) async fn until_healthy(&self) -> Result<u64, String> {
        self.watch.until_healthy().await
    }
}

/// Checks the history in a file against every rule.
///
/// # Errors
/// When the file holds no history.
pub fn check_history(history: &Path) -> anyhow::Result<Summary> {
    let history = History::read(history)?;
    let mut violations = Vec::new();
    for verdict in checks::check_history(&history) {
        let tell = |one: &checks::Violation| {
            format!("`{}` at {} ms: {}", verdict.name, one.at / 1000, one.what)
        };
        violations.extend(verdict.violations.iter().map(tell));
    }
    Ok(Summary { faults: history.faults.len(), calls: history.calls.len(), violations })
}
