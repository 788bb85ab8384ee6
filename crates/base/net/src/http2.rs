//! The HTTP/2 settings that all ports share (ADR 117).
//!
//! h2 closes a connection that exceeds one of its counters. These values let a correct client reach
//! flow control first.

use std::time::Duration;

/// The connection window of a caller: eight times all of its stream windows.
///
/// Streams that wait for memory must not fill it, or they block the stream that has the memory. h2
/// also closes a connection whose unread DATA frames, at 256 bytes less their length, exceed half
/// of this window. That is half a million frames of one byte, but 128 full stream windows of
/// messages of 52 bytes or more fit.
pub const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// The largest window that HTTP/2 allows, because a peer has thousands of streams.
pub const PEER_CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// The smallest limit that HTTP/2 allows. h2 buffers a whole frame.
pub const FRAME_BYTES_MAX: u32 = 16 << 10;
/// A streamed response pauses while it has this many unsent bytes.
pub const SEND_BUFFER_BYTES: usize = 400 << 10;
/// A connection's task reads this much, and then lets the new requests run.
pub(crate) const BURST_BYTES: usize = 64 << 10;
/// Most streams that a client has reset before the server saw them, as after a pause of the node.
/// A stream and its reset take at least 25 bytes, so this is more than fit into one burst.
pub const EARLY_RESETS_MAX: usize = BURST_BYTES / 8;
/// Most streams that the server resets for protocol errors (RUSTSEC-2024-0003). h2 counts over a
/// connection's whole lifetime, and includes late frames of refused calls, so the limit is high.
pub const ERROR_RESETS_MAX: usize = 100_000;
/// A host that loses power does not close its connections.
pub const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a client has to answer a ping.
pub const PING_TIMEOUT: Duration = Duration::from_secs(20);
