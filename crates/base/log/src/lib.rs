//! Keeps a blocked standard error from blocking a node or an agent.
//!
//! Standard error is usually a pipe to journald or a container runtime, or a file on the node's
//! disk. Either can stall. After [`start`], every thread hands its log lines to a relay thread, and
//! lines are dropped and counted if too many wait. Call [`flush`] before the process exits.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

/// Most lines that wait for the relay thread. Further lines are dropped and counted.
const LINES_MAX: usize = 4096;
/// Longest wait for a line to be written, so that the line normally precedes its call's response.
/// A line that is queued behind other lines is not waited for.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// [`flush`] checks this often, 10 ms apart, whether the lines have been written.
const FLUSH_CHECKS: usize = 200;

static RELAY: OnceLock<Relay> = OnceLock::new();

/// Starts the relay thread, which first calls `prepare`.
///
/// # Errors
/// When the thread cannot be started.
pub fn start(prepare: fn()) -> io::Result<()> {
    let relay = Relay::start(io::stderr(), prepare)?;
    RELAY.get_or_init(|| relay);
    Ok(())
}

/// Waits for up to two seconds until all lines are written, and tells whether they are.
pub fn flush() -> bool {
    RELAY.get().is_none_or(Relay::flush)
}

/// Standard error, through the relay once that has started. Each write is one log line.
#[derive(Debug)]
pub struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match RELAY.get() {
            Some(relay) => relay.send(line),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A log line, and a sender that is dropped once the line is written.
type Line = (Vec<u8>, Sender<()>);

/// The handle of the relay thread, which exits when this is dropped.
struct Relay {
    lines: SyncSender<Line>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    unwritten: AtomicUsize,
    dropped: AtomicUsize,
}

impl Relay {
    fn start(sink: impl Write + Send + 'static, prepare: fn()) -> io::Result<Self> {
        let (lines, queue) = mpsc::sync_channel(LINES_MAX);
        let counts = Arc::new(Counts::default());
        let shared = Arc::clone(&counts);
        thread::Builder::new().name("log-relay".into()).spawn(move || {
            prepare();
            write_lines(queue, sink, &shared);
        })?;
        Ok(Self { lines, counts })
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

    fn flush(&self) -> bool {
        (0..FLUSH_CHECKS).any(|_| {
            let is_written = self.counts.unwritten.load(Ordering::Relaxed) == 0;
            if !is_written {
                thread::sleep(WAIT_MAX);
            }
            is_written
        })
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn thread_keeps_running_while_its_log_is_blocked_and_queued_lines_follow_in_order() {
        let (mut reader, sink) = io::pipe().unwrap();
        let relay = Relay::start(sink, || ()).unwrap();
        assert!(relay.flush());
        // Far more than the pipe and the queue hold. Nothing reads until all lines are sent.
        for number in 0..2 * LINES_MAX {
            relay.send(format!("{number:01000}\n").as_bytes());
        }
        assert!(!relay.flush());
        drop(relay);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let numbers: Vec<usize> = text.lines().map(|line| line.parse().unwrap()).collect();
        assert!((LINES_MAX..2 * LINES_MAX).contains(&numbers.len()), "{}", numbers.len());
        assert!(numbers.is_sorted());
    }
}
