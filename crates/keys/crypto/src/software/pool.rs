//! A bounded thread pool with a bounded queue for slow operations.
//!
//! An RSA-4096 signature takes milliseconds, and RSA key generation up to seconds. On an I/O thread
//! they would block every other call, so they run on worker threads, one per core. Workers have a
//! lower priority than I/O threads ([`NICENESS`], [`time_slice`]) and yield between operations, but
//! are never starved. Tenants share them by time ([`FairQueue`]), and so do a tenant's callers, so
//! one caller's flood delays another's single signature by at most the running job. A job whose
//! deadline has passed, or whose caller has gone, is never started. A job that would spend most of
//! its time queued is refused at once, so that its caller can go to another node.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;
use tokio::time::timeout_at;
use twinkeep_sysmem::time_slice;

use super::fair_queue::FairQueue;
use crate::backend::{Call, Error, Failure, Unavailable};

/// Most operations that wait for a worker; more are refused as busy, so that the caller can go to
/// another node while there is time.
const WAITING_MAX: usize = 1024;
/// Most operations of one caller that wait: nobody fills the queue alone.
const WAITING_OF_ONE_MAX: usize = WAITING_MAX / 2;
/// The same for a tenant, which can add any number of callers.
const WAITING_OF_TENANT_MAX: usize = WAITING_MAX * 3 / 4;
/// How far workers stand back behind threads that poll sockets, which have 0: a thread of niceness
/// 15 gets a thirtieth of a core that another keeps busy (sched(7)), and what is left idle. What
/// other values do is measured in docs/internals/benchmarks.md.
pub(super) const NICENESS: i32 = 15;

/// Bounded access to worker threads. Started with the first operation, ended with the pool.
pub(super) struct Pool {
    workers: usize,
    niceness: i32,
    shared: Arc<Shared>,
    started: OnceLock<()>,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    work: Condvar,
}

#[derive(Default)]
struct Queue {
    /// One turn of its tenant for each job.
    turns: FairQueue<()>,
    /// The jobs of each tenant's callers, with the times at which they were queued.
    jobs: HashMap<u64, FairQueue<(Instant, Job)>>,
    closed: bool,
}

impl Queue {
    /// Takes the next job, with its tenant and caller.
    fn pop(&mut self) -> Option<(u64, u64, Job)> {
        let (tenant, ()) = self.turns.pop()?;
        let (caller, (_, job)) = self.jobs.get_mut(&tenant)?.pop()?;
        Some((tenant, caller, job))
    }

    fn done(&mut self, tenant: u64, caller: u64, took: Duration) {
        self.turns.done(tenant, took);
        let Some(jobs) = self.jobs.get_mut(&tenant) else { return };
        jobs.done(caller, took);
        if jobs.is_idle() {
            self.jobs.remove(&tenant);
        }
    }
}

/// One operation, ready to run; does nothing when nobody wants its result.
type Job = Box<dyn FnOnce() + Send>;

impl Pool {
    /// As many operations at a time as there are cores.
    pub(super) fn new(niceness: i32) -> Self {
        let mut pool = Self::with_workers(thread::available_parallelism().map_or(1, usize::from));
        pool.niceness = niceness;
        pool
    }

    fn with_workers(workers: usize) -> Self {
        Self { workers, niceness: NICENESS, shared: Arc::default(), started: OnceLock::new() }
    }

    /// Runs `work` when a worker is free. Work that was begun runs to its end, also when nobody
    /// waits for it any more, and keeps its worker until then.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: Call,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (answer, answered) = oneshot::channel();
        self.enqueue(
            call,
            Box::new(move || {
                if answer.is_closed() {
                    return;
                }
                // The workers may have been busy for longer than the call has time.
                let result = if Instant::now() < call.deadline() {
                    work()
                } else {
                    Err(Error::DeadlineExceeded)
                };
                // Whoever gave up meanwhile is not told.
                let _ = answer.send(result);
            }),
        )?;
        timeout_at(call.deadline().into(), answered)
            .await
            .map_err(|_| Error::DeadlineExceeded)?
            .map_err(|_| Failure::WorkerLost)?
    }

    fn enqueue(&self, call: Call, job: Job) -> Result<(), Error> {
        let mut queue = self.shared.queue.lock();
        let (tenant, caller, waiting) = (call.tenant(), call.caller(), queue.turns.waiting());
        let jobs = queue.jobs.get(&tenant);
        let is_full = waiting >= WAITING_MAX
            || queue.turns.waiting_of(tenant) >= WAITING_OF_TENANT_MAX
            || jobs.is_some_and(|jobs| jobs.waiting_of(caller) >= WAITING_OF_ONE_MAX);
        // The wait of the caller's oldest job estimates that of the new one.
        let now = Instant::now();
        let time_left = call.deadline().saturating_duration_since(now);
        // A call that is already late fails with its own error.
        let oldest = jobs.and_then(|jobs| jobs.oldest_of(caller)).filter(|_| !time_left.is_zero());
        let is_late = oldest.is_some_and(|(queued, _)| now - *queued > time_left / 2);
        if is_full || is_late {
            return Err(Error::Unavailable(Unavailable::Busy { waiting }));
        }
        queue.turns.push(tenant, ());
        queue.jobs.entry(tenant).or_default().push(caller, (now, job));
        drop(queue);
        self.started.get_or_init(|| self.start());
        self.shared.work.notify_one();
        Ok(())
    }

    fn start(&self) {
        for number in 0..self.workers {
            let (shared, niceness) = (Arc::clone(&self.shared), self.niceness);
            let started = thread::Builder::new()
                .name(format!("crypto-{number}"))
                .spawn(move || shared.run(niceness));
            if let Err(error) = started {
                tracing::error!(%error, "a crypto worker does not start");
            }
        }
    }
}

impl Shared {
    /// Works until the pool is gone.
    fn run(&self, niceness: i32) {
        lower_priority(niceness);
        while let Some((tenant, caller, job)) = self.next() {
            let began = Instant::now();
            // A panic is the failure of that call alone: its sender is dropped.
            let _ = catch_unwind(AssertUnwindSafe(job));
            self.queue.lock().done(tenant, caller, began.elapsed());
            // A thread that polls and was put off for this one is let on now, and not at the
            // kernel's next tick, which comes up to four milliseconds later.
            thread::yield_now();
        }
    }

    fn next(&self) -> Option<(u64, u64, Job)> {
        let mut queue = self.queue.lock();
        loop {
            if queue.closed {
                return None;
            }
            if let Some(next) = queue.pop() {
                return Some(next);
            }
            self.work.wait(&mut queue);
        }
    }
}

/// Has the calling thread, a worker, stand back. What the kernel refuses costs fairness, not
/// correctness.
fn lower_priority(niceness: i32) {
    // On Linux this is the calling thread's alone.
    if let Err(error) = rustix::process::nice(niceness) {
        tracing::warn!(%error, "a crypto worker keeps its priority");
    }
    if let Err(error) = time_slice::shorten(time_slice::OPERATIONS) {
        tracing::warn!(%error, "cannot shorten a crypto worker's time slice");
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        queue.closed = true;
        let left = std::mem::take(&mut queue.jobs);
        drop(queue);
        self.shared.work.notify_all();
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn soon() -> Call {
        Call::within(Duration::from_millis(50))
    }

    fn later() -> Call {
        Call::within(Duration::from_secs(60))
    }

    impl Pool {
        fn waiting(&self) -> usize {
            self.shared.queue.lock().turns.waiting()
        }
    }

    /// Keeps the only worker busy until the sender is used; returns once it is.
    async fn occupy(
        pool: &Arc<Pool>,
    ) -> (mpsc::Sender<()>, tokio::task::JoinHandle<Result<(), Error>>) {
        let (release, held) = mpsc::channel::<()>();
        let (begun, has_begun) = oneshot::channel();
        let pool = Arc::clone(pool);
        let first = tokio::spawn(async move {
            pool.run(later(), move || {
                begun.send(()).unwrap();
                held.recv().unwrap();
                Ok(())
            })
            .await
        });
        has_begun.await.unwrap();
        (release, first)
    }

    #[tokio::test]
    async fn work_queued_past_its_deadline_is_never_started() {
        let pool = Arc::new(Pool::with_workers(1));
        let (release, first) = occupy(&pool).await;
        let second =
            pool.run(soon(), || -> Result<(), _> { panic!("begun after its deadline") }).await;
        assert!(matches!(second, Err(Error::DeadlineExceeded)));
        release.send(()).unwrap();
        first.await.unwrap().unwrap();
        assert_eq!(pool.run(later(), || Ok(1)).await.unwrap(), 1);
        assert_eq!(pool.waiting(), 0);
    }

    #[tokio::test]
    async fn work_past_its_deadline_fails_and_keeps_its_worker() {
        let pool = Pool::with_workers(1);
        let (release, held) = mpsc::channel::<()>();
        let slow = pool.run(soon(), move || {
            held.recv().unwrap();
            Ok(())
        });
        assert!(matches!(slow.await, Err(Error::DeadlineExceeded)));
        assert!(matches!(pool.run(soon(), || Ok(0)).await, Err(Error::DeadlineExceeded)));
        release.send(()).unwrap();
        assert_eq!(pool.run(later(), || Ok(2)).await.unwrap(), 2);
    }

    #[tokio::test]
    async fn full_queue_is_busy_and_nobody_fills_it_alone() {
        let pool = Pool::with_workers(0);
        let accepted = |tenant, caller: u64| {
            let call = later().of(Call::share(tenant, caller << u32::BITS));
            (0..WAITING_MAX).filter(|_| pool.enqueue(call, Box::new(|| ())).is_ok()).count()
        };
        assert_eq!([1, 2, 3].map(|caller| accepted(1, caller)), [512, 256, 0]);
        assert_eq!(accepted(2, 1), 256);
        let refused = pool.run(later().of(Call::share(3, 0)), || Ok(())).await;
        assert!(matches!(
            refused,
            Err(Error::Unavailable(Unavailable::Busy { waiting: WAITING_MAX }))
        ));
    }

    #[test]
    fn tenant_gets_no_more_time_for_having_more_callers() {
        let pool = Pool::with_workers(0);
        for (tenant, caller) in (0..100_u64).flat_map(|caller| [(1, caller), (2, 0)]) {
            let call = later().of(Call::share(tenant, caller << u32::BITS));
            pool.enqueue(call, Box::new(|| ())).unwrap();
        }
        let mut queue = pool.shared.queue.lock();
        let mut served = [0; 3];
        for _ in 0..100 {
            let (tenant, caller, _) = queue.pop().unwrap();
            queue.done(tenant, caller, Duration::from_millis(1));
            served[tenant as usize] += 1;
        }
        assert_eq!(served, [0, 50, 50]);
    }

    #[tokio::test]
    async fn work_that_would_wait_for_most_of_its_time_is_refused_at_once() {
        let pool = Pool::with_workers(0);
        let mut first = Box::pin(pool.run(later().of(1), || Ok(())));
        assert!(futures::poll!(&mut first).is_pending());
        thread::sleep(Duration::from_millis(30));
        let refused = pool.run(soon().of(1), || Ok(())).await;
        assert!(matches!(refused, Err(Error::Unavailable(Unavailable::Busy { waiting: 1 }))));
        for call in [later().of(1), soon().of(2)] {
            assert!(pool.enqueue(call, Box::new(|| ())).is_ok());
        }
    }

    #[tokio::test]
    async fn cancelled_work_is_never_started() {
        let pool = Arc::new(Pool::with_workers(1));
        let (release, first) = occupy(&pool).await;
        let given_up = pool.run(later(), || -> Result<(), _> { panic!("begun for nobody") });
        assert!(tokio::time::timeout(Duration::from_millis(10), given_up).await.is_err());
        release.send(()).unwrap();
        first.await.unwrap().unwrap();
        assert_eq!(pool.run(later(), || Ok(3)).await.unwrap(), 3);
    }

    #[tokio::test]
    async fn single_job_does_not_wait_behind_the_flood_of_another_caller() {
        let pool = Arc::new(Pool::with_workers(1));
        let (release, first) = occupy(&pool).await;
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut calls = Vec::new();
        for caller in std::iter::repeat_n(1, 100).chain([2]) {
            let (pool, order) = (Arc::clone(&pool), Arc::clone(&order));
            calls.push(tokio::spawn(async move {
                let work = move || {
                    order.lock().push(caller);
                    thread::sleep(Duration::from_millis(1));
                    Ok(())
                };
                pool.run(later().of(caller), work).await
            }));
        }
        while pool.waiting() < 101 {
            tokio::task::yield_now().await;
        }
        release.send(()).unwrap();
        first.await.unwrap().unwrap();
        for call in calls {
            call.await.unwrap().unwrap();
        }
        let place = order.lock().iter().position(|caller| *caller == 2).unwrap();
        assert!(place <= 2, "the single job was number {place}");
    }

    #[tokio::test]
    async fn panic_in_the_work_is_an_error_of_that_call_alone() {
        let pool = Pool::with_workers(1);
        let lost = pool.run(later(), || -> Result<(), _> { panic!("planted") }).await;
        assert!(matches!(lost, Err(Error::Internal(Failure::WorkerLost))));
        assert_eq!(pool.run(later(), || Ok(3)).await.unwrap(), 3);
    }
}
