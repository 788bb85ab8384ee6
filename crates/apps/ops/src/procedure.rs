//! The loop that runs a procedure: plan, act, and plan again (ADR 126).
//!
//! A run starts with no knowledge, and so continues from wherever an earlier run has stopped. It
//! ends, because a planner asks for each step at most once.

use std::collections::BTreeSet;

/// Why a goal cannot be reached from what was observed. It names the remedy.
pub(crate) type Refusal = anyhow::Error;

/// What a planner wants next.
pub(crate) enum Next<G: Goal> {
    /// Reads or checks something, and changes nothing.
    Look(G::Look),
    /// Changes something.
    Do(G::Step),
    /// Ends the run until these people have acted.
    WaitFor(G::People),
    Done,
}

/// The state that a procedure is to reach.
pub(crate) trait Goal: Sized {
    type Facts: Default;
    type Look: Copy + Ord;
    type Step: Copy + Ord;
    type People;

    /// Decides, without I/O. It must ask for every look that can refuse the goal before the first
    /// step that the look does not need.
    fn next(&self, seen: &Observed<Self>) -> Result<Next<Self>, Refusal>;

    /// Updates the facts that a step has changed, or forgets the looks that found them.
    fn after(step: Self::Step, seen: &mut Observed<Self>);
}

/// What one run has found out and done.
pub(crate) struct Observed<G: Goal> {
    /// A fact is valid once the look that finds it is in `looks`.
    pub(crate) facts: G::Facts,
    pub(crate) looks: BTreeSet<G::Look>,
    pub(crate) steps: BTreeSet<G::Step>,
}

/// The hosts, the cluster and the files that a procedure works on.
pub(crate) trait Hosts<G: Goal> {
    async fn look(&mut self, look: G::Look, facts: &mut G::Facts) -> anyhow::Result<()>;

    /// Performs a step, which must be safe to repeat. Returns the people whom it needs first, if
    /// only the attempt shows that.
    async fn perform(
        &mut self,
        step: G::Step,
        facts: &G::Facts,
    ) -> anyhow::Result<Option<G::People>>;
}

/// Runs until the goal is reached, or until it needs the people that it returns.
pub(crate) async fn run<G: Goal>(
    goal: &G,
    hosts: &mut impl Hosts<G>,
) -> anyhow::Result<(G::Facts, Option<G::People>)> {
    let mut seen =
        Observed { facts: G::Facts::default(), looks: BTreeSet::new(), steps: BTreeSet::new() };
    loop {
        match goal.next(&seen)? {
            Next::Look(look) => {
                Box::pin(hosts.look(look, &mut seen.facts)).await?;
                seen.looks.insert(look);
            }
            Next::Do(step) => {
                if let Some(people) = Box::pin(hosts.perform(step, &seen.facts)).await? {
                    return Ok((seen.facts, Some(people)));
                }
                seen.steps.insert(step);
                G::after(step, &mut seen);
            }
            Next::WaitFor(people) => return Ok((seen.facts, Some(people))),
            Next::Done => return Ok((seen.facts, None)),
        }
    }
}

/// In a planner, asks for a look unless its result is known.
macro_rules! look {
    ($seen:expr, $look:expr) => {
        if !$seen.looks.contains(&$look) {
            return Ok(Next::Look($look));
        }
    };
}

/// In a planner, asks for a step unless this run has performed it.
macro_rules! step {
    ($seen:expr, $step:expr) => {
        if !$seen.steps.contains(&$step) {
            return Ok(Next::Do($step));
        }
    };
}

/// In a planner, continues only if a part of the plan is done.
macro_rules! part {
    ($next:expr) => {
        match $next? {
            Next::Done => {}
            other => return Ok(other),
        }
    };
}

pub(crate) use {look, part, step};
