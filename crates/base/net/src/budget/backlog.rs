//! Estimates the memory of the DATA frames that h2 has queued for a connection's requests.
//!
//! hyper does not show that queue. Its length is the frames that the socket has delivered, less
//! those that the request bodies have read. A queued frame also keeps its whole read buffer,
//! however short it is, so a burst of reads that lengthens the queue is charged in full.
//!
//! h2 silently drops the frames of a finished request. The estimate is therefore reset whenever
//! every body has been read dry.

use std::ops::AddAssign;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A frame's place in one of h2's queues. They never shrink, so their longest length is charged.
pub(super) const FRAME_BYTES: usize = 256;
/// The largest read buffer that one frame keeps.
const BUFFER_BYTES: usize = 20 << 10;

/// A number of DATA frames that are not empty, and their length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Data {
    pub(super) frames: usize,
    pub(super) bytes: usize,
}

impl AddAssign for Data {
    fn add_assign(&mut self, other: Self) {
        self.frames += other.frames;
        self.bytes += other.bytes;
    }
}

/// What the request bodies of a connection have read. The counts wrap around.
#[derive(Default)]
pub(super) struct Reads {
    pub(super) frames: AtomicUsize,
    pub(super) bytes: AtomicUsize,
    /// The bodies that may have a queued frame.
    pub(super) unread_bodies: AtomicUsize,
}

/// The queue of one connection.
#[derive(Default)]
pub(super) struct Backlog {
    /// The longest that the queue has been.
    peak_frames: usize,
    /// As of the last update.
    queued: Data,
    read: Data,
    /// Since the last update.
    arrived: Data,
    burst_bytes: usize,
    /// What has arrived since the last entry of `kept`, before this burst. It may share a buffer.
    earlier_bytes: usize,
    /// For each burst that is still queued: the frames that were queued before it, and the sum of
    /// the buffers that it and the earlier entries keep.
    kept: Vec<(usize, usize)>,
}

impl Backlog {
    /// Counts `len` bytes from the socket, which have completed the frames in `data`.
    pub(super) fn receive(&mut self, len: usize, data: Data) {
        self.burst_bytes += len;
        self.arrived += data;
    }

    /// Ends a burst, after its requests have had time to run. Returns the queue's memory.
    pub(super) fn update(&mut self, reads: &Reads) -> usize {
        let read = Data { frames: reads.frames.load(Relaxed), bytes: reads.bytes.load(Relaxed) };
        let peak_frames = self.peak_frames.max(self.queued.frames + self.arrived.frames);
        self.peak_frames = peak_frames;
        if reads.unread_bodies.load(Relaxed) == 0 {
            *self = Self { peak_frames, read, ..Self::default() };
            return peak_frames * FRAME_BYTES;
        }
        let (before, last) = (self.queued.frames, std::mem::replace(&mut self.read, read));
        self.queued += std::mem::take(&mut self.arrived);
        let Data { frames, bytes } = &mut self.queued;
        *frames = frames.saturating_sub(read.frames.wrapping_sub(last.frames));
        *bytes = bytes.saturating_sub(read.bytes.wrapping_sub(last.bytes));
        let Data { frames, bytes } = self.queued;

        self.kept.truncate(self.kept.partition_point(|&(earlier, _)| earlier < frames));
        let mut kept_bytes = self.kept.last().map_or(0, |&(_, bytes)| bytes);
        let nearby_bytes = self.earlier_bytes + std::mem::take(&mut self.burst_bytes);
        if frames > before {
            kept_bytes += nearby_bytes.min((frames - before) * BUFFER_BYTES);
            self.kept.push((before, kept_bytes));
            self.earlier_bytes = 0;
        } else {
            self.earlier_bytes = nearby_bytes.min(BUFFER_BYTES);
        }
        kept_bytes.min(frames * BUFFER_BYTES).max(bytes) + peak_frames * FRAME_BYTES
    }
}
