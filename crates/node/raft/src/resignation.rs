//! Whether this node has resigned its leadership (ADR 107).
//!
//! A leader resigns by sending no more heartbeats and entries, so that the others elect a new one
//! as after a crash. That needs no disk, no log entry and no help from openraft's core, which may
//! be blocked on the disk and keep reporting that it leads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;

/// Shared by the node's tasks and its transport.
#[derive(Debug, Default)]
pub(crate) struct Resignation {
    /// The term in which this node is silent.
    term: watch::Sender<Option<u64>>,
    /// The term in which this node is silent because it has no majority, or zero. It still leads.
    paused: AtomicU64,
    is_on_probation: AtomicBool,
}

impl Resignation {
    /// Ends this node's leadership of a term.
    pub(crate) fn begin(&self, term: u64) {
        self.term.send_replace(Some(term));
    }

    /// Resumes the leadership, because no other node was elected.
    pub(crate) fn withdraw(&self) {
        self.term.send_replace(None);
    }

    /// Returns whether this node has resigned in a term.
    pub(crate) fn covers(&self, term: u64) -> bool {
        *self.term.borrow() == Some(term)
    }

    /// Stops the messages of a term's leadership, or with `None` allows them again.
    pub(crate) fn pause(&self, term: Option<u64>) {
        self.paused.store(term.unwrap_or(0), Ordering::SeqCst);
    }

    /// Returns whether the leadership of a term must send nothing.
    pub(crate) fn is_silent(&self, term: u64) -> bool {
        self.covers(term) || self.paused.load(Ordering::SeqCst) == term
    }

    /// Returns a receiver that is notified when this node resigns or withdraws its resignation.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<u64>> {
        self.term.subscribe()
    }

    /// Returns whether this node should lead only if no other can.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.is_on_probation.load(Ordering::SeqCst)
    }

    pub(crate) fn set_probation(&self, is_on: bool) {
        self.is_on_probation.store(is_on, Ordering::SeqCst);
    }
}
