//! The simulated world: five node machines and the callers' machine, which turmoil runs in time
//! slices of a millisecond.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail, ensure};
use futures::FutureExt as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use turmoil::Sim;
use twinkeep_chaos::{Node, Plan};
use twinkeep_core::timing::TimingProfile;
use twinkeep_sim::event_log::EventLog;

use crate::bootstrap::ShareSets;
use crate::c_library::{START_TIME, now, set_now};
use crate::machine::{Machine, Process};
use crate::net::{LATENCY_MAX, Link, Turmoil};

/// The length of a machine's time slice.
const TICK: Duration = Duration::from_millis(1);
/// Longest wait for anything.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Segments that a connection has under way at most, and connections that wait to be accepted.
const SEGMENTS_MAX: usize = 4096;
/// The one-way latency to a distant witness: half of a 150 ms round trip.
const WITNESS_DELAY: Duration = Duration::from_millis(75);

pub(crate) struct World {
    pub(crate) plan: Plan,
    /// Wide-area for odd seeds, which also have a distant witness.
    pub(crate) profile: TimingProfile,
    pub(crate) random: StdRng,
    /// What operators unseal with, once there is a cluster.
    pub(crate) shares: ShareSets,
    sim: Sim<'static>,
    machines: BTreeMap<Node, Arc<Machine>>,
    /// The links that have or have had a fault.
    links: BTreeMap<(Ipv4Addr, Ipv4Addr), Link>,
    clients: Arc<OnceLock<Handle>>,
    folder: PathBuf,
    event_log: EventLog,
}

impl World {
    /// Sets up machines, on which no node runs yet.
    pub(crate) fn new(seed: u64, folder: &Path, event_log: EventLog) -> Self {
        twinkeep_net::transport::simulate(&Turmoil);
        // Nothing may begin before the clocks do: see `before_now`.
        set_now(2 * TICK);
        let mut random = StdRng::seed_from_u64(seed);
        let sim = turmoil::Builder::new()
            .rng_seed(random.random())
            .epoch(UNIX_EPOCH + START_TIME)
            .simulation_duration(Duration::MAX)
            .tick_duration(TICK)
            .max_message_latency(LATENCY_MAX)
            .tcp_capacity(SEGMENTS_MAX)
            .enable_random_order()
            // For each node's own socket, which is the kernel's. One thread has both ends, so that
            // no time passes in it.
            .enable_tokio_io()
            .build();
        let (plan, folder) = (Plan::new(0), folder.to_owned());
        let (shares, machines, links, clients) = Default::default();
        let profile =
            if seed.is_multiple_of(2) { TimingProfile::Default } else { TimingProfile::WideArea };
        let mut world = Self {
            plan,
            profile,
            random,
            shares,
            sim,
            machines,
            links,
            clients,
            folder,
            event_log,
        };
        Node::ALL.into_iter().for_each(|node| world.set_up(node).expect("files can be written"));
        world.set_up_clients();
        for node in Node::DATA {
            world.set_link(Link::HEALTHY, (plan.address(node), plan.address(Node::W)));
        }
        world
    }

    fn set_up(&mut self, node: Node) -> std::io::Result<()> {
        let folder = self.folder.join(node.to_string());
        fs::create_dir(&folder)?;
        let (shares, seed) = (Arc::clone(&self.shares), self.random.random());
        let machine = Arc::new(Machine::new(node, folder, shares, seed));
        let config = self.plan.configuration(node, &machine.data(), &machine.pass());
        fs::write(machine.config(), config)?;
        self.machines.insert(node, Arc::clone(&machine));
        before_now(|| self.sim.host(self.plan.address(node), move || Arc::clone(&machine).run()));
        Ok(())
    }

    fn set_up_clients(&mut self) {
        let clients = Arc::clone(&self.clients);
        before_now(|| {
            self.sim.host(self.plan.clients(), move || {
                clients.get_or_init(Handle::current);
                std::future::pending()
            });
        });
    }

    pub(crate) fn machine(&self, node: Node) -> &Machine {
        &self.machines[&node]
    }

    /// Returns the folder with the callers' certificates.
    pub(crate) fn callers(&self) -> PathBuf {
        self.folder.clone()
    }

    pub(crate) fn note(&self, what: impl Display) {
        self.event_log.note(now(), what);
    }

    /// Runs every machine for one tick. Fails on any panic, or when a node exits without being
    /// stopped.
    pub(crate) fn step(&mut self) -> anyhow::Result<()> {
        self.sim.step().map_err(|error| anyhow!("{error}"))?;
        set_now(now() + TICK);
        if let Some(why) = self.event_log.panicked() {
            bail!(why);
        }
        Node::ALL.into_iter().try_for_each(|node| self.notice_end(node))
    }

    fn notice_end(&mut self, node: Node) -> anyhow::Result<()> {
        let end =
            |process: &mut Process| Some((process.ended.take()?, process.stop.is_cancelled()));
        let ended = self.machine(node).condition.lock().process.as_mut().and_then(end);
        let Some((ended, was_told)) = ended else { return Ok(()) };
        ended.with_context(|| format!("{node} has ended"))?;
        ensure!(was_told, "{node} exited without being stopped");
        self.note(format_args!("{node} exited as requested"));
        self.kill(node);
        Ok(())
    }

    pub(crate) fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = now() + time;
        self.until(|_| now() >= end)
    }

    /// Lets time pass until something holds.
    pub(crate) fn until(&mut self, holds: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let end = now() + WAIT_MAX;
        while !holds(self) {
            ensure!(now() < end, "it takes more than {WAIT_MAX:?}");
            self.step()?;
        }
        Ok(())
    }

    /// Runs `work` on the callers' machine, and advances time until it is done.
    pub(crate) fn on_client_machine<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let task = self.spawn_on_client_machine(work)?;
        self.until(|_| task.is_finished())?;
        Ok(task.now_or_never().context("it is finished")??)
    }

    /// Starts `work` on the callers' machine, where it runs while time advances.
    pub(crate) fn spawn_on_client_machine<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> anyhow::Result<JoinHandle<T>> {
        Ok(self.clients.get().context("the callers have a machine")?.spawn(work))
    }

    pub(crate) fn runs(&self, node: Node) -> bool {
        self.machine(node).condition.lock().process.is_some()
    }

    /// Starts a node that does not run.
    pub(crate) fn start(&mut self, node: Node) {
        self.restart_host(node, Some(Process::default()));
    }

    /// Kills a node. Its kernel closes its connections.
    pub(crate) fn kill(&mut self, node: Node) {
        self.restart_host(node, None);
    }

    fn restart_host(&mut self, node: Node, process: Option<Process>) {
        let address = self.plan.address(node);
        // Destructors of the crashed host still read the clocks.
        self.sim.crash(address);
        self.machine(node).condition.lock().process = process;
        before_now(|| self.sim.bounce(address));
    }

    fn set_link(&self, link: Link, ends: (Ipv4Addr, Ipv4Addr)) {
        let is_distant = self.profile == TimingProfile::WideArea
            && [ends.0, ends.1].contains(&self.plan.address(Node::W));
        link.set(&self.sim, ends, if is_distant { WITNESS_DELAY } else { Duration::ZERO });
    }

    /// Sets each link to what `wanted` returns for its two ends.
    pub(crate) fn set_links(&mut self, wanted: impl Fn(Option<Node>, Node) -> Link) {
        for second in Node::ALL {
            let nodes = Node::ALL.into_iter().filter(|first| *first < second);
            for first in nodes.map(Some).chain([None]) {
                let address = first.map_or(self.plan.clients(), |node| self.plan.address(node));
                let (ends, link) = ((address, self.plan.address(second)), wanted(first, second));
                if self.links.insert(ends, link).unwrap_or(Link::HEALTHY) != link {
                    self.set_link(link, ends);
                }
            }
        }
    }

    /// Advances time until `when` holds, then drops the segments in flight from one node to
    /// another. The link must be healthy.
    pub(crate) fn lose_segments(
        &mut self,
        from: Node,
        to: Node,
        when: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let (from, to) = (self.plan.address(from), self.plan.address(to));
        // Nothing may arrive in the tick in which it was sent, since `when` is checked only between
        // ticks.
        self.sim.set_link_latency(from, to, LATENCY_MAX);
        self.until(when)?;
        self.sim.partition_oneway(from, to);
        self.set_link(Link::HEALTHY, (from, to));
        Ok(())
    }

    /// Returns how many segments are on their way, or held.
    pub(crate) fn segments(&self) -> u64 {
        let mut count = 0;
        self.sim.links(|links| count = links.flatten().count());
        count as u64
    }
}

/// Lets turmoil create a runtime. Its clock starts a tick behind the C library's, and advances one
/// tick in each time slice while that clock is constant. It must never be ahead: a task that sleeps
/// until a deadline by one clock would wake before it by the other.
fn before_now(make: impl FnOnce()) {
    let present = now();
    set_now(present - 2 * TICK);
    make();
    set_now(present);
}
