//! The threads that run lists, searches and reports, apart from those that serve callers (ADR 125).
//!
//! A thread polls one future at a time, and tenants share the threads by the time that their polls
//! take. A future keeps the runtime that it came from, for its timers and the tasks that it spawns.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};
use std::{io, thread};

use futures::FutureExt as _;
use futures::future::{BoxFuture, RemoteHandle};
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use twinkeep_crypto::FairQueue;

/// A node's scan threads. They exit when this is dropped.
pub struct ScanThreads {
    shared: Arc<Shared>,
    cpu_time: fn() -> Duration,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    work: Condvar,
}

#[derive(Default)]
struct Queue {
    ready: FairQueue<Arc<Task>>,
    is_closed: bool,
}

struct Task {
    /// `None` once it has completed.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    is_queued: AtomicBool,
    tenant: u64,
    runtime: Handle,
    shared: Arc<Shared>,
}

impl ScanThreads {
    /// Starts `count` threads, each of which first calls `prepare`. `cpu_time` returns the
    /// processor time that the calling thread has used.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(count: usize, prepare: fn(), cpu_time: fn() -> Duration) -> io::Result<Self> {
        let threads = Self { shared: Arc::default(), cpu_time };
        for number in 0..count {
            let shared = Arc::clone(&threads.shared);
            thread::Builder::new().name(format!("scans-{number}")).spawn(move || {
                prepare();
                shared.run();
            })?;
        }
        Ok(threads)
    }

    /// Runs a future on these threads, and passes the processor time of each poll to `charge`.
    /// Dropping the handle cancels the future, and a panic resumes where the handle is awaited.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        tenant: u64,
        charge: impl Fn(Duration) + Send + 'static,
        mut future: BoxFuture<'static, T>,
    ) -> RemoteHandle<T> {
        let cpu_time = self.cpu_time;
        let charged = std::future::poll_fn(move |context| {
            let before = cpu_time();
            let polled = future.poll_unpin(context);
            charge(cpu_time().saturating_sub(before));
            polled
        });
        let (remote, handle) = charged.remote_handle();
        let task = Task {
            future: Mutex::new(Some(remote.boxed())),
            is_queued: AtomicBool::new(false),
            tenant,
            runtime: Handle::current(),
            shared: Arc::clone(&self.shared),
        };
        Arc::new(task).wake();
        handle
    }
}

impl Drop for ScanThreads {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        queue.is_closed = true;
        let left = queue.ready.drain();
        // Dropping a future may wake another, which takes the lock.
        drop(queue);
        self.shared.work.notify_all();
        drop(left);
    }
}

impl Shared {
    fn run(&self) {
        while let Some((tenant, task)) = self.next() {
            let began = Instant::now();
            task.poll();
            self.queue.lock().ready.done(tenant, began.elapsed());
            // A caller thread that waits for this core runs now, not at the kernel's next tick.
            thread::yield_now();
        }
    }

    fn next(&self) -> Option<(u64, Arc<Task>)> {
        let mut queue = self.queue.lock();
        while !queue.is_closed {
            if let Some(next) = queue.ready.pop() {
                return Some(next);
            }
            self.work.wait(&mut queue);
        }
        None
    }
}

impl Task {
    fn poll(self: &Arc<Self>) {
        let _runtime = self.runtime.enter();
        let mut future = self.future.lock();
        // Before the poll, so that a wake-up during it queues the task again.
        self.is_queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(Arc::clone(self));
        let mut context = Context::from_waker(&waker);
        if future.as_mut().is_some_and(|future| future.poll_unpin(&mut context).is_ready()) {
            *future = None;
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut queue = self.shared.queue.lock();
        if !queue.is_closed {
            queue.ready.push(self.tenant, Arc::clone(&self));
        }
        drop(queue);
        self.shared.work.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;
    use std::sync::mpsc;

    use tokio::sync::oneshot;

    use super::*;

    fn one_thread() -> ScanThreads {
        ScanThreads::start(1, || (), || Duration::ZERO).unwrap()
    }

    #[tokio::test]
    async fn future_runs_on_a_scan_thread_with_the_timers_of_its_runtime() {
        let work = async {
            tokio::task::yield_now().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
            thread::current().name().map(str::to_owned)
        };
        let threads = one_thread();
        assert_eq!(threads.spawn(1, drop, work.boxed()).await.unwrap(), "scans-0");
    }

    #[tokio::test]
    async fn tenant_does_not_wait_behind_the_queue_of_another() {
        let (threads, order) = (one_thread(), Arc::new(Mutex::new(Vec::new())));
        let (release, held) = mpsc::channel::<()>();
        let spawn = |tenant| {
            let order = Arc::clone(&order);
            threads.spawn(tenant, drop, async move { order.lock().push(tenant) }.boxed())
        };
        let mut all = vec![threads.spawn(1, drop, async move { held.recv().unwrap() }.boxed())];
        all.extend(std::iter::repeat_n(1, 100).chain([2]).map(spawn));
        release.send(()).unwrap();
        futures::future::join_all(all).await;
        assert_eq!(order.lock()[0], 2);
    }

    #[tokio::test]
    async fn cancelled_future_is_dropped_and_a_panic_fails_only_its_own() {
        let threads = one_thread();
        let (held, dropped) = oneshot::channel::<()>();
        let endless = async move {
            let _held = held;
            std::future::pending::<()>().await;
        };
        let cancelled = threads.spawn(1, drop, endless.boxed());
        let panicked = threads.spawn::<()>(1, drop, async { panic!("planted") }.boxed());
        assert!(AssertUnwindSafe(panicked).catch_unwind().await.is_err());
        drop(cancelled);
        assert!(dropped.await.is_err());
        assert_eq!(threads.spawn(1, drop, async { 3 }.boxed()).await, 3);
    }
}
