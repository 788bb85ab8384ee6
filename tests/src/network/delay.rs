//! Latency without netem, which some kernels lack: the router passes packets through an NFQUEUE
//! that holds each one back.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use nfq::{Queue, Verdict};

use super::namespace::{Namespace, output_of};

/// How often the queue is polled.
const TICK: Duration = Duration::from_millis(1);
/// Most packets that are held back.
const HELD_MAX: u32 = 16_384;

/// Delays a subnet's packets until it is dropped.
#[derive(Debug)]
pub struct Delay {
    _running: Sender<()>,
}

impl Delay {
    pub(super) fn start(
        router: &Namespace,
        subnet: &str,
        one_way: Duration,
    ) -> anyhow::Result<Self> {
        // A thread stays in the namespace that it enters, and a socket in the one where it was
        // opened.
        let opened = thread::scope(|threads| threads.spawn(|| open_queue(router)).join());
        let queue = opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let (running, stopped) = mpsc::channel();
        thread::spawn(move || forward(queue, one_way, &stopped).expect("the queue stays usable"));
        // Kernels without nft's `queue` statement still have this target.
        for side in ["-s", "-d"] {
            let rule = ["-A", "FORWARD", side, subnet, "-j", "NFQUEUE", "--queue-bypass"];
            output_of(router.command("iptables").args(rule))?;
        }
        Ok(Self { _running: running })
    }
}

fn open_queue(router: &Namespace) -> anyhow::Result<Queue> {
    router.enter()?;
    let mut queue = Queue::open().context("the kernel has no NFQUEUE")?;
    queue.bind(0).context("the kernel has no NFQUEUE")?;
    queue.set_queue_max_len(0, HELD_MAX)?;
    // Payloads would overflow the socket's buffer.
    queue.set_copy_range(0, 0)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

fn forward(mut queue: Queue, delay: Duration, stopped: &Receiver<()>) -> io::Result<()> {
    let mut held = VecDeque::new();
    while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
        loop {
            match queue.recv() {
                Ok(packet) => held.push_back((Instant::now() + delay, packet)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // An earlier verdict came too late: the kernel drops queued packets when a fault's
                // chain is deleted.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        let now = Instant::now();
        let due = held.partition_point(|(at, _)| *at <= now);
        for (_, mut packet) in held.drain(..due) {
            packet.set_verdict(Verdict::Accept);
            queue.verdict(packet)?;
        }
    }
    Ok(())
}
