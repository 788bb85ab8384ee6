//! The interface of a scenario: its targets, its time budget, and faults that are released when it
//! ends, even if it fails.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::mpsc::Receiver;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use twinkeep_tests::writes::{Writer, time_each};

use super::SharedRun;
use super::schedule::Part;
use crate::history::{Event, Fault, Micros, ZoneLoss};
use crate::machine::{DATA, Request};
use crate::plan::{Node, Place, Plan, Zone};
use crate::router::{Effect, Link};
use crate::tenant::TENANT;
use crate::testbed::{self, FaultId, FaultSpec, until};

/// Longest time that a node may keep running on an unusable disk, once it reaches its peers.
const EXIT_MAX: Duration = Duration::from_secs(15);
/// Entries that a node must acknowledge so that its peers persist its progress.
const ADVANCE_ENTRIES: u64 = 20;
/// How long one `twinkeep heal` waits for the new node, and how long the command is retried.
const HEAL_WAIT: Duration = Duration::from_secs(10);
const HEAL_MAX: Duration = Duration::from_secs(60);
/// Longest wait for a write after a zone loss. An earlier round's fast clock can keep a revocation
/// pending for a minute.
const RESUME_MAX: Duration = Duration::from_secs(90);

/// A running scenario.
pub(crate) struct Runner<'a> {
    stage: &'a SharedRun,
    part: &'a Part,
    /// Set when the round's first scenario has finished its setup.
    opening: &'a OnceLock<()>,
    /// Closed when the round's other scenarios have finished. Only the first scenario has it.
    others: Option<Receiver<()>>,
    pub(crate) random: StdRng,
    ends_at: Instant,
    what: String,
    began: Micros,
    held: Vec<(FaultId, FaultSpec)>,
    packets: u64,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        stage: &'a SharedRun,
        part: &'a Part,
        opening: &'a OnceLock<()>,
        others: Option<Receiver<()>>,
    ) -> Self {
        Self {
            stage,
            part,
            opening,
            others,
            random: StdRng::seed_from_u64(part.seed),
            ends_at: Instant::now(),
            what: part.scenario.name.to_owned(),
            began: 0,
            held: Vec::new(),
            packets: 0,
        }
    }

    /// Runs and records the scenario, and returns a description of its fault.
    pub(super) fn run_scenario(mut self) -> String {
        if self.others.is_none() {
            self.opening.wait();
            sleep(self.part.after);
        }
        self.began = self.stage.experiment.now();
        let played = (self.part.scenario.run_scenario)(&mut self);
        self.opening.get_or_init(|| ());
        let released = self.release();
        let Self { stage, part, what, began, packets, .. } = self;
        if let Err(error) = played.and(released) {
            stage.promise(format!("{}: {what}", part.scenario.name), Err(error));
        }
        let (scenario, ended) = (part.scenario.name.to_owned(), stage.experiment.now());
        stage.experiment.note_fault(Fault { scenario, what: what.clone(), began, ended, packets });
        what
    }

    /// Picks a random node: one time in three, the current leader.
    pub(crate) fn node(&mut self) -> Node {
        let (drawn, wants_leader) = (self.one_of(&Node::ALL), self.random.random_ratio(1, 3));
        self.stage.experiment.leader().filter(|_| wants_leader).unwrap_or(drawn)
    }

    /// Returns the data node that last reported itself as the leader.
    pub(crate) fn leader(&self) -> Option<Node> {
        self.stage.experiment.leader()
    }

    /// Picks a random data zone.
    pub(crate) fn zone(&mut self) -> Zone {
        self.one_of(&Zone::DATA)
    }

    pub(crate) fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.random).expect("scenarios choose from non-empty lists")
    }

    /// Samples a duration from a range of milliseconds.
    pub(crate) fn time(&mut self, ms: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(ms))
    }

    /// Marks the start of the fault, with a short description. The scenario's time budget starts
    /// here, and the round's other scenarios wait until the first has called this.
    pub(crate) fn begin(&mut self, what: String) {
        self.what = what;
        (self.began, self.ends_at) =
            (self.stage.experiment.now(), Instant::now() + self.part.lasts);
        self.opening.get_or_init(|| ());
    }

    /// Ends any probation, and waits until every node has acknowledged entries beyond the current
    /// end of the log.
    pub(crate) fn until_all_advance(&self) -> anyhow::Result<()> {
        let mark =
            || self.block_on(self.stage.experiment.until_healthy()).map_err(anyhow::Error::msg);
        let first = self.block_on(self.stage.experiment.until_recovered());
        let first = first.map_err(anyhow::Error::msg)?;
        until(EXIT_MAX, || {
            (mark()? > first + ADVANCE_ENTRIES).then_some(()).context("nothing is changed")
        })
    }

    /// Holds faults for the rest of the time budget.
    pub(crate) fn inject_until_end(
        &mut self,
        specs: impl IntoIterator<Item = FaultSpec>,
    ) -> anyhow::Result<()> {
        self.hold(specs)?;
        self.wait(Duration::MAX);
        Ok(())
    }

    /// Starts the scenario, partitions a zone, and then holds further faults for the rest of the
    /// time budget.
    ///
    /// If the round has no other fault, it also times one write of each kind. The zone stays lost
    /// until they are acknowledged.
    pub(crate) fn lose_zone(
        &mut self,
        what: String,
        zone: Zone,
        effect: Effect,
        further: impl IntoIterator<Item = FaultSpec>,
    ) -> anyhow::Result<()> {
        // A zone loss that is first in its round runs alone.
        let client = self.stage.tenant_client.as_ref().filter(|_| self.others.is_some());
        let writers = client.map(|client| {
            until(RESUME_MAX, || self.block_on(Writer::of_each_kind(client, TENANT)))
        });
        let writers = writers.transpose()?;
        self.begin(what);
        let fault = Instant::now();
        self.hold([FaultSpec::Link(Link::between(Place::Zone(zone), zone.world(), effect))])?;
        let timing = writers.map(|writers| self.spawn(time_each(writers, fault, RESUME_MAX)));
        self.inject_until_end(further)?;
        if let Some(timing) = timing {
            let loss = ZoneLoss { at: self.began, writes: self.block_on(timing)? };
            self.stage.experiment.history.add(&Event::ZoneLoss(loss));
        }
        Ok(())
    }

    /// Alternately holds and releases faults for the rest of the time budget. Each interval is
    /// sampled, in milliseconds.
    pub(crate) fn flap(
        &mut self,
        specs: &[FaultSpec],
        on_ms: Range<u64>,
        off_ms: Range<u64>,
    ) -> anyhow::Result<()> {
        while !self.is_over() {
            let (on, off) = (self.time(on_ms.clone()), self.time(off_ms.clone()));
            self.hold(specs.iter().cloned())?;
            self.wait(on);
            self.release()?;
            self.wait(off);
        }
        Ok(())
    }

    /// Injects faults; they last until [`Self::release`] or the end of the scenario.
    pub(crate) fn hold(
        &mut self,
        specs: impl IntoIterator<Item = FaultSpec>,
    ) -> anyhow::Result<()> {
        for spec in specs {
            // Short enough for the name of an iptables chain.
            let fault = self.random.random::<u64>() >> 16;
            self.held.push((fault, spec.clone()));
            spec.hold(fault)?;
        }
        Ok(())
    }

    /// Releases the held faults, newest first. Continues after an error, or leftover faults would
    /// look like a cluster failure.
    pub(crate) fn release(&mut self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        while let Some((fault, spec)) = self.held.pop() {
            outcome = outcome.and(spec.release(fault).map(|packets| self.packets += packets));
        }
        outcome
    }

    /// Returns how many packets the released faults have affected.
    pub(crate) fn packets(&self) -> u64 {
        self.packets
    }

    /// Waits, but not beyond the scenario's time budget.
    pub(crate) fn wait(&self, time: Duration) {
        sleep(time.min(self.ends_at.saturating_duration_since(Instant::now())));
    }

    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.ends_at
    }

    /// Waits until the round's other scenarios have finished.
    pub(crate) fn until_alone(&self) {
        // Nothing is ever sent; this returns when the channel closes.
        self.others.iter().flatten().for_each(drop);
    }

    /// Allows a node to exit by itself, if its last log line contains one of these phrases.
    pub(crate) fn may_exit(&self, node: Node, words: &'static [&'static str]) {
        self.stage.may_exit.lock().push((node, words));
    }

    /// Records the result of an assertion.
    pub(crate) fn promise(&self, what: &str, kept: anyhow::Result<()>) {
        self.stage.promise(what, kept.with_context(|| self.what.clone()));
    }

    /// Adds an event to the history.
    pub(crate) fn record(&self, event: &Event) {
        self.stage.experiment.history.add(event);
    }

    /// Waits until a node has exited by itself, and fails unless its last log line contains the
    /// phrase.
    pub(crate) fn until_exited(&self, node: Node, words: &str) -> anyhow::Result<()> {
        let said = until(EXIT_MAX, || {
            let mut condition = testbed::look(node)?;
            ensure!(!condition.runs, "{node} is still running");
            Ok(condition.ends.pop().context("it was never started")?.said)
        })?;
        ensure!(said.contains(words), "{node} exited without logging `{words}`: {said}");
        Ok(())
    }

    /// Returns the current time on the history's clock.
    pub(crate) fn now(&self) -> Micros {
        self.stage.experiment.now()
    }

    /// Fails if a node has served a probe that was sent after `since`.
    pub(crate) fn check_served_no_probe(&self, node: Node, since: Micros) -> anyhow::Result<()> {
        ensure!(
            !self.stage.experiment.load.shared.has_served(node, since),
            "{node} has answered a call"
        );
        Ok(())
    }

    /// Runs `twinkeep heal` on a node's machine, and reruns it after a failure, as its errors
    /// advise.
    pub(crate) fn heal(&self, node: Node) {
        let healed = until(HEAL_MAX, || testbed::heal(node, HEAL_WAIT));
        self.check_replaced_audit_logs(node);
        // Disks are in memory, and a long run heals hundreds of times.
        let wipe = format!("rm -rf {DATA}/damaged-* && sync {DATA}");
        let wiped = healed.and_then(|_| testbed::shell_on(node, &wipe));
        self.promise("`twinkeep heal` replaces a node", wiped.map(drop));
    }

    fn check_replaced_audit_logs(&self, node: Node) {
        let what = "the chain of a replaced node's audit log is unbroken";
        match testbed::ask::<Vec<Vec<String>>>(node, &Request::CheckAuditAside) {
            Ok(logs) => logs.into_iter().for_each(|wrong| {
                self.promise(what, wrong.is_empty().then_some(()).context(wrong.join("; ")));
            }),
            Err(error) => self.promise(what, Err(error)),
        }
    }

    pub(crate) fn plan(&self) -> Plan {
        self.stage.plan
    }

    /// Returns a key that is always enabled.
    pub(crate) fn steady_key(&self) -> String {
        self.stage.experiment.load.shared.steady_key.clone()
    }

    /// Starts scenario-specific calls in the background.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        calls: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.stage.runtime.spawn(calls)
    }

    /// Runs scenario-specific calls.
    pub(crate) fn block_on<T>(&self, calls: impl Future<Output = T>) -> T {
        self.stage.runtime.block_on(calls)
    }
}
