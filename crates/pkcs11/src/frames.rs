//! Messages on the socketpair: a length, u32 big-endian, and so many bytes of CBOR.
//!
//! Whatever gathers while one write is under way goes out in the next, so that a busy link pays for few system calls.
//! While the token has a backlog, messages also wait for each other: see ADRs 24 and 27.

use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Longest message: a list of 400,000 objects.
const FRAME_BYTES_MAX: usize = 16 << 20;
const READ_BYTES: usize = 128 << 10;
/// Longest that a message waits for company.
const LINGER: Duration = Duration::from_millis(3);

/// What has been read. Unlike a `BufReader` it wipes that, so that no plaintext and no PIN stays behind on a quiet link.
pub(crate) struct Inbox {
    socket: UnixStream,
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl Inbox {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self { socket, buffer: vec![0; READ_BYTES], unread: 0..0 }
    }

    /// Waits for the next message.
    pub(crate) fn receive<T: for<'b> minicbor::Decode<'b, ()>>(&mut self) -> io::Result<T> {
        let len =
            u32::from_be_bytes(*self.take(4)?.first_chunk().expect("4 bytes were taken")) as usize;
        if len > FRAME_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let frame = self.take(len)?;
        let message = minicbor::decode(frame);
        wipe(frame);
        message.map_err(|_| io::ErrorKind::InvalidData.into())
    }

    /// Tells whether the next message has been read whole already.
    pub(crate) fn has_more(&self) -> bool {
        let unread = self.buffer[self.unread.clone()].split_first_chunk();
        unread.is_some_and(|(len, rest)| rest.len() >= u32::from_be_bytes(*len) as usize)
    }

    fn take(&mut self, len: usize) -> io::Result<&mut [u8]> {
        if self.unread.len() < len {
            self.buffer.copy_within(self.unread.clone(), 0);
            wipe(&mut self.buffer[self.unread.len().max(self.unread.start)..self.unread.end]);
            self.unread = 0..self.unread.len();
            self.buffer.resize(len.max(READ_BYTES), 0);
        }
        while self.unread.len() < len {
            match self.socket.read(&mut self.buffer[self.unread.end..]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => self.unread.end += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.unread.start += len;
        Ok(&mut self.buffer[self.unread.start - len..self.unread.start])
    }
}

/// Overwrites part of a buffer that lives on, at the speed of `memset`.
fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    std::hint::black_box(bytes);
}

/// What waits to be written. Bounded by the jobs that a link lets be open.
pub(crate) struct Outbox {
    gathered: Mutex<Gathered>,
    news: Condvar,
}

struct Gathered {
    bytes: Vec<u8>,
    messages: usize,
    is_due: bool,
    is_closed: bool,
}

impl Gathered {
    const NONE: Self = Self { bytes: Vec::new(), messages: 0, is_due: false, is_closed: false };
}

/// The batch of a message that waits for no other.
pub(crate) const AT_ONCE: usize = 1;

impl Outbox {
    pub(crate) const fn new() -> Self {
        Self { gathered: Mutex::new(Gathered::NONE), news: Condvar::new() }
    }

    /// Queues a message; never waits for the other side.
    ///
    /// It goes at once if `batch` messages have gathered with it; else with the next one that goes, or after [`LINGER`].
    pub(crate) fn send(&self, message: &impl minicbor::Encode<()>, batch: usize) {
        let mut gathered = self.gathered.lock();
        if gathered.is_closed {
            return;
        }
        gathered.messages += 1;
        let is_due = gathered.messages >= batch;
        let is_news = is_due || gathered.messages == 1;
        gathered.is_due |= is_due;
        append(&mut gathered.bytes, message);
        drop(gathered);
        if is_news {
            self.news.notify_one();
        }
    }

    /// Lets what waits go, if that is a batch of so many.
    pub(crate) fn release(&self, batch: usize) {
        let mut gathered = self.gathered.lock();
        if gathered.messages >= batch.max(1) {
            gathered.is_due = true;
            self.news.notify_one();
        }
    }

    #[cfg(test)]
    pub(crate) fn is_due(&self) -> bool {
        self.gathered.lock().is_due
    }

    pub(crate) fn close(&self) {
        *self.gathered.lock() = Gathered { is_due: true, is_closed: true, ..Gathered::NONE };
        self.news.notify_one();
    }

    /// Writes until it is closed or the other side is gone, which whoever reads finds out too.
    pub(crate) fn pump(&self, mut socket: UnixStream) {
        let mut batch = Vec::new();
        while self.take(&mut batch) && socket.write_all(&batch).is_ok() {
            wipe(&mut batch);
            batch.clear();
        }
    }

    fn take(&self, empty: &mut Vec<u8>) -> bool {
        let mut gathered = self.gathered.lock();
        self.news.wait_while(&mut gathered, |all| all.bytes.is_empty() && !all.is_due);
        self.news.wait_while_for(&mut gathered, |all| !all.is_due, LINGER);
        std::mem::swap(&mut gathered.bytes, empty);
        (gathered.messages, gathered.is_due) = (0, false);
        !gathered.is_closed
    }
}

fn append(bytes: &mut Vec<u8>, message: &impl minicbor::Encode<()>) {
    let body_at = bytes.len() + 4;
    bytes.resize(body_at, 0);
    minicbor::encode(message, &mut *bytes).expect("a Vec takes every byte");
    let len = u32::try_from(bytes.len() - body_at).unwrap_or(u32::MAX);
    bytes[body_at - 4..body_at].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use super::*;

    fn connected() -> (Arc<Outbox>, Inbox) {
        let (outbox, (near, far)) = (Arc::new(Outbox::new()), UnixStream::pair().unwrap());
        far.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let pumped = Arc::clone(&outbox);
        thread::spawn(move || pumped.pump(near));
        (outbox, Inbox::new(far))
    }

    /// A worker may lose its core between choosing when to answer and answering, and all others are done meanwhile.
    #[test]
    fn message_that_gets_no_company_goes_all_the_same() {
        let (outbox, mut inbox) = connected();
        for message in 0..20 {
            outbox.send(&message, 2);
            assert_eq!(inbox.receive::<u8>().unwrap(), message);
        }
    }

    #[test]
    fn each_batch_is_due_when_it_is_complete() {
        let outbox = Outbox::new();
        for _ in 0..2 {
            let due = [5, 4, 3].map(|batch| {
                outbox.send(&0, batch);
                outbox.is_due()
            });
            assert_eq!(due, [false, false, true]);
            assert!(outbox.take(&mut Vec::new()));
        }
    }

    #[test]
    fn what_waits_is_released_once_a_smaller_batch_will_do() {
        let outbox = Outbox::new();
        let is_released = |batch| {
            outbox.release(batch);
            outbox.is_due()
        };
        assert!(!is_released(0));
        outbox.send(&0, 9);
        assert_eq!([2, 1].map(is_released), [false, true]);
    }

    #[test]
    fn what_was_received_is_wiped() {
        let (outbox, mut inbox) = connected();
        outbox.send(&0xa5, AT_ONCE);
        assert_eq!(inbox.receive::<u8>().unwrap(), 0xa5);
        assert!(!inbox.buffer.contains(&0xa5));
    }
}
