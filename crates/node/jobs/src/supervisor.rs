//! Restarts a background job that panics, and records when each job last ran. See ADR 86.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use metrics::{counter, gauge};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use twinkeep_pipeline::error::CallError;
use twinkeep_proto::v1;

use crate::metrics::{HEARTBEAT_AGE_SECONDS, PANICS_TOTAL};

/// The pause before a restart doubles from the first value to the second.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A panic is reported for this long. A job that has run as long gets the shortest pause again.
const PANIC_REPORTED: Duration = Duration::from_secs(900);
/// A periodic job that has not run for this long is stalled. The longest regular wait is 6 minutes.
const STALLED_AFTER: Duration = Duration::from_secs(900);

/// When a job is expected to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schedule {
    /// At least every few minutes. Each time is a heartbeat.
    Periodic,
    /// When an event arrives, such as a signal. Such a job has no heartbeat.
    OnEvent,
}

/// The background jobs of one node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Supervisor(Arc<Mutex<BTreeMap<String, Status>>>);

#[derive(Debug, Default)]
struct Status {
    /// `None` for a job that runs on events, or has finished.
    heartbeat: Option<Instant>,
    panics: u64,
    last_panic: Option<Instant>,
}

type Start = Box<dyn Fn() -> BoxFuture<'static, ()> + Send>;

impl Supervisor {
    /// Runs a job in a task of its own until it returns. After a panic, `start` is called again.
    pub fn spawn<F>(&self, name: &str, schedule: Schedule, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::spawn(self.supervise(name, schedule, Box::new(move || start().boxed())));
    }

    /// Returns the task that [`Self::spawn`] runs.
    pub(crate) fn supervise(
        &self,
        name: &str,
        schedule: Schedule,
        start: Start,
    ) -> BoxFuture<'static, ()> {
        let (this, name) = (self.clone(), name.to_owned());
        self.0.lock().entry(name.clone()).or_default();
        // Registered at zero, so that an alert sees the first panic as an increase.
        let panics = counter!(PANICS_TOTAL, "name" => name.clone());
        panics.increment(0);
        Box::pin(async move {
            let mut backoff = BACKOFF_MIN;
            loop {
                let began = Instant::now();
                let job = this.run_once(&name, schedule, start());
                if AssertUnwindSafe(job).catch_unwind().await.is_ok() {
                    return this.update(&name, |status| status.heartbeat = None);
                }
                if began.elapsed() >= PANIC_REPORTED {
                    backoff = BACKOFF_MIN;
                }
                this.update(&name, |status| {
                    status.panics += 1;
                    status.last_panic = Some(Instant::now());
                });
                panics.increment(1);
                let pause_s = backoff.as_secs();
                tracing::error!(job = name, pause_s, "a background job panicked and will restart");
                sleep(backoff).await;
                backoff = BACKOFF_MAX.min(backoff * 2);
            }
        })
    }

    async fn run_once(&self, name: &str, schedule: Schedule, mut job: BoxFuture<'static, ()>) {
        if cfg!(debug_assertions)
            && let Some(list) = std::env::var_os("TWINKEEP_TEST_PANICS")
        {
            job = futures::future::select(panic_if_listed(name.to_owned(), list).boxed(), job)
                .map(drop)
                .boxed();
        }
        poll_fn(|context| {
            if schedule == Schedule::Periodic {
                self.update(name, |status| status.heartbeat = Some(Instant::now()));
            }
            job.poll_unpin(context)
        })
        .await;
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Status)) {
        self.0.lock().get_mut(name).map(change);
    }

    /// Returns the jobs that have panicked recently or are stalled.
    #[must_use]
    pub fn problems(&self) -> Vec<v1::JobProblem> {
        let problem = |(name, status): (&String, &Status)| {
            let has_panicked = status.last_panic.is_some_and(|at| at.elapsed() < PANIC_REPORTED);
            let stalled = status.heartbeat.map(|at| at.elapsed()).filter(|s| *s >= STALLED_AFTER);
            (has_panicked || stalled.is_some()).then(|| v1::JobProblem {
                name: name.clone(),
                panics: status.panics,
                stalled_seconds: stalled.map_or(0, |stalled| stalled.as_secs()),
            })
        };
        self.0.lock().iter().filter_map(problem).collect()
    }

    /// Sets the heartbeat gauges. A scrape calls this, so that they do not depend on any job.
    pub fn sample(&self) {
        for (name, status) in self.0.lock().iter() {
            let age = status.heartbeat.map_or(0.0, |at| at.elapsed().as_secs_f64());
            gauge!(HEARTBEAT_AGE_SECONDS, "name" => name.clone()).set(age);
        }
    }
}

/// Turns a panic in the work on one record into its failure, so that the job reaches the others.
pub(crate) async fn isolated<T>(work: BoxFuture<'_, Result<T, CallError>>) -> Result<T, CallError> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or(Err(CallError::Panicked))
}

/// Panics once a line of the file `list` names the job. Tests use this in dev builds.
async fn panic_if_listed(name: String, list: std::ffi::OsString) {
    loop {
        let listed = std::fs::read_to_string(&list).unwrap_or_default();
        assert!(!listed.lines().any(|line| line == name), "injected by a test");
        sleep(Duration::from_millis(100)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a job whose nth run panics after `runs_s[n]` seconds, and returns its start times.
    fn panicking(supervisor: &Supervisor, runs_s: &'static [u64]) -> Arc<Mutex<Vec<u64>>> {
        let (starts, began) = (Arc::new(Mutex::new(Vec::new())), Instant::now());
        let shared = Arc::clone(&starts);
        supervisor.spawn("faulty", Schedule::OnEvent, move || {
            let run_s = runs_s.get(shared.lock().len());
            shared.lock().push(began.elapsed().as_secs());
            async move {
                let Some(run_s) = run_s else { return std::future::pending().await };
                sleep(Duration::from_secs(*run_s)).await;
                panic!("a bug");
            }
        });
        starts
    }

    fn problems(supervisor: &Supervisor) -> Vec<(String, u64, u64)> {
        let all = supervisor.problems().into_iter();
        all.map(|problem| (problem.name, problem.panics, problem.stalled_seconds)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_to_a_limit_and_starts_again_after_a_long_run() {
        let supervisor = Supervisor::default();
        let starts = panicking(&supervisor, &[0, 0, 0, 0, 0, 0, 0, 0, 1000]);
        sleep(Duration::from_secs(1200)).await;
        assert_eq!(*starts.lock(), [0, 1, 3, 7, 15, 31, 63, 123, 183, 1184]);
        assert_eq!(problems(&supervisor), [("faulty".to_owned(), 9, 0)]);
        sleep(PANIC_REPORTED).await;
        assert_eq!(problems(&supervisor), []);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_periodic_job_that_stops_running_is_stalled() {
        let supervisor = Supervisor::default();
        supervisor.spawn("stuck", Schedule::Periodic, std::future::pending);
        supervisor.spawn("waiting", Schedule::OnEvent, std::future::pending);
        supervisor.spawn("finished", Schedule::Periodic, || async {});
        supervisor.spawn("healthy", Schedule::Periodic, || async {
            loop {
                sleep(Duration::from_secs(300)).await;
            }
        });
        sleep(STALLED_AFTER - Duration::from_secs(1)).await;
        assert_eq!(problems(&supervisor), []);
        sleep(Duration::from_secs(101)).await;
        assert_eq!(problems(&supervisor), [("stuck".to_owned(), 0, 1000)]);
    }
}
