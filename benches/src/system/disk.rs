//! Whether the disk stood still: finished nothing for a while although it had something to do.
//!
//! Virtual disks do that now and then, for a fifth of a second or longer. No node of this machine
//! can sync then, and every call waits whose audit record has to be on disk: a measurement that
//! shows it has measured the disk.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::fs::{major, minor};

/// How often the kernel's counters are read.
const INTERVAL: Duration = Duration::from_millis(5);

/// A disk that is being watched, until this is dropped.
#[derive(Debug)]
pub(crate) struct StallWatcher {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<Duration>>,
}

/// What the kernel counts of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Counters {
    /// Reads, writes, discards and flushes that are done.
    done: u64,
    /// What it has to do.
    open: u64,
}

impl StallWatcher {
    /// Begins to watch the disk that a folder is on; `None` where the kernel counts nothing for it,
    /// as of a file system in memory.
    pub(crate) fn of(folder: &Path) -> anyhow::Result<Option<Self>> {
        let device = fs::metadata(folder).context("cannot look at a folder")?.dev();
        let device = (major(device), minor(device));
        if Counters::read(device).is_none() {
            return Ok(None);
        }
        let over = Arc::new(AtomicBool::new(false));
        let summary_line = Arc::clone(&over);
        let thread = thread::Builder::new().name("disk".to_owned()).spawn(move || {
            let mut still = Stall::default();
            while !summary_line.load(Ordering::Relaxed) {
                thread::sleep(INTERVAL);
                let Some(counters) = Counters::read(device) else { break };
                still.observe(counters, Instant::now());
            }
            still.longest
        })?;
        Ok(Some(Self { over, thread: Some(thread) }))
    }

    /// Returns how long it stood still at most.
    pub(crate) fn longest_stall(mut self) -> Duration {
        self.over.store(true, Ordering::Relaxed);
        let thread = self.thread.take();
        thread.and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

impl Drop for StallWatcher {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

impl Counters {
    fn read(device: (u32, u32)) -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/diskstats").ok()?, device)
    }

    /// Finds a device: major, minor, name, then the counters of the kernel's
    /// Documentation/admin-guide/iostats.rst.
    fn parse(text: &str, device: (u32, u32)) -> Option<Self> {
        text.lines().find_map(|line| {
            let mut words = line.split_whitespace();
            let mut number = || words.next()?.parse::<u32>().ok();
            if (number()?, number()?) != device {
                return None;
            }
            let counters: Vec<u64> = words.skip(1).filter_map(|word| word.parse().ok()).collect();
            // Discards and flushes are counted since Linux 4.18 and 5.5.
            let done = [0, 4, 11, 15].into_iter().filter_map(|field| counters.get(field)).sum();
            Some(Self { done, open: *counters.get(8)? })
        })
    }
}

/// The longest time in which nothing was finished.
#[derive(Debug, Default)]
struct Stall {
    /// Since when it has had something to do and has finished nothing, and what it had finished by
    /// then.
    since: Option<(Instant, u64)>,
    longest: Duration,
}

impl Stall {
    fn observe(&mut self, counters: Counters, now: Instant) {
        let Counters { done, open } = counters;
        self.since = match self.since {
            _ if open == 0 => None,
            Some((since, before)) if before == done => {
                self.longest = self.longest.max(now - since);
                Some((since, before))
            }
            _ => Some((now, done)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_is_found_by_its_numbers() {
        let text = " 253 0 zram0 1 0 8 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n 254 0 vda 100 7 800 20 200 9 \
                    1600 90 3 50 110 10 0 64 1 30 40\n";
        let vda = Counters { done: 340, open: 3 };
        assert_eq!(Counters::parse(text, (254, 0)), Some(vda));
        assert_eq!(Counters::parse(text, (8, 0)), None);
    }

    #[test]
    fn disk_is_stalled_while_requests_are_pending_and_none_completes() {
        let (began, mut still) = (Instant::now(), Stall::default());
        let mut observe = |ms, done, open| {
            still.observe(Counters { done, open }, began + Duration::from_millis(ms));
            still.longest.as_millis()
        };
        assert_eq!(observe(0, 10, 1), 0);
        assert_eq!(observe(5, 11, 1), 0);
        assert_eq!(observe(105, 11, 2), 100);
        assert_eq!(observe(205, 12, 0), 100, "it has done all");
        assert_eq!(observe(905, 12, 0), 100, "it has nothing to do");
        assert_eq!(observe(910, 12, 1), 100);
        assert_eq!(observe(1110, 12, 1), 200);
    }
}
