//! Workers wait here for a task and a permit.
//!
//! Invariant: while tasks wait and a worker is idle, one idle worker is awake or is the timed
//! waiter, which sleeps only until the next permit expires. Otherwise one hanging job would block
//! all others.

use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::limiter::{JobLimiter, Permit};
use super::queue::{Queue, Task};

pub(super) struct Backlog {
    state: Mutex<State>,
    news: Condvar,
}

struct State {
    queue: Queue,
    limiter: JobLimiter,
    has_timed_waiter: bool,
}

impl Backlog {
    pub(super) fn new(limiter: JobLimiter) -> Self {
        let state = State { queue: Queue::default(), limiter, has_timed_waiter: false };
        Self { state: Mutex::new(state), news: Condvar::new() }
    }

    pub(super) fn push(&self, new: &mut Vec<Task>) {
        let (count, mut state) = (new.len(), self.state.lock());
        new.drain(..).for_each(|task| state.queue.push(task));
        self.wake(state, count);
    }

    /// Waits for the next task and renews the worker's permit. Both happen under one lock, so that
    /// the thread with warm caches continues.
    pub(super) fn pop(&self, permit: &mut Option<Permit>) -> Task {
        let mut state = self.state.lock();
        if let Some(former) = permit.take() {
            state.limiter.release(former);
        }
        let now = self.until_task_has_room(&mut state);
        let task = state.queue.pop(now).expect("a task was waited for");
        *permit = Some(state.limiter.take(&task.job, now));
        if !state.queue.is_empty() {
            self.wake(state, 1);
        }
        task
    }

    /// While tasks wait, answers go out together, and wake the node, its audit log and its clients
    /// once for many. They go when they are as many as the tasks that are left, so that the token
    /// has work until their callers are back (ADR 24).
    pub(super) fn batch_size(&self) -> usize {
        self.state.lock().queue.len()
    }

    /// Waits for a task and a free core, and returns the time.
    fn until_task_has_room(&self, state: &mut MutexGuard<'_, State>) -> Instant {
        loop {
            self.news.wait_while(state, |state| state.queue.is_empty());
            let now = Instant::now();
            match state.limiter.full_until(now) {
                None => return now,
                Some(_) if state.has_timed_waiter => self.news.wait(state),
                Some(expires_at) => {
                    state.has_timed_waiter = true;
                    self.news.wait_until(state, expires_at);
                    state.has_timed_waiter = false;
                }
            }
        }
    }

    /// Wakes one worker per free core and one timed waiter, but no more workers than there are
    /// tasks.
    fn wake(&self, state: MutexGuard<'_, State>, tasks: usize) {
        let wanted = state.limiter.free().saturating_add(usize::from(!state.has_timed_waiter));
        drop(state);
        for _ in 0..wanted.min(tasks) {
            self.news.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::agent::limiter::PERMIT_TTL;
    use crate::wire::Job;

    fn task(id: u64) -> Task {
        Task { id, lane: 0, begin_by: Instant::now(), job: Job::Probe }
    }

    #[test]
    fn second_job_waits_until_the_only_permit_expires() {
        let (backlog, began) = (Backlog::new(JobLimiter::new(|| 1)), Instant::now());
        backlog.push(&mut vec![task(1), task(2)]);
        assert_eq!([(); 2].map(|()| backlog.pop(&mut None).id), [1, 2]);
        assert!(began.elapsed() >= PERMIT_TTL);
    }

    #[test]
    fn response_batch_is_no_larger_than_the_remaining_tasks() {
        let backlog = Backlog::new(JobLimiter::unlimited());
        backlog.push(&mut [0, 0, 0, 1].map(|lane| Task { lane, ..task(0) }).into());
        for left in (0..4).rev() {
            backlog.pop(&mut None);
            assert_eq!(backlog.batch_size(), left);
        }
    }

    /// Each worker takes one task and never comes back.
    #[test]
    fn jobs_that_hang_keep_no_session_from_its_task() {
        for limiter in [JobLimiter::new(|| 1), JobLimiter::new(|| 2), JobLimiter::unlimited()] {
            let (backlog, (began, begun)) = (Arc::new(Backlog::new(limiter)), mpsc::channel());
            for _ in 0..16 {
                let (backlog, began) = (Arc::clone(&backlog), began.clone());
                thread::spawn(move || began.send(backlog.pop(&mut None).id));
            }
            for together in [1, 1, 1, 13] {
                backlog.push(&mut (0..together).map(task).collect());
                for _ in 0..together {
                    begun.recv_timeout(Duration::from_secs(30)).unwrap();
                }
            }
        }
    }
}
