//! Keeps a blocked standard error from blocking the threads that serve callers.
//!
//! Standard error usually ends on the node's disk, as a file or through journald. Caller threads
//! therefore hand their log lines to a relay thread. Other threads write directly, so the node's
//! last lines are written before it exits.

use std::cell::OnceCell;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread;
use std::time::Duration;

/// Most lines that wait for the relay thread. Further lines are dropped and counted.
const LINES_MAX: usize = 4096;
/// Longest wait for a line to be written, so that the line normally precedes its call's response.
/// A line that is queued behind other lines is not waited for.
const WAIT_MAX: Duration = Duration::from_millis(10);

thread_local! {
    static RELAY: OnceCell<LogRelay> = const { OnceCell::new() };
}

/// A log line, and a sender that is dropped once the line is written.
type Line = (Vec<u8>, Sender<()>);

/// A handle to the relay thread, which exits when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct LogRelay {
    lines: SyncSender<Line>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    unwritten: AtomicUsize,
    dropped: AtomicUsize,
}

impl LogRelay {
    /// Starts a thread that writes to `sink`.
    pub(crate) fn start(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (lines, queue) = mpsc::sync_channel(LINES_MAX);
        let counts = Arc::new(Counts::default());
        let shared = Arc::clone(&counts);
        thread::Builder::new()
            .name("log-relay".into())
            .spawn(move || write_lines(queue, sink, &shared))?;
        Ok(Self { lines, counts })
    }

    /// Sends all later log lines of the current thread through the relay.
    pub(crate) fn install(self) {
        RELAY.with(|relay| {
            relay.get_or_init(|| self);
        });
    }

    fn send(&self, line: &[u8]) {
        let (written, wait) = mpsc::channel();
        let is_first = self.counts.unwritten.fetch_add(1, Ordering::Relaxed) == 0;
        if self.lines.try_send((line.to_vec(), written)).is_err() {
            self.counts.unwritten.fetch_sub(1, Ordering::Relaxed);
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        } else if is_first {
            let _ = wait.recv_timeout(WAIT_MAX);
        }
    }
}

fn write_lines(queue: Receiver<Line>, mut sink: impl Write, counts: &Counts) {
    for (line, _written) in queue {
        // A failure to log cannot be reported anywhere.
        let _ = sink.write_all(&line);
        if counts.unwritten.fetch_sub(1, Ordering::Relaxed) == 1 {
            let lines = counts.dropped.swap(0, Ordering::Relaxed);
            if lines > 0 {
                tracing::warn!(lines, "log lines were dropped because standard error was blocked");
            }
        }
    }
}

/// Standard error, through the current thread's relay if it has one. Each write is one log line.
pub(super) struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match RELAY.try_with(|relay| relay.get().cloned()) {
            Ok(Some(relay)) => relay.send(line),
            Ok(None) | Err(_) => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn thread_keeps_running_while_its_log_is_blocked_and_queued_lines_follow_in_order() {
        let (mut reader, sink) = io::pipe().unwrap();
        let relay = LogRelay::start(sink).unwrap();
        // Far more than the pipe and the queue hold. Nothing reads until the thread has finished.
        let logging = thread::spawn(move || {
            relay.install();
            for number in 0..2 * LINES_MAX {
                Output.write_all(format!("{number:01000}\n").as_bytes()).unwrap();
            }
        });
        logging.join().unwrap();
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let numbers: Vec<usize> = text.lines().map(|line| line.parse().unwrap()).collect();
        assert!((LINES_MAX..2 * LINES_MAX).contains(&numbers.len()), "{}", numbers.len());
        assert!(numbers.is_sorted());
    }
}
