//! Message framing (gRPC over HTTP/2, "Length-Prefixed-Message").
//!
//! | offset | size | field                                                     |
//! |-------:|-----:|-----------------------------------------------------------|
//! | 0      | 1    | compression flag; always 0, as compression is not offered |
//! | 1      | 4    | length of the message, big-endian                         |
//! | 5      |      | the message                                               |

use bytes::{Buf as _, Bytes};

const PREFIX_BYTES: usize = 5;

/// Why a body is not a sequence of messages.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a message has the compression flag {0}; send uncompressed messages")]
    Compressed(u8),
    #[error("a message of {len} bytes is over the limit of {max} bytes")]
    TooLong { len: usize, max: usize },
    #[error("the request ends in the middle of a message")]
    Truncated,
}

/// Returns the prefix of a message of `len` bytes.
pub(crate) fn prefix(len: usize) -> [u8; PREFIX_BYTES] {
    let len = u32::try_from(len).expect("messages are paged or chunked far below 4 GiB");
    let [a, b, c, d] = len.to_be_bytes();
    [0, a, b, c, d]
}

/// Appends the prefix of a message of `len` bytes, and reserves room for the message.
pub(crate) fn start(buffer: &mut Vec<u8>, len: usize) {
    buffer.reserve(PREFIX_BYTES + len);
    buffer.extend_from_slice(&prefix(len));
}

/// Splits the chunks of a body into messages. Only a message that spans chunks is copied.
#[derive(Default)]
pub(crate) struct Deframer {
    /// The unread part of the last chunk.
    chunk: Bytes,
    /// The start of a prefix or message, from earlier chunks.
    partial: Vec<u8>,
    /// The length of the current message, once its prefix has been read.
    len: Option<usize>,
}

impl Deframer {
    /// Adds a chunk. [`Self::pop`] must have returned `None` since the last chunk.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        assert!(self.chunk.is_empty(), "the last chunk has unread bytes");
        self.chunk = chunk;
    }

    /// Returns the next message, of at most `max` bytes; `None` if it needs another chunk.
    pub(crate) fn pop(&mut self, max: usize) -> Result<Option<Bytes>, FrameError> {
        if self.len.is_none() {
            self.len = self.take(PREFIX_BYTES).map(|prefix| length(&prefix, max)).transpose()?;
        }
        Ok(self.len.and_then(|len| self.take(len)).inspect(|_| self.len = None))
    }

    /// Returns the length of the incomplete message, once its prefix has arrived.
    pub(crate) const fn awaited_len(&self) -> Option<usize> {
        self.len
    }

    /// Returns the length of the bytes that are not part of a returned message yet.
    pub(crate) fn buffered_len(&self) -> usize {
        self.chunk.len() + self.partial.len()
    }

    /// Checks that the body may end here, after [`Self::pop`] has returned `None`.
    pub(crate) fn finish(&self) -> Result<(), FrameError> {
        let is_complete = self.len.is_none() && self.partial.is_empty();
        if is_complete { Ok(()) } else { Err(FrameError::Truncated) }
    }

    fn take(&mut self, len: usize) -> Option<Bytes> {
        if self.partial.is_empty() && self.chunk.len() >= len {
            return Some(self.chunk.split_to(len));
        }
        if self.chunk.is_empty() {
            return None;
        }
        let missing = len - self.partial.len();
        let part = self.chunk.split_to(missing.min(self.chunk.len()));
        let filled = self.partial.len() + part.len();
        // The allocator wipes the whole capacity, so a declared length alone must not set it.
        if filled > self.partial.capacity() {
            self.partial.reserve_exact((2 * filled).min(len) - self.partial.len());
        }
        self.partial.extend_from_slice(&part);
        (self.partial.len() == len).then(|| std::mem::take(&mut self.partial).into())
    }
}

fn length(mut prefix: &[u8], max: usize) -> Result<usize, FrameError> {
    match (prefix.get_u8(), prefix.get_u32() as usize) {
        (0, len) if len <= max => Ok(len),
        (0, len) => Err(FrameError::TooLong { len, max }),
        (flag, _) => Err(FrameError::Compressed(flag)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_grows_with_the_bytes_that_have_arrived() {
        let mut frames = Deframer::default();
        for chunk in [&prefix(1 << 20)[..], b"a", &[0; 999]] {
            frames.push(Bytes::copy_from_slice(chunk));
            assert_eq!(frames.pop(usize::MAX), Ok(None));
        }
        assert!(frames.partial.capacity() <= 2000, "{}", frames.partial.capacity());
    }
}
