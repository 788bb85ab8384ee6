//! A run of chaos, in the clients' container: round after round of faults under load. After each, the cluster has to become whole by
//! itself. It only writes down what happens; [`crate::checks`] judges.

mod scene;
mod schedule;
mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::thread::{self, sleep};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};

pub(crate) use self::scene::Scene;
use self::schedule::Schedule;
use self::watch::Watch;
use crate::history::{self, Begun, Ended, Event, Promise, Recorder, Round, SECOND};
use crate::load::{self, Load};
use crate::machine::DATA;
use crate::plan::{Node, Plan};
use crate::scenarios::{self, Class};
use crate::testbed;

/// How long nothing goes wrong before the first round, and between two.
const FIRST_CALM: Duration = Duration::from_secs(3);
const CALM: Duration = Duration::from_secs(1);

/// What the host asks for; see [`crate::host::Chaos`].
#[derive(Debug, clap::Args)]
pub(crate) struct Asked {
    seed: u64,
    time_s: u64,
    only: Option<String>,
}

/// What all scenes of a run share.
struct Stage {
    plan: Plan,
    history: Arc<Recorder>,
    runtime: Handle,
    watch: Arc<Watch>,
    callers: Arc<load::Shared>,
    /// The nodes that have been given a reason to end in this round.
    may_end: Mutex<Vec<Node>>,
}

pub(crate) fn run(plan: Plan, asked: &Asked) -> anyhow::Result<()> {
    let Asked { seed, time_s, ref only } = *asked;
    let schedule = Schedule::new(seed, only.as_deref().map(scenarios::named).transpose()?);
    let history = Arc::new(Recorder::go_on(&testbed::path(history::FILE))?);
    history.add(&Event::Begun(Begun { seed, time_s, only: only.clone() }));
    let runtime = Runtime::new()?;
    let watch = runtime.block_on(Watch::start(plan, Arc::clone(&history)))?;
    runtime.block_on(watch.until_whole()).map_err(anyhow::Error::msg)?;
    let load = runtime.block_on(Load::start(plan, Arc::clone(&history), seed))?;
    let stage = Stage {
        plan,
        history,
        runtime: runtime.handle().clone(),
        watch,
        callers: Arc::clone(&load.shared),
        may_end: Mutex::default(),
    };

    println!("chaos: seed {seed}, {}", humantime::format_duration(Duration::from_secs(time_s)));
    sleep(FIRST_CALM);
    let is_whole = stage.play_all(schedule, time_s)?;
    let shared = runtime.block_on(load.stop());
    if is_whole {
        stage.close(&shared);
    }
    Ok(())
}

impl Stage {
    /// Plays rounds until the time is over, or the cluster does not become whole. Tells whether it is.
    fn play_all(&self, schedule: Schedule, time_s: u64) -> anyhow::Result<bool> {
        let mut ends_seen = BTreeMap::new();
        for parts in schedule.take_while(|_| self.history.now() < time_s * SECOND) {
            let began = self.history.now();
            let told = self.play(&parts);
            let mended = self.history.now();
            let whole = self.runtime.block_on(self.watch.until_whole()).map(|_| self.history.now());
            self.note_ends(&mut ends_seen)?;
            let after = match &whole {
                Ok(at) => format!("whole after {:.1} s", (at - mended) as f64 / SECOND as f64),
                Err(why) => format!("NOT WHOLE: {why}"),
            };
            println!("{:>5} s of {time_s}  {}; {after}", began / SECOND, told.join(" + "));
            let is_zone_loss_alone =
                parts.iter().all(|part| part.scenario.class == Class::ZoneLoss);
            self.history.add(&Event::Round(Round {
                began,
                mended,
                whole: whole.clone(),
                is_zone_loss_alone,
            }));
            if whole.is_err() {
                return Ok(false);
            }
            sleep(CALM);
        }
        Ok(true)
    }

    /// Writes down what the nodes have in the end: keys, ciphertexts that open, audit logs.
    fn close(&self, callers: &load::Shared) {
        println!("chaos: reading every key and opening every ciphertext");
        let read = self.runtime.block_on(load::close(self.plan, callers));
        self.promise("every node answers in the end", read);
        for node in Node::DATA {
            let verified = testbed::shell_on(node, &format!("twinkeep audit verify {DATA}/audit"));
            self.promise(
                format!("the chain of {node}'s audit log is unbroken"),
                verified.map(drop),
            );
        }
    }

    /// Plays the parts of one round side by side, and returns what each was.
    fn play(&self, parts: &[schedule::Part]) -> Vec<String> {
        // The first part learns that the others are over when all of them have dropped their ends of this.
        let (playing, others) = std::sync::mpsc::channel::<()>();
        let opening = &OnceLock::new();
        thread::scope(|threads| {
            let companions: Vec<_> = parts[1..]
                .iter()
                .map(|part| {
                    let playing = playing.clone();
                    threads.spawn(move || (Scene::new(self, part, opening, None).play(), playing).0)
                })
                .collect();
            drop(playing);
            let first = Scene::new(self, &parts[0], opening, Some(others)).play();
            let others =
                companions.into_iter().map(|thread| thread.join().expect("scenes do not panic"));
            [first].into_iter().chain(others).collect()
        })
    }

    /// Writes down which nodes have ended by themselves since the last look.
    fn note_ends(&self, seen: &mut BTreeMap<Node, usize>) -> anyhow::Result<()> {
        let may_end = std::mem::take(&mut *self.may_end.lock());
        for node in Node::ALL {
            let ends = testbed::look(node)?.ends;
            let earlier = seen.insert(node, ends.len()).unwrap_or(0);
            for end in ends.into_iter().skip(earlier) {
                let (at, has_reason) = (self.history.now(), may_end.contains(&node));
                self.history.add(&Event::Ended(Ended {
                    at,
                    node,
                    status: end.status,
                    said: end.said,
                    has_reason,
                }));
            }
        }
        Ok(())
    }

    fn promise(&self, what: impl Into<String>, kept: anyhow::Result<()>) {
        let (what, broken) = (what.into(), kept.err().map(|error| format!("{error:#}")));
        if let Some(why) = &broken {
            println!("BROKEN: {what}: {why}");
        }
        self.history.add(&Event::Promise(Promise { at: self.history.now(), what, broken }));
    }
}
