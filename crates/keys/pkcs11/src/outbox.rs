//! Outgoing messages on the socketpair. They are batched, so a busy link needs few system calls
//! (ADR 24).
//!
//! The sender that completes a batch writes it without blocking. One thread, the *pump*, writes
//! batches that did not fill in time and bytes that did not fit into the socket.
//!
//! Invariant: frames must not interleave. Senders therefore write only under the lock, and not
//! while the pump writes. A failed write is not reported: the peer is gone, and the reader detects
//! that too.

use std::io::Write as _;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use socket2::SockRef;

use crate::frames::{append, wipe};

/// The batch size of a message that waits for no other.
pub(crate) const AT_ONCE: usize = 1;
/// The longest that a message waits for its batch to fill.
const LINGER: Duration = Duration::from_millis(3);

/// What waits to be written. Bounded by the jobs that a link lets be open.
pub(crate) struct Outbox {
    socket: UnixStream,
    state: Mutex<State>,
    news: Condvar,
}

#[derive(Default)]
struct State {
    bytes: Vec<u8>,
    /// What is known of those bytes; `None` while there are none.
    batch: Option<Batch>,
    pump: Pump,
}

struct Batch {
    messages: usize,
    is_complete: bool,
    /// When the pump takes it.
    overdue_at: Instant,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Pump {
    /// Has to be woken for a batch that stays.
    #[default]
    Asleep,
    /// Looks again by itself, before any batch is overdue.
    Watching,
    /// Has the socket to itself.
    Writing,
    Closed,
}

impl Outbox {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self { socket, state: Mutex::default(), news: Condvar::new() }
    }

    /// Queues a message, and writes all that waits if that is a batch of so many.
    pub(crate) fn send(&self, message: &impl minicbor::Encode<()>, size: usize) {
        drop(self.queue(message, size));
    }

    /// Queues a message. If it is the one that completes a batch of so many, the caller chooses
    /// when that goes; later messages join. They wait no longer than [`LINGER`]; the caller's own
    /// may wait as long as the caller does.
    #[must_use = "the batch goes when this is dropped"]
    pub(crate) fn queue(
        &self,
        message: &impl minicbor::Encode<()>,
        size: usize,
    ) -> Option<Complete<'_>> {
        let state = &mut *self.state.lock();
        if state.pump == Pump::Closed {
            return None;
        }
        append(&mut state.bytes, message);
        let batch = state.batch.get_or_insert_with(Batch::begin);
        batch.messages += 1;
        if !batch.is_complete && batch.messages >= size {
            batch.is_complete = true;
            return Some(Complete(self));
        }
        if state.pump == Pump::Asleep {
            state.pump = Pump::Watching;
            self.news.notify_one();
        }
        None
    }

    /// Writes what waits, if that is a batch of so many; never waits for the other side.
    pub(crate) fn release(&self, size: usize) {
        let state = &mut *self.state.lock();
        let Some(batch) = state.batch.as_mut().filter(|batch| batch.messages >= size) else {
            return;
        };
        if state.pump != Pump::Writing {
            self.write_what_fits(&mut state.bytes);
        }
        if state.bytes.is_empty() {
            state.batch = None;
        } else {
            batch.overdue_at = Instant::now();
            self.news.notify_one();
        }
    }

    /// Drops what waits, and ends the pump and whoever reads the socket.
    pub(crate) fn close(&self) {
        *self.state.lock() = State { pump: Pump::Closed, ..State::default() };
        self.news.notify_one();
        // Fails where the other side has closed it first.
        let _ = self.socket.shutdown(Shutdown::Both);
    }

    /// Is the pump, until the outbox is closed or the other side is gone.
    pub(crate) fn pump(&self) {
        let mut bytes = Vec::new();
        while self.take_overdue(&mut bytes) && (&self.socket).write_all(&bytes).is_ok() {
            wipe(&mut bytes);
            bytes.clear();
        }
    }

    fn take_overdue(&self, empty: &mut Vec<u8>) -> bool {
        let mut state = self.state.lock();
        while state.pump != Pump::Closed {
            match state.batch.as_ref().map(|batch| batch.overdue_at) {
                None => {
                    state.pump = Pump::Asleep;
                    self.news.wait(&mut state);
                }
                Some(overdue_at) if Instant::now() < overdue_at => {
                    state.pump = Pump::Watching;
                    self.news.wait_until(&mut state, overdue_at);
                }
                Some(_) => {
                    (state.pump, state.batch) = (Pump::Writing, None);
                    std::mem::swap(&mut state.bytes, empty);
                    return true;
                }
            }
        }
        false
    }

    fn write_what_fits(&self, bytes: &mut Vec<u8>) {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let Ok(written) = SockRef::from(&self.socket).send_with_flags(bytes, flags) else { return };
        let left = bytes.len() - written;
        bytes.copy_within(written.., 0);
        wipe(&mut bytes[left..]);
        bytes.truncate(left);
    }
}

impl Batch {
    fn begin() -> Self {
        Self { messages: 0, is_complete: false, overdue_at: Instant::now() + LINGER }
    }
}

/// A batch that goes when this is dropped, so also where a call is given up.
pub(crate) struct Complete<'a>(&'a Outbox);

impl Drop for Complete<'_> {
    fn drop(&mut self) {
        self.0.release(AT_ONCE);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;
    use std::sync::Arc;
    use std::thread;

    use super::*;
    use crate::frames::Inbox;

    const WAIT_MAX: Duration = Duration::from_secs(30);

    /// Returns an outbox without a pump, and what tells the messages that have left it since it was
    /// last asked.
    fn unpumped() -> (Outbox, impl FnMut() -> Vec<u8>) {
        let (near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let mut inbox = Inbox::new(far);
        (Outbox::new(near), move || std::iter::from_fn(|| inbox.receive().ok()).collect())
    }

    fn pumped() -> (Arc<Outbox>, Inbox, thread::JoinHandle<()>) {
        let (near, far) = UnixStream::pair().unwrap();
        far.set_read_timeout(Some(WAIT_MAX)).unwrap();
        SockRef::from(&near).set_send_buffer_size(4096).unwrap();
        let outbox = Arc::new(Outbox::new(near));
        (Arc::clone(&outbox), Inbox::new(far), thread::spawn(move || outbox.pump()))
    }

    fn until(holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(began.elapsed() < WAIT_MAX);
            thread::sleep(LINGER);
        }
    }

    /// A worker may lose its core between choosing when to answer and answering, and all others are
    /// done meanwhile.
    #[test]
    fn lone_message_is_still_sent() {
        let (outbox, mut inbox, _) = pumped();
        for message in 0..20 {
            outbox.send(&message, 2);
            assert_eq!(inbox.receive::<u8>().unwrap(), message);
        }
    }

    #[test]
    fn each_batch_is_written_by_who_completes_it() {
        let (outbox, mut left) = unpumped();
        for _ in 0..2 {
            let writes = [5, 4, 3].map(|size| {
                outbox.send(&size, size);
                left()
            });
            assert_eq!(writes, [vec![], vec![], vec![5, 4, 3]]);
        }
    }

    #[test]
    fn pending_messages_are_sent_when_the_batch_size_shrinks() {
        let (outbox, mut left) = unpumped();
        outbox.send(&7, 9);
        let writes = [2, 1].map(|size| {
            outbox.release(size);
            left()
        });
        assert_eq!(writes, [vec![], vec![7]]);
    }

    #[test]
    fn holder_of_a_complete_batch_keeps_no_other_message_for_ever() {
        let (outbox, mut inbox, _) = pumped();
        let _held = outbox.queue(&1, AT_ONCE).unwrap();
        outbox.send(&2, AT_ONCE);
        assert_eq!([(); 2].map(|()| inbox.receive::<u8>().unwrap()), [1, 2]);
    }

    #[test]
    fn written_bytes_are_wiped_by_every_writer() {
        let writers: [fn(&Outbox); 2] = [|outbox| outbox.release(AT_ONCE), Outbox::pump];
        for writer in writers {
            let (outbox, mut left) = unpumped();
            let outbox = Arc::new(outbox);
            outbox.send(&0xa5, 2);
            // What a `Vec` has cut off is out of reach for safe code, but not for the kernel.
            let address = outbox.state.lock().bytes.as_ptr().expose_provenance() as u64;
            let memory = || {
                let mut frame = [0; 6];
                File::open("/proc/self/mem").unwrap().read_exact_at(&mut frame, address).unwrap();
                frame
            };
            assert!(memory().contains(&0xa5));
            let writing = Arc::clone(&outbox);
            thread::spawn(move || writer(&writing));
            until(|| memory() == [0; 6]);
            assert_eq!(left(), [0xa5]);
            outbox.close();
        }
    }

    #[test]
    fn frames_stay_whole_and_in_order_through_a_full_socket() {
        let (outbox, mut inbox, _) = pumped();
        let text = |number: usize| number.to_string().repeat(number * 37 % 5000);
        for sender in 0..4_usize {
            let outbox = Arc::clone(&outbox);
            thread::spawn(move || {
                for number in 0..500 {
                    outbox.send(&(sender, text(number)), number % 3);
                    thread::yield_now();
                }
            });
        }
        let mut next = [0; 4];
        while next != [500; 4] {
            let (sender, got) = inbox.receive::<(usize, String)>().unwrap();
            assert!(got == text(next[sender]), "message {} of {sender}", next[sender]);
            next[sender] += 1;
        }
    }

    #[test]
    fn side_that_does_not_read_holds_up_neither_senders_nor_the_end() {
        let (outbox, _unread, pump) = pumped();
        (0..100).for_each(|_| outbox.send(&"x".repeat(10_000), AT_ONCE));
        until(|| outbox.state.lock().pump == Pump::Writing);
        outbox.close();
        until(|| pump.is_finished());
    }
}
