//! Injects faults between the real loop and fake hosts.

use std::collections::BTreeMap;

use anyhow::bail;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::procedure::{self, Goal, Hosts};

pub(crate) const KILLED: &str = "the run was killed";
const SEEDS: u64 = 60;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    KillBefore,
    /// The step reaches the host or the cluster, and its result does not reach the workstation.
    KillHalfway,
    KillAfter,
    Repeat,
    /// The fake chooses the host, and how it is lost, by this number.
    LoseHost(usize),
}

/// Faults by the number of their step, which counts through all runs.
pub(crate) type Schedule = BTreeMap<usize, Fault>;

pub(crate) trait Fake<G: Goal>: Hosts<G> {
    /// Performs the remote half of a step.
    fn begin(&mut self, step: G::Step) -> anyhow::Result<()>;
    fn lose_host(&mut self, choice: usize);
}

/// Returns each fault at each step, and then seeded schedules of several faults.
pub(crate) fn schedules(steps: usize, losses: usize) -> Vec<Schedule> {
    let mut faults = vec![Fault::KillBefore, Fault::KillHalfway, Fault::KillAfter, Fault::Repeat];
    faults.extend((0..losses).map(Fault::LoseHost));
    let at = |step| faults.iter().map(move |fault| Schedule::from([(step, *fault)]));
    let seeded = |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let mut pick = |limit: usize| -> usize { random.random_range(0..limit) };
        // Kills are as likely as losses, however many hosts there are.
        let mut fault = |_| (pick(2 * steps), faults[[pick(4), 4 + pick(losses)][pick(2)]]);
        (0..6).map(&mut fault).collect::<Schedule>()
    };
    (0..steps).flat_map(at).chain((0..SEEDS).map(seeded)).collect()
}

pub(crate) struct Faulty<G: Goal, F> {
    pub(crate) fake: F,
    pub(crate) schedule: Schedule,
    /// The steps of all runs, and of the last one.
    pub(crate) count: usize,
    pub(crate) last_run: Vec<G::Step>,
}

impl<G: Goal, F: Fake<G>> Faulty<G, F> {
    pub(crate) fn new(fake: F, schedule: Schedule) -> Self {
        Self { fake, schedule, count: 0, last_run: Vec::new() }
    }

    /// Runs the procedure once, and returns for whom it waits or else its error.
    pub(crate) fn run(&mut self, goal: &G) -> Result<Option<G::People>, String> {
        self.last_run.clear();
        let ended = futures::executor::block_on(procedure::run(goal, self));
        ended.map(|(_, people)| people).map_err(|error| format!("{error:#}"))
    }
}

impl<G: Goal, F: Fake<G>> Hosts<G> for Faulty<G, F> {
    async fn look(&mut self, look: G::Look, facts: &mut G::Facts) -> anyhow::Result<()> {
        self.fake.look(look, facts).await
    }

    async fn perform(
        &mut self,
        step: G::Step,
        facts: &G::Facts,
    ) -> anyhow::Result<Option<G::People>> {
        let fault = self.schedule.remove(&self.count);
        self.count += 1;
        self.last_run.push(step);
        match fault {
            None => {}
            Some(Fault::KillBefore) => bail!(KILLED),
            Some(Fault::KillHalfway) => return self.fake.begin(step).and_then(|()| bail!(KILLED)),
            Some(Fault::KillAfter) => {
                self.fake.perform(step, facts).await?;
                bail!(KILLED);
            }
            Some(Fault::Repeat) => drop(self.fake.perform(step, facts).await?),
            Some(Fault::LoseHost(choice)) => self.fake.lose_host(choice),
        }
        self.fake.perform(step, facts).await
    }
}
