//! Tasks that wait for a session. Lanes are served round-robin, so a caller waits for at most one
//! task of each other caller.
//!
//! The software backend's fair queue does not fit: it has no deadlines, and every task here needs a
//! response in time.

use std::collections::VecDeque;
use std::time::Instant;

use crate::wire::{Job, Lane};

pub(super) struct Task {
    pub(super) id: u64,
    pub(super) lane: Lane,
    pub(super) begin_by: Instant,
    pub(super) job: Job,
}

/// Bounded by the jobs that a link lets be open.
#[derive(Default)]
pub(super) struct Queue {
    /// In round-robin order; none is empty.
    lanes: VecDeque<VecDeque<Task>>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    pub(super) fn push(&mut self, task: Task) {
        match self.lanes.iter_mut().find(|lane| lane[0].lane == task.lane) {
            Some(lane) => lane.push_back(task),
            None => self.lanes.push_back([task].into()),
        }
    }

    /// Returns the next task. One that is overdue goes first and costs no turn: it is only refused,
    /// and the node would take a long lane of them for a hang.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Task> {
        let overdue = self.lanes.iter().position(|lane| lane[0].begin_by < now);
        let mut lane = self.lanes.remove(overdue.unwrap_or(0))?;
        let task = lane.pop_front();
        if !lane.is_empty() {
            self.lanes.insert(overdue.unwrap_or(self.lanes.len()), lane);
        }
        task
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes lanes and the seconds within which to begin; returns their places in the order of
    /// being done, a second later.
    fn order(tasks: &[(Lane, u64)]) -> Vec<u64> {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for (id, &(lane, within)) in (0..).zip(tasks) {
            queue.push(Task {
                id,
                lane,
                begin_by: now + Duration::from_secs(within),
                job: Job::Probe,
            });
        }
        std::iter::from_fn(|| queue.pop(now + Duration::from_secs(1))).map(|task| task.id).collect()
    }

    #[test]
    fn lanes_are_served_round_robin() {
        assert_eq!(order(&[(1, 9), (1, 9), (1, 9), (2, 9), (3, 9), (2, 9)]), [0, 3, 4, 1, 5, 2]);
    }

    #[test]
    fn overdue_tasks_go_first_without_advancing_the_round_robin() {
        assert_eq!(order(&[(1, 9), (2, 0), (2, 0), (2, 9), (3, 9)]), [1, 2, 0, 3, 4]);
    }
}
