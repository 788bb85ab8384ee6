//! Remembers, across restarts, that a file has changed and its application has not been signaled.
//!
//! The record is an empty file beside the secret's. It is not synced, because a power cut restarts
//! the application too.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::Context as _;

use crate::atomic_file::hidden_sibling;

pub(super) struct PendingSignal {
    marker: PathBuf,
    /// Keeps a marker that cannot be removed from causing a signal in every round.
    is_set: AtomicBool,
}

impl PendingSignal {
    pub(super) fn load(secret_file: &Path) -> Self {
        let marker = hidden_sibling(secret_file, ".unsignaled");
        Self { is_set: AtomicBool::new(marker.exists()), marker }
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Relaxed)
    }

    /// Call this before the change, so that a crash can repeat a signal but not lose it.
    pub(super) fn set(&self) -> anyhow::Result<()> {
        if let Err(error) = File::create_new(&self.marker)
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(error).with_context(|| format!("cannot create {}", self.marker.display()));
        }
        self.is_set.store(true, Relaxed);
        Ok(())
    }

    pub(super) fn clear(&self) {
        if let Err(error) = fs::remove_file(&self.marker)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(
                path = ?self.marker,
                %error,
                "cannot remove the record of a sent signal"
            );
        }
        self.is_set.store(false, Relaxed);
    }
}
