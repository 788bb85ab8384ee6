//! The queue between a log's callers and its writer thread.
//!
//! A record gets its sequence when it is queued. The writer takes all pending records, and reports
//! the highest durable sequence. Both sides hold the lock only to move memory, never for I/O.
//!
//! Each commit costs a sync and a thread wake-up, so records are group-committed. While no response
//! waits for the disk, records accumulate for [`GATHER`]. Once a response waits, they accumulate
//! for a small share of the time that its call has already taken ([`AWAITED_SHARE`]), and only
//! while other calls are in flight. A single call therefore waits only for its own sync, while
//! calls that have queued under load share one. So do the calls of a stream that has more to read
//! ([`Queue::expect_more`]).

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use crate::error::{AppendError, Outage};
use crate::frame::Head;
use crate::waiters::{Wait, Waiters};

/// How long records gather that no answer waits for: a tenth of [`crate::LOSS_WINDOW`].
const GATHER: Duration = Duration::from_millis(5);
/// How long records gather that an answer waits for, as a share of the time that its call took
/// until then: it is answered later by so much at most.
const AWAITED_SHARE: u32 = 8;
/// Most of that.
const AWAITED_MAX: Duration = Duration::from_millis(2);

/// The disk counts as slow once a record has waited this long. It is half of
/// [`crate::LOSS_WINDOW`], so callers can leave before their responses have to wait.
pub const SLOW_AFTER: Duration = Duration::from_millis(25);
/// How long the disk still counts as slow after a slow commit, unless a fast commit follows. Longer
/// than clients avoid a slow node, so that a client that returns does not have to wait to find out.
const SLOW_FOR: Duration = Duration::from_secs(2);

/// A record that is not on the disk yet.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) sequence: u64,
    pub(crate) time_unix_ns: u64,
    /// Canonical bytes of the entry.
    pub(crate) entry: Vec<u8>,
    /// By the node's steady clock.
    pub(crate) queued_at: Duration,
}

/// Where a record was queued.
pub(crate) struct Position {
    pub(crate) sequence: u64,
    /// Since when the oldest record has been waiting for the disk.
    pub(crate) oldest: Duration,
    /// Whether half of the queue is taken.
    pub(crate) crowded: bool,
}

/// How far a log is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    /// The newest record on the disk.
    pub(crate) head: Head,
    /// Why the log takes no records, if it takes none.
    pub(crate) outage: Option<Outage>,
}

/// How often an idle writer checks that its segment still exists.
const IDLE: Duration = Duration::from_secs(1);

/// What the writer is to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Write the batch.
    Commit,
    /// Nothing was queued for [`IDLE`].
    Idle,
    /// Everything is written: end, after a mark that says so if the log was closed.
    End {
        /// Whether it was closed rather than dropped.
        closed: bool,
    },
}

#[derive(Debug)]
struct State {
    pending: VecDeque<Pending>,
    next_sequence: u64,
    /// Records that the writer took and has not reported.
    in_commit: usize,
    /// When the oldest of them was queued.
    in_commit_since: Option<Duration>,
    /// Whether the writer waits for more of what is pending.
    gathering: bool,
    /// By when what is pending has to be taken, if an answer waits for some of it.
    awaited_by: Option<Instant>,
    /// Places promised to calls that are under way.
    promised: usize,
    /// Whether calls that have no place yet are about to start. Reset by each commit.
    expects_more: bool,
    /// Until when the last commit makes the disk count as slow; zero if that commit was fast.
    slow_until: Duration,
    outage: Option<Outage>,
    /// Set when the log is to end; says whether it was closed.
    ending: Option<bool>,
    ended: bool,
    /// The length of each [`Queue::pause`] so far.
    #[cfg(test)]
    pauses: Vec<Duration>,
}

impl State {
    /// Returns when the oldest record that is not on the disk was queued.
    fn oldest(&self) -> Option<Duration> {
        self.in_commit_since.or_else(|| self.pending.front().map(|first| first.queued_at))
    }

    fn taken(&self) -> usize {
        self.pending.len() + self.in_commit + self.promised
    }

    fn is_slow(&self, now: Duration) -> bool {
        now < self.slow_until
            || self.oldest().is_some_and(|oldest| now.saturating_sub(oldest) >= SLOW_AFTER)
    }

    /// Tells whether an answer waits for what is pending and no record can join it any more.
    fn is_complete(&self) -> bool {
        self.awaited_by.is_some() && self.promised == 0 && !self.expects_more
    }

    /// Returns until when records gather that the writer has waited for since `began`.
    fn gather_until(&self, began: Instant) -> Instant {
        if self.is_complete() {
            return began;
        }
        let all = began + GATHER;
        let earliest = if self.expects_more { began + AWAITED_MAX } else { began };
        self.awaited_by.map_or(all, |awaited_by| awaited_by.clamp(earliest, all))
    }

    /// Gives the writer all that is pending.
    fn hand_over(&mut self, batch: &mut VecDeque<Pending>) {
        std::mem::swap(&mut self.pending, batch);
        self.in_commit = batch.len();
        self.in_commit_since = batch.front().map(|first| first.queued_at);
        self.awaited_by = None;
        self.expects_more = false;
    }

    fn check_available(&self) -> Result<(), AppendError> {
        match (self.outage, self.ending) {
            (Some(outage), _) => Err(outage.into()),
            (None, Some(_)) => Err(Outage::Closed.into()),
            (None, None) => Ok(()),
        }
    }
}

/// The queue of a log.
#[derive(Debug)]
pub(crate) struct Queue {
    state: Mutex<State>,
    work: Condvar,
    ended: Condvar,
    progress: watch::Sender<Progress>,
    waiters: Waiters,
    records_max: usize,
    stall_limit: Duration,
}

impl Queue {
    pub(crate) fn new(head: Head, records_max: usize, stall_limit: Duration) -> Self {
        let state = State {
            pending: VecDeque::new(),
            next_sequence: head.sequence + 1,
            in_commit: 0,
            in_commit_since: None,
            gathering: false,
            awaited_by: None,
            promised: 0,
            expects_more: false,
            slow_until: Duration::ZERO,
            outage: None,
            ending: None,
            ended: false,
            #[cfg(test)]
            pauses: Vec::new(),
        };
        Self {
            state: Mutex::new(state),
            work: Condvar::new(),
            ended: Condvar::new(),
            progress: watch::Sender::new(Progress { head, outage: None }),
            waiters: Waiters::default(),
            records_max,
            stall_limit,
        }
    }

    /// Promises a place for one record, and returns whether the disk is slow.
    pub(crate) fn promise(&self, now: Duration) -> Result<bool, AppendError> {
        let mut state = self.state.lock();
        state.check_available()?;
        if self.is_stalled(&state, now) {
            return Err(Outage::Stalled.into());
        }
        if state.taken() >= self.records_max {
            return Err(AppendError::QueueFull { records: self.records_max });
        }
        state.promised += 1;
        Ok(state.is_slow(now))
    }

    /// Promises up to `wanted` further places, and returns how many there was room for.
    pub(crate) fn promise_more(&self, wanted: usize) -> usize {
        let mut state = self.state.lock();
        let granted = wanted.min(self.records_max.saturating_sub(state.taken()));
        state.promised += granted;
        granted
    }

    fn is_stalled(&self, state: &State, now: Duration) -> bool {
        state.oldest().is_some_and(|oldest| now.saturating_sub(oldest) > self.stall_limit)
    }

    /// Returns why the log takes no records now, if it takes none.
    pub(crate) fn outage(&self, now: Duration) -> Option<Outage> {
        let state = self.state.lock();
        state.outage.or_else(|| self.is_stalled(&state, now).then_some(Outage::Stalled))
    }

    /// Takes back promised places that were not used.
    pub(crate) fn release(&self, places: usize) {
        let mut state = self.state.lock();
        state.promised -= places;
        let wakes = state.gathering && state.is_complete();
        drop(state);
        if wakes {
            self.work.notify_one();
        }
    }

    /// Queues entries, each with its time, in exchange for the promised places. Returns the
    /// position of the last. They may outnumber the places even in a full queue: their work is
    /// done, so it can no longer be refused.
    pub(crate) fn push(
        &self,
        places: usize,
        entries: impl IntoIterator<Item = (Vec<u8>, u64)>,
        now: Duration,
    ) -> Result<Position, AppendError> {
        let mut state = self.state.lock();
        // Whoever is refused here needs to wake nobody: the writer ends, or tries again by itself.
        state.promised -= places;
        state.check_available()?;
        let was_small = state.pending.len() < self.crowd();
        for (entry, time_unix_ns) in entries {
            let sequence = state.next_sequence;
            state.next_sequence += 1;
            state.pending.push_back(Pending { sequence, time_unix_ns, entry, queued_at: now });
        }
        let sequence = state.next_sequence - 1;
        let oldest = state.oldest().unwrap_or(now);
        let crowded = state.pending.len() + state.in_commit >= self.records_max / 2;
        let wakes = !state.gathering
            || state.is_complete()
            || (was_small && state.pending.len() >= self.crowd());
        drop(state);
        if wakes {
            self.work.notify_one();
        }
        Ok(Position { sequence, oldest, crowded })
    }

    /// Asks the writer not to gather for long, since an answer waits for the record. Its call took
    /// `age` until the record was queued.
    pub(crate) fn await_record(&self, sequence: u64, age: Duration) {
        let by = Instant::now() + (age / AWAITED_SHARE).min(AWAITED_MAX);
        let mut state = self.state.lock();
        if state.pending.front().is_none_or(|first| first.sequence > sequence) {
            // The writer has it.
            return;
        }
        let is_sooner = state.awaited_by.is_none_or(|awaited_by| by < awaited_by);
        if is_sooner {
            state.awaited_by = Some(by);
        }
        let wakes = state.gathering && (is_sooner || state.is_complete());
        drop(state);
        if wakes {
            self.work.notify_one();
        }
    }

    /// Lets the next commit wait up to [`AWAITED_MAX`] for further records, or ends that wait.
    pub(crate) fn expect_more(&self, more: bool) {
        let mut state = self.state.lock();
        let has_ended = std::mem::replace(&mut state.expects_more, more) && !more;
        let wakes = has_ended && state.gathering && state.awaited_by.is_some();
        drop(state);
        if wakes {
            self.work.notify_one();
        }
    }

    /// Waits for work. The batch must be empty and then holds what gathered.
    pub(crate) fn take(&self, batch: &mut VecDeque<Pending>) -> Work {
        let mut state = self.state.lock();
        while state.pending.is_empty() {
            if let Some(closed) = state.ending {
                return Work::End { closed };
            }
            if self.work.wait_for(&mut state, IDLE).timed_out() && state.pending.is_empty() {
                return Work::Idle;
            }
        }
        self.gather(&mut state);
        state.hand_over(batch);
        Work::Commit
    }

    /// Takes what there is, without waiting. The batch must be empty.
    pub(crate) fn take_now(&self, batch: &mut VecDeque<Pending>) {
        self.state.lock().hand_over(batch);
    }

    /// Waits for more records, for as long as nobody minds.
    fn gather(&self, state: &mut MutexGuard<'_, State>) {
        let began = Instant::now();
        state.gathering = true;
        while state.ending.is_none() && state.pending.len() < self.crowd() {
            let until = state.gather_until(began);
            if until <= Instant::now() {
                break;
            }
            self.work.wait_until(state, until);
        }
        state.gathering = false;
    }

    /// Returns how many records are not let wait for more.
    const fn crowd(&self) -> usize {
        self.records_max / 4
    }

    /// Reports that the log is on the disk up to `head`; `next` is the first record still in the
    /// writer's hands, and `time` the start and end of the commit.
    pub(crate) fn committed(
        &self,
        head: Head,
        records: usize,
        next: Option<&Pending>,
        time: Range<Duration>,
    ) {
        let was_slow = time.end.saturating_sub(time.start) >= SLOW_AFTER;
        let mut state = self.state.lock();
        state.slow_until = if was_slow { time.end + SLOW_FOR } else { Duration::ZERO };
        state.in_commit -= records;
        state.in_commit_since = next.map(|next| next.queued_at);
        state.outage = None;
        drop(state);
        self.progress.send_modify(|progress| *progress = Progress { head, outage: None });
    }

    /// Refuses records until a commit succeeds, and tells those who wait why.
    pub(crate) fn fail(&self, outage: Outage) {
        self.state.lock().outage = Some(outage);
        self.progress.send_modify(|progress| progress.outage = Some(outage));
    }

    /// Waits before the next try; `false` if the log is to end.
    pub(crate) fn pause(&self, wait: Duration) -> bool {
        let mut state = self.state.lock();
        if state.ending.is_none() {
            #[cfg(test)]
            state.pauses.push(wait);
            self.work.wait_for(&mut state, wait);
        }
        state.ending.is_none()
    }

    #[cfg(test)]
    pub(crate) fn pauses(&self) -> Vec<Duration> {
        self.state.lock().pauses.clone()
    }

    /// Asks the writer to end. The first to ask says whether the log was closed.
    pub(crate) fn request_stop(&self, closed: bool) {
        self.state.lock().ending.get_or_insert(closed);
        self.work.notify_one();
    }

    /// Asks the writer to end, and waits until it has, for at most the stall limit. Safe to repeat.
    pub(crate) fn end(&self, closed: bool) -> Result<(), Outage> {
        self.request_stop(closed);
        let mut state = self.state.lock();
        while !state.ended {
            if self.ended.wait_for(&mut state, self.stall_limit).timed_out() && !state.ended {
                return Err(Outage::Stalled);
            }
        }
        match state.outage {
            None | Some(Outage::Closed) => Ok(()),
            Some(outage) => Err(outage),
        }
    }

    /// Reports the end of the writer. Whoever still waits, or comes later, is told so.
    pub(crate) fn ended(&self, outage: Outage) {
        let mut state = self.state.lock();
        let outage = *state.outage.get_or_insert(outage);
        state.ended = true;
        state.pending.clear();
        drop(state);
        self.progress.send_modify(|progress| progress.outage = Some(outage));
        self.ended.notify_all();
    }

    /// Returns the next sequence. For the writer alone, after [`Work::End`], when no more can come.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.state.lock().next_sequence
    }

    /// Returns how many queued records come after `head`. Counting from the published head means
    /// that a tail can read every record that no longer counts.
    pub(crate) fn waiting_after(&self, head: Head) -> usize {
        let state = self.state.lock();
        match state.ended {
            true => state.in_commit,
            false => (state.next_sequence - 1).saturating_sub(head.sequence) as usize,
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Waits until `settled` has an answer, which it may have once the log has come as far as the
    /// record.
    pub(crate) fn wait<F>(&self, sequence: u64, settled: F) -> Wait<F> {
        self.waiters.wait(sequence, &self.progress, settled)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(crate) const fn stall_limit(&self) -> Duration {
        self.stall_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::until;

    const MS: Duration = Duration::from_millis(1);

    fn queue() -> Queue {
        Queue::new(Head::START, 1000, Duration::from_secs(5))
    }

    /// Queues a record; returns its sequence.
    fn push(queue: &Queue) -> u64 {
        queue.promise(Duration::ZERO).unwrap();
        queue.push(1, [(vec![1], 0)], Duration::ZERO).unwrap().sequence
    }

    fn gathers(queue: &Queue) -> Duration {
        let began = Instant::now();
        queue.state.lock().gather_until(began).saturating_duration_since(began)
    }

    #[test]
    fn disk_is_slow_while_a_record_is_overdue_and_after_a_slow_commit() {
        let queue = queue();
        let is_slow = |now| queue.state.lock().is_slow(now);
        let commit = |time| {
            queue.take_now(&mut VecDeque::new());
            queue.committed(Head::START, 1, None, time);
        };
        assert!(!is_slow(1000 * MS), "an idle disk is not slow");
        push(&queue);
        assert_eq!(queue.promise(SLOW_AFTER - MS), Ok(false));
        assert_eq!(queue.promise(SLOW_AFTER), Ok(true));

        commit(Duration::ZERO..200 * MS);
        assert!(is_slow(199 * MS + SLOW_FOR) && !is_slow(200 * MS + SLOW_FOR));
        push(&queue);
        commit(300 * MS..301 * MS);
        assert!(!is_slow(301 * MS), "one fast commit shows that the disk has recovered");
    }

    /// The count used to drop before the head was published, so a reader that had waited for zero
    /// could miss the last record.
    #[test]
    fn record_counts_as_waiting_until_its_head_is_published() {
        let queue = queue();
        let head = Head { sequence: push(&queue), ..Head::START };
        queue.take_now(&mut VecDeque::new());
        std::thread::scope(|scope| {
            // Holds the commit back between its two steps.
            let published = queue.progress.borrow();
            scope.spawn(|| queue.committed(head, 1, None, Duration::ZERO..MS));
            until(|| queue.state.lock().in_commit == 0);
            assert_eq!(queue.waiting_after(published.head), 1);
        });
        assert_eq!(queue.waiting_after(queue.progress().head), 0);
    }

    #[test]
    fn request_to_stop_ends_a_pause() {
        let queue = std::sync::Arc::new(queue());
        let of_writer = std::sync::Arc::clone(&queue);
        let writer = std::thread::spawn(move || of_writer.pause(Duration::from_hours(1)));
        until(|| !queue.pauses().is_empty());
        queue.request_stop(true);
        until(|| writer.is_finished());
        assert!(!writer.join().unwrap());
    }

    #[test]
    fn further_places_are_limited_by_the_room_and_unused_ones_return() {
        let queue = queue();
        queue.promise(Duration::ZERO).unwrap();
        assert_eq!(queue.promise_more(2000), 999);
        assert!(queue.promise(Duration::ZERO).is_err());
        let last = queue.push(1000, vec![(vec![1], 0); 3], Duration::ZERO).unwrap();
        assert_eq!((last.sequence, queue.promise_more(2000)), (3, 997));
    }

    #[test]
    fn records_that_nobody_waits_for_gather() {
        let queue = queue();
        push(&queue);
        assert_eq!(gathers(&queue), GATHER);
    }

    #[test]
    fn call_alone_waits_for_its_own_sync_alone() {
        let queue = queue();
        let sequence = push(&queue);
        queue.await_record(sequence, Duration::from_secs(1));
        assert_eq!(gathers(&queue), Duration::ZERO);
    }

    #[test]
    fn response_waits_for_others_a_share_of_its_call_duration() {
        let queue = queue();
        let sequence = push(&queue);
        queue.promise(Duration::ZERO).unwrap();
        let before = Instant::now();
        queue.await_record(sequence, 8 * MS);
        let by = queue.state.lock().awaited_by.unwrap();
        assert!((before + MS..=Instant::now() + MS).contains(&by), "an eighth of it");
        assert_eq!(queue.state.lock().gather_until(by - MS), by, "another call is under way");
        queue.release(1);
        assert_eq!(gathers(&queue), Duration::ZERO, "nobody is any more");
    }

    #[test]
    fn urgent_response_is_not_delayed_by_a_slow_one() {
        let queue = queue();
        let (slow, quick) = (push(&queue), push(&queue));
        queue.promise(Duration::ZERO).unwrap();
        queue.await_record(slow, Duration::from_secs(10));
        assert!(gathers(&queue) <= AWAITED_MAX);
        queue.await_record(quick, Duration::ZERO);
        assert_eq!(gathers(&queue), Duration::ZERO);
        queue.await_record(slow, Duration::from_secs(10));
        assert_eq!(gathers(&queue), Duration::ZERO);
    }

    #[test]
    fn expected_records_delay_one_commit_at_most() {
        let queue = queue();
        queue.expect_more(true);
        queue.await_record(push(&queue), Duration::ZERO);
        assert_eq!(gathers(&queue), AWAITED_MAX);
        queue.expect_more(false);
        assert_eq!(gathers(&queue), Duration::ZERO);

        // A stream whose caller stops reading never withdraws its announcement.
        queue.expect_more(true);
        assert_eq!(queue.take(&mut VecDeque::new()), Work::Commit);
        queue.await_record(push(&queue), Duration::ZERO);
        assert_eq!(gathers(&queue), Duration::ZERO);
    }

    #[test]
    fn record_already_taken_by_the_writer_does_not_trigger_a_commit() {
        let queue = queue();
        let sequence = push(&queue);
        let mut batch = VecDeque::new();
        queue.await_record(sequence, Duration::ZERO);
        assert_eq!(queue.take(&mut batch), Work::Commit);
        push(&queue);
        queue.await_record(sequence, Duration::ZERO);
        assert_eq!(gathers(&queue), GATHER);
    }
}
