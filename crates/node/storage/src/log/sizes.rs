//! The sizes of the entries in the log.

use std::collections::VecDeque;

/// Running totals of the entries' sizes. Entries are addressed by their position in the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sizes {
    /// The total before each entry.
    starts: VecDeque<u64>,
    /// The total after the last.
    end: u64,
}

impl Sizes {
    pub(super) fn push(&mut self, bytes: usize) {
        self.starts.push_back(self.end);
        self.end += bytes as u64;
    }

    pub(super) fn keep_first(&mut self, count: u64) {
        self.end = self.start_of(count);
        self.starts.truncate(position(count));
    }

    pub(super) fn remove_first(&mut self, count: u64) {
        self.starts.drain(..position(count).min(self.starts.len()));
    }

    /// Returns the size of all entries but the first `count`.
    pub(super) fn without_first(&self, count: u64) -> u64 {
        self.end - self.start_of(count)
    }

    /// Returns how many of the first entries must go, so that at most `bytes` remain.
    pub(super) fn surplus(&self, bytes: u64) -> u64 {
        self.starts.partition_point(|start| self.end - start > bytes) as u64
    }

    fn start_of(&self, entry: u64) -> u64 {
        self.starts.get(position(entry)).copied().unwrap_or(self.end)
    }
}

fn position(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
