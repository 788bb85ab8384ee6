//! Messages on the socketpair: a length, u32 big-endian, and that many bytes of CBOR.
//!
//! They are read here, and written by an [`Outbox`](crate::outbox::Outbox).

use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::net::UnixStream;

/// Longest message: a list of 400,000 objects.
const FRAME_BYTES_MAX: usize = 16 << 20;
const READ_BYTES: usize = 128 << 10;

/// What has been read. Unlike a `BufReader` it wipes that, so that no plaintext and no PIN stays
/// behind on a quiet link.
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
pub(crate) fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    std::hint::black_box(bytes);
}

/// Adds the frame of a message.
pub(crate) fn append(bytes: &mut Vec<u8>, message: &impl minicbor::Encode<()>) {
    let body_at = bytes.len() + 4;
    bytes.resize(body_at, 0);
    minicbor::encode(message, &mut *bytes).expect("a Vec takes every byte");
    let len = u32::try_from(bytes.len() - body_at).unwrap_or(u32::MAX);
    bytes[body_at - 4..body_at].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn received_bytes_are_wiped() {
        let ((mut near, far), mut frame) = (UnixStream::pair().unwrap(), Vec::new());
        append(&mut frame, &0xa5);
        near.write_all(&frame).unwrap();
        let mut inbox = Inbox::new(far);
        assert_eq!(inbox.receive::<u8>().unwrap(), 0xa5);
        assert!(!inbox.buffer.contains(&0xa5));
    }
}
