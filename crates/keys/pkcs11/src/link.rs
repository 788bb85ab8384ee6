//! The node's end of the connection to one agent: sends jobs, receives responses and stops the
//! agent.
//!
//! PKCS#11 cannot cancel a call, so an agent that does not respond for too long is killed. Time is
//! counted in ticks of this process, so a node that was itself suspended does not blame its agent.
//! No message from an agent is trusted to be well-formed.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use twinkeep_files::text::plain;

use crate::config::{EndpointConfig, SESSIONS_MAX};
use crate::fault::{Fault, Kind};
use crate::frames::Inbox;
use crate::metrics;
use crate::outbox::{AT_ONCE, Outbox};
use crate::quirks::Quirks;
use crate::wire::{Job, JobOutput, Known, Lane, Request, Response, Setup, WORKERS_NOTICE};

/// Ticks in the hang limit.
const HANG_TICKS: u32 = 20;
/// Ticks within which a job has to be begun, and of silence after which no more are sent.
const STALL_TICKS: u32 = HANG_TICKS / 5;
/// How many hang limits a heavy job has: two minutes by default, for RSA-4096 on a slow device.
const HEAVY_FACTOR: u32 = 24;
/// Jobs that one caller may have with the agent for each session: enough to keep all busy.
const JOBS_PER_SESSION: usize = 16;
/// Most jobs that wait for each other before they are sent.
const JOBS_TOGETHER_MAX: usize = 32;
/// Callers are told apart by so many places; some share one.
const LANES: usize = 61;
/// Of the node's own jobs.
const OWN_LANE: Lane = LANES;
/// Permits that heavy jobs share: the square of the most that may run, so that rounding lets in
/// none too many.
const HEAVY_PERMITS: u32 = (SESSIONS_MAX / SESSIONS_PER_HEAVY).pow(2);
const SESSIONS_PER_HEAVY: u32 = 4;
/// Most characters of a text from the agent.
const TEXT_MAX: usize = 300;

/// A running agent that has found its token. It is [ended](Self::end) when this is dropped.
pub(crate) struct Link {
    shared: Arc<Shared>,
    lanes: [Arc<Semaphore>; LANES],
    /// Heavy jobs get a quarter of the sessions that the token gives: the fewer those are, the more
    /// permits each takes.
    heavy: Arc<Semaphore>,
    pub(crate) pid: u32,
    pub(crate) token: String,
    pub(crate) quirks: Quirks,
}

struct Shared {
    outbox: Outbox,
    tick: Duration,
    state: Mutex<LinkState>,
    ended: CancellationToken,
}

/// An agent's process, which is killed when it hangs or its link has ended.
struct Process {
    child: Child,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct LinkState {
    next_id: u64,
    /// Sessions that take jobs, as the agent said last; 0 before it has started them.
    workers: u32,
    open: HashMap<u64, PendingJob>,
    /// Ticks without any answer, while a light job waited for one.
    silent_ticks: u32,
    end: Option<Fault>,
    /// Ticks that a login had left at the end: so long the agent may take to leave by itself.
    grace_ticks: u32,
}

/// A job that is with the agent, whether its caller still waits or not.
struct PendingJob {
    answer: oneshot::Sender<Result<JobOutput, Fault>>,
    /// Where its caller waits.
    runtime: Handle,
    is_heavy: bool,
    is_login: bool,
    ticks_left: u32,
    _place: Option<OwnedSemaphorePermit>,
}

impl Link {
    pub(crate) async fn start(
        program: &Path,
        config: EndpointConfig,
        known: Option<Known>,
    ) -> Result<Self, Fault> {
        let failed =
            |error| Kind::Device.fault(format!("{} cannot be started: {error}", program.display()));
        let mut link = Self::spawn(program, &config).map_err(failed)?;
        metrics::agent_started();
        let EndpointConfig { library, token_label, sessions, quirks, .. } = config;
        let setup = Setup { library, token_label, sessions, quirks, known };
        let name = link.submit(&Job::Open(Box::new(setup))).await?.bytes()?;
        link.token = sanitize(&String::from_utf8_lossy(&name));
        Ok(link)
    }

    fn spawn(program: &Path, config: &EndpointConfig) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let reading = socket.try_clone()?;
        let child = Command::new(program)
            .env_clear()
            .envs(&config.quirks.environment)
            .envs(&config.environment)
            .stdin(OwnedFd::from(theirs))
            // What a library prints may hold anything, and stays out of the node's log.
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // A signal to the node's group is for the node, which needs its agents while it drains.
            .process_group(0)
            .spawn()?;
        let process = Process { child, shared: Shared::new(socket, config.hang_limit) };
        let sessions = config.sessions as usize;
        let link = Self {
            shared: Arc::clone(&process.shared),
            lanes: std::array::from_fn(|_| Arc::new(Semaphore::new(sessions * JOBS_PER_SESSION))),
            heavy: Arc::new(Semaphore::new(HEAVY_PERMITS as usize)),
            pid: process.child.id().unwrap_or_default(),
            token: String::new(),
            quirks: config.quirks.clone(),
        };
        let [reader, writer] = std::array::from_fn(|_| Arc::clone(&link.shared));
        thread::Builder::new().name("hsm-read".into()).spawn(move || reader.read(reading))?;
        thread::Builder::new().name("hsm-write".into()).spawn(move || writer.outbox.pump())?;
        tokio::spawn(process.watch());
        Ok(link)
    }

    /// Has a job of the node's own done.
    pub(crate) async fn submit(&self, job: &Job) -> Result<JobOutput, Fault> {
        self.send(job, OWN_LANE, Duration::MAX, None).await
    }

    /// Has a caller's job done, in that caller's turn.
    pub(crate) async fn submit_for(
        &self,
        call: twinkeep_crypto::Call,
        job: &Job,
    ) -> Result<JobOutput, Fault> {
        let lane = call.caller() as usize % LANES;
        let (places, permits) = match job.is_heavy() {
            true => (&self.heavy, HEAVY_PERMITS / self.shared.state.lock().heavy_max()),
            false => (&self.lanes[lane], 1),
        };
        let place =
            Arc::clone(places).acquire_many_owned(permits).await.expect("no lane is ever closed");
        let left = call.remaining().map_err(|late| Kind::Late.fault(late))?;
        self.send(job, lane, left, Some(place)).await
    }

    async fn send(
        &self,
        job: &Job,
        lane: Lane,
        left: Duration,
        place: Option<OwnedSemaphorePermit>,
    ) -> Result<JobOutput, Fault> {
        let (answer, answered) = oneshot::channel();
        let (is_heavy, is_login) = (job.is_heavy(), matches!(job, Job::LogIn(_)));
        let ticks_left = STALL_TICKS + HANG_TICKS * if is_heavy { HEAVY_FACTOR } else { 1 };
        let runtime = Handle::current();
        let open = PendingJob { answer, runtime, is_heavy, is_login, ticks_left, _place: place };
        let (id, batch_size) = self.shared.state.lock().enter(open)?;
        let within_ms = left.min(self.shared.tick * STALL_TICKS).as_millis() as u64;
        self.shared.post(Request { id, within_ms, job, lane }, batch_size).await;
        let Ok(result) = answered.await else { return Err(self.ended().await) };
        result
    }

    /// Tells whether the agent owes answers and has given none for a fifth of the hang limit.
    pub(crate) fn is_stalled(&self) -> bool {
        self.shared.state.lock().silent_ticks > STALL_TICKS
    }

    /// Returns how many sessions take jobs.
    pub(crate) fn workers(&self) -> u32 {
        self.shared.state.lock().workers
    }

    /// Fails all jobs for this reason and kills the agent, though not within a login that is still
    /// in time.
    pub(crate) fn end(&self, why: Fault) {
        self.shared.end(why);
    }

    /// Waits for the agent's end, and returns the reason.
    pub(crate) async fn ended(&self) -> Fault {
        self.shared.ended.cancelled().await;
        self.shared.state.lock().end.clone().expect("the reason is noted before the end is told")
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.end(Kind::Device.fault("the connection was closed"));
    }
}

impl Shared {
    fn new(socket: UnixStream, hang_limit: Duration) -> Arc<Self> {
        let (state, ended) = Default::default();
        Arc::new(Self { outbox: Outbox::new(socket), tick: hang_limit / HANG_TICKS, state, ended })
    }

    /// Sends a job with those that this thread is about to ask for. One write for each would slow
    /// down a node that is too slow for its token already (ADR 24). The node's own jobs wait for no
    /// other, since a password may be refused meanwhile.
    async fn post(&self, request: Request<&Job>, batch_size: usize) {
        let complete = self.outbox.queue(&request, batch_size);
        if request.lane == OWN_LANE {
            self.outbox.release(AT_ONCE);
        } else if complete.is_some() {
            yield_now().await;
        }
    }

    fn read(&self, socket: UnixStream) {
        let mut inbox = Inbox::new(socket);
        let mut settled = Vec::new();
        while let Ok((id, result)) = inbox.receive::<Response>() {
            if let (WORKERS_NOTICE, Ok(JobOutput::Number(workers))) = (id, &result) {
                self.state.lock().workers = *workers;
            } else {
                let Some(open) = self.state.lock().settle(id) else { break };
                settled
                    .push((open, result.map_err(|fault| fault.kind.fault(sanitize(&fault.text)))));
            }
            if !inbox.has_more() {
                // No further job may come to take the last ones of a burst along.
                let batch_size = self.state.lock().batch_size();
                self.outbox.release(batch_size);
                deliver(&mut settled);
            }
        }
        self.end(Kind::Device.fault("the agent has exited"));
    }

    fn end(&self, why: Fault) {
        self.state.lock().close(why);
        self.ended.cancel();
        self.outbox.close();
    }
}

impl Process {
    async fn watch(mut self) {
        let Self { child, shared } = &mut self;
        while shared.ended.run_until_cancelled(sleep(shared.tick)).await.is_some() {
            let hangs = shared.state.lock().tick();
            if hangs {
                shared.end(Kind::Device.fault("the agent hung, and was killed"));
            }
        }
        // SoftHSM writes its token's file anew in a login. A kill there can leave that empty, which
        // loses all keys.
        let grace = shared.tick * shared.state.lock().grace_ticks;
        if let Ok(Ok(_)) = timeout(grace, child.wait()).await {
            return;
        }
        if let Err(error) = child.kill().await {
            tracing::warn!(%error, "an agent could not be killed");
        }
    }
}

/// For a node that stops, and drops its tasks. An agent within a login is left to end by itself.
impl Drop for Process {
    fn drop(&mut self) {
        self.shared.end(Kind::Device.fault("the node stops"));
        if self.shared.state.lock().grace_ticks == 0 {
            // It may have ended already.
            let _ = self.child.start_kill();
        }
    }
}

impl LinkState {
    /// Returns the job's id, and the size of the batch in which it goes out.
    fn enter(&mut self, open: PendingJob) -> Result<(u64, usize), Fault> {
        if let Some(end) = &self.end {
            return Err(end.clone());
        }
        self.next_id += 1;
        self.open.insert(self.next_id, open);
        Ok((self.next_id, self.batch_size()))
    }

    /// Returns how many jobs go out together. Beyond one in each session and another behind it,
    /// they would only wait over there: half of those may wait here (ADR 24).
    fn batch_size(&self) -> usize {
        let spare = self.open.len().saturating_sub(2 * self.workers.max(1) as usize);
        (spare / 2).min(JOBS_TOGETHER_MAX)
    }

    /// Returns how many heavy jobs may run together.
    fn heavy_max(&self) -> u32 {
        self.workers.clamp(1, SESSIONS_MAX).div_ceil(SESSIONS_PER_HEAVY)
    }

    fn settle(&mut self, id: u64) -> Option<PendingJob> {
        self.silent_ticks = 0;
        self.open.remove(&id)
    }

    /// Fails all jobs. The first reason counts.
    fn close(&mut self, why: Fault) {
        self.end.get_or_insert(why);
        if let Some(login) = self.open.values().find(|open| open.is_login) {
            self.grace_ticks = login.ticks_left;
        }
        self.open.clear();
    }

    /// Lets a tick pass; tells whether a job is overdue.
    fn tick(&mut self) -> bool {
        self.silent_ticks += u32::from(self.open.values().any(|open| !open.is_heavy));
        let heavy = self.open.values().filter(|open| open.is_heavy).count();
        // Where keys are being made in all sessions, a light job waits and does not hang.
        let is_taken = heavy >= self.workers.max(1) as usize;
        for open in self.open.values_mut().filter(|open| open.is_heavy || !is_taken) {
            open.ticks_left = open.ticks_left.saturating_sub(1);
        }
        self.open.values().any(|open| open.ticks_left == 0)
    }
}

/// Gives answers to those who wait, by one task in each of their runtimes. From this thread each
/// would cost a system call, and go to its client in a write of its own.
fn deliver(settled: &mut Vec<(PendingJob, Result<JobOutput, Fault>)>) {
    while let Some(runtime) = settled.first().map(|(open, _)| open.runtime.clone()) {
        let theirs: Vec<_> =
            settled.extract_if(.., |(open, _)| open.runtime.id() == runtime.id()).collect();
        runtime.spawn(async {
            for (open, result) in theirs {
                // Its caller may have left.
                let _ = open.answer.send(result);
            }
        });
    }
}

fn sanitize(text: &str) -> String {
    plain(&text.chars().take(TEXT_MAX).collect::<String>())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn light(answer: oneshot::Sender<Result<JobOutput, Fault>>) -> PendingJob {
        let runtime = Handle::current();
        PendingJob {
            answer,
            runtime,
            is_heavy: false,
            is_login: false,
            ticks_left: 1,
            _place: None,
        }
    }

    /// Returns a link that reads and has no pump, its agent's way to it, and what tells the ids of
    /// the jobs that have come there.
    fn unpumped() -> (Arc<Shared>, Outbox, impl FnMut() -> Vec<u64>) {
        let (near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let shared = Shared::new(near.try_clone().unwrap(), Duration::ZERO);
        let (reader, mut inbox) = (Arc::clone(&shared), Inbox::new(far.try_clone().unwrap()));
        thread::spawn(move || reader.read(near));
        let mut next = move || Some(inbox.receive::<Request<Job>>().ok()?.id);
        (shared, Outbox::new(far), move || std::iter::from_fn(&mut next).collect())
    }

    fn probe(id: u64) -> Request<&'static Job> {
        Request { id, within_ms: 0, job: &Job::Probe, lane: 0 }
    }

    #[tokio::test]
    async fn jobs_of_one_poll_are_batched_even_if_the_first_is_cancelled() {
        let (shared, _agent, mut come) = unpumped();
        let mut first = Box::pin(shared.post(probe(1), AT_ONCE));
        assert!(first.as_mut().now_or_never().is_none());
        shared.post(probe(2), AT_ONCE).await;
        assert!(come().is_empty());
        drop(first);
        assert_eq!(come(), [1, 2]);
    }

    #[tokio::test]
    async fn own_job_goes_before_any_other_task_runs() {
        let (shared, _agent, mut come) = unpumped();
        for batch_size in [AT_ONCE, 2, JOBS_TOGETHER_MAX] {
            let _callers = shared.outbox.queue(&probe(1), batch_size);
            shared.post(Request { lane: OWN_LANE, ..probe(2) }, batch_size).now_or_never().unwrap();
            assert_eq!(come(), [1, 2], "in batches of {batch_size}");
        }
    }

    #[tokio::test]
    async fn response_flushes_the_last_jobs_of_a_burst() {
        let (shared, agent, mut come) = unpumped();
        let (answer, answered) = oneshot::channel();
        let (id, _) = shared.state.lock().enter(light(answer)).unwrap();
        shared.post(probe(2), JOBS_TOGETHER_MAX).await;
        assert!(come().is_empty());
        agent.send(&(id, Ok::<_, Fault>(JobOutput::Done)), AT_ONCE);
        assert!(matches!(answered.await, Ok(Ok(JobOutput::Done))));
        assert_eq!(come(), [2]);
    }

    #[tokio::test]
    async fn jobs_wait_for_each_other_only_behind_a_backlog() {
        let mut state = LinkState { workers: 16, ..LinkState::default() };
        let batches: Vec<_> =
            (0..256).map(|_| state.enter(light(oneshot::channel().0)).unwrap().1).collect();
        for (open, batch_size) in [(1, 0), (32, 0), (36, 2), (64, 16), (256, 32)] {
            assert_eq!(batches[open - 1], batch_size, "{open} are open");
        }
    }
}
