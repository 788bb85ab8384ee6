//! A chaos run, in the clients' container: rounds of faults under load. After each round, the
//! cluster must become healthy with no help but `zone undrain`. The run only records events;
//! [`crate::checks`] evaluates them.

mod partial;
mod runner;
mod schedule;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use twinkeep_client::Client;

pub(crate) use self::runner::Runner;
use self::schedule::Schedule;
use crate::experiment::Experiment;
use crate::history::{self, Begun, Ended, SECOND};
use crate::load::{Agents, backup};
use crate::machine::{DATA, Exit, OTHER_BUILD};
use crate::plan::{Node, Plan};
use crate::scenarios::{self, Class};
use crate::tenant::{Database, Tenant};
use crate::testbed::{self, CALLERS};

/// The time without faults before the first round, and between rounds.
const FIRST_QUIET_PERIOD: Duration = Duration::from_secs(3);
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Shorter runs are smoke tests, and leave out PostgreSQL because of its setup time.
const DATABASE_RUN_S_MIN: u64 = 60;

/// The options from the host; see [`crate::host::Chaos`].
#[derive(Debug, clap::Args)]
pub(crate) struct RunOptions {
    seed: u64,
    time_s: u64,
    only: Option<String>,
}

/// State that all scenarios of a run share.
struct SharedRun {
    plan: Plan,
    experiment: Experiment,
    runtime: Handle,
    /// Sends the timed writes of a zone loss. `None` if the tenant workload does not run.
    tenant_client: Option<Client>,
    /// The nodes that may exit in this round, each with phrases of which its last log line must
    /// contain one.
    may_exit: Mutex<Vec<(Node, &'static [&'static str])>>,
}

pub(crate) fn run(plan: Plan, asked: &RunOptions) -> anyhow::Result<()> {
    let RunOptions { seed, time_s, ref only } = *asked;
    let schedule = Schedule::new(seed, only.as_deref().map(scenarios::named).transpose()?);
    let (callers, history) = (testbed::path(CALLERS), testbed::path(history::FILE));
    let runtime = Runtime::new()?;
    let begun = Begun { seed, time_s, only: only.clone() };
    let experiment = runtime.block_on(Experiment::begin(plan, &callers, &history, begun))?;
    // Another build may not know continuous backup or the tenant's commands.
    let is_one_build = !Path::new(OTHER_BUILD).exists();
    if is_one_build {
        backup::enable(&experiment).context("cannot enable continuous backup")?;
    }
    let start = || Tenant::start(plan, &experiment, runtime.handle(), seed);
    let tenant = is_one_build.then(start).transpose();
    let tenant = tenant.context("cannot start the tenant workload")?;
    let agents = tenant.as_ref().map(|_| runtime.block_on(Agents::start(&experiment)));
    let agents = agents.transpose().context("cannot start the agents")?;
    let database = match tenant.as_ref().filter(|_| time_s >= DATABASE_RUN_S_MIN) {
        Some(tenant) => Database::start(plan, tenant).context("cannot set up the database")?,
        None => None,
    };
    let stage = SharedRun {
        plan,
        experiment,
        runtime: runtime.handle().clone(),
        tenant_client: tenant.as_ref().map(|tenant| tenant.client.clone()),
        may_exit: Mutex::default(),
    };

    println!("chaos: seed {seed}, {}", humantime::format_duration(Duration::from_secs(time_s)));
    // A slow setup must not shorten the faults.
    let time_s = time_s + stage.experiment.now() / SECOND;
    sleep(FIRST_QUIET_PERIOD);
    let is_whole = stage.run_rounds(schedule, time_s, tenant.as_ref())?;
    runtime.block_on(stage.experiment.stop());
    if let Some(database) = database {
        database.finish(is_whole);
    }
    if let Some(Err(error)) = tenant.map(|tenant| tenant.finish(is_whole)) {
        stage.promise("the tenant's audit trail can be read", Err(error));
    }
    if let Some(agents) = agents.filter(|_| is_whole) {
        let checked = runtime.block_on(agents.check_writes(&stage.experiment));
        stage.promise("each write through an agent is applied once and read back", checked);
    }
    if is_whole {
        println!("chaos: reading every key and decrypting every ciphertext");
        runtime.block_on(stage.experiment.close());
        Node::DATA.into_iter().for_each(|node| stage.verify_audit(node));
    }
    if is_whole && is_one_build {
        println!("chaos: verifying the backup, and restoring it after the loss of all nodes");
        if let Err(error) = backup::verify_and_restore(&stage.experiment, runtime.handle()) {
            stage.promise("the backup can be read", Err(error));
        }
    }
    Ok(())
}

impl SharedRun {
    /// Runs rounds until the time is over or the cluster fails to recover. Tells whether the
    /// cluster is healthy.
    fn run_rounds(
        &self,
        schedule: Schedule,
        time_s: u64,
        tenant: Option<&Tenant>,
    ) -> anyhow::Result<bool> {
        let mut ends_seen = BTreeMap::new();
        for parts in schedule.take_while(|_| self.experiment.now() < time_s * SECOND) {
            let began = self.experiment.now();
            let told = self.run_scenario(&parts);
            let is_zone_loss_alone =
                parts.iter().all(|part| part.scenario.class == Class::ZoneLoss);
            let whole = self.runtime.block_on(self.experiment.end_round(began, is_zone_loss_alone));
            self.note_exits(&mut ends_seen)?;
            let after = match &whole {
                Ok(took) => format!("healthy after {:.1} s", *took as f64 / SECOND as f64),
                Err(why) => format!("NOT WHOLE: {why}"),
            };
            println!("{:>5} s of {time_s}  {}; {after}", began / SECOND, told.join(" + "));
            if whole.is_err() {
                return Ok(false);
            }
            tenant.map(Tenant::note_members).transpose()?;
            sleep(QUIET_PERIOD);
        }
        Ok(true)
    }

    fn verify_audit(&self, node: Node) {
        let verified = testbed::shell_on(node, &format!("twinkeep audit verify {DATA}/audit"));
        self.promise(format!("the chain of {node}'s audit log is unbroken"), verified.map(drop));
    }

    /// Runs the scenarios of one round concurrently, and returns their descriptions.
    fn run_scenario(&self, parts: &[schedule::Part]) -> Vec<String> {
        // The first scenario learns that the others have finished when all have dropped their
        // senders.
        let (playing, others) = std::sync::mpsc::channel::<()>();
        let opening = &OnceLock::new();
        thread::scope(|threads| {
            let companions: Vec<_> = parts[1..]
                .iter()
                .map(|part| {
                    let playing = playing.clone();
                    threads.spawn(move || {
                        (Runner::new(self, part, opening, None).run_scenario(), playing).0
                    })
                })
                .collect();
            drop(playing);
            let first = Runner::new(self, &parts[0], opening, Some(others)).run_scenario();
            let others =
                companions.into_iter().map(|thread| thread.join().expect("scenarios do not panic"));
            [first].into_iter().chain(others).collect()
        })
    }

    /// Records the nodes that have exited by themselves since the last check.
    fn note_exits(&self, seen: &mut BTreeMap<Node, usize>) -> anyhow::Result<()> {
        let may_exit = std::mem::take(&mut *self.may_exit.lock());
        for node in Node::ALL {
            let ends = testbed::look(node)?.ends;
            let earlier = seen.insert(node, ends.len()).unwrap_or(0);
            for Exit { status, said } in ends.into_iter().skip(earlier) {
                let reasons = may_exit.iter().filter(|(who, _)| *who == node);
                let has_reason =
                    reasons.flat_map(|(_, words)| *words).any(|words| said.contains(words));
                if !has_reason {
                    println!("BROKEN: {node} exited, {status}: {said}");
                }
                self.experiment.note_exit(Ended {
                    at: self.experiment.now(),
                    node,
                    status,
                    said,
                    has_reason,
                });
            }
        }
        Ok(())
    }

    fn promise(&self, what: impl Into<String>, kept: anyhow::Result<()>) {
        let what = what.into();
        if let Err(why) = &kept {
            println!("BROKEN: {what}: {why:#}");
        }
        self.experiment.note_promise(what, &kept);
    }
}
