//! Reads a stream's messages ahead, so that those which have arrived together can run as a group.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use prost::Message as _;
use tonic::Status;
use twinkeep_net::budget::Charge;
use twinkeep_pipeline::limits::GROUP_COST_MAX;
use twinkeep_proto::v1::CryptoStreamRequest;

use crate::request::Messages;

/// Reading ahead stops at this size: flow control no longer limits a message that was read.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// The messages that have not started yet.
pub(super) struct Inbox {
    incoming: Messages<CryptoStreamRequest>,
    pub(super) arrived: VecDeque<CryptoStreamRequest>,
    /// How the stream ends after those.
    end: Option<Result<(), Status>>,
}

impl Inbox {
    pub(super) const fn new(incoming: Messages<CryptoStreamRequest>) -> Self {
        Self { incoming, arrived: VecDeque::new(), end: None }
    }

    /// Charges a call that continues after later messages are read.
    pub(super) fn keep(&self, len: usize) -> Charge {
        self.incoming.keep(len)
    }

    /// Returns the next message. It never waits for the messages after that one.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<CryptoStreamRequest, Status>>> {
        if self.arrived.is_empty() {
            self.fill(context);
        }
        match self.arrived.pop_front() {
            Some(message) => Poll::Ready(Some(Ok(message))),
            None => self.end.take().map_or(Poll::Pending, |end| Poll::Ready(end.err().map(Err))),
        }
    }

    fn fill(&mut self, context: &mut Context<'_>) {
        // All earlier messages have started.
        self.incoming.release();
        let mut bytes = 0;
        while self.end.is_none() && self.arrived.len() < GROUP_COST_MAX && bytes < AHEAD_BYTES_MAX {
            match self.incoming.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(message))) => {
                    bytes += message.encoded_len();
                    self.arrived.push_back(message);
                }
                Poll::Ready(Some(Err(status))) => self.end = Some(Err(status)),
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Pending => return,
            }
        }
    }
}
