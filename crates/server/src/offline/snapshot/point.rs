//! The state that a restore starts from.

use anyhow::Context as _;
use twinkeep_core::clock::{Clock as _, UnixMs, now_ms};
use twinkeep_core::id::Incarnation;
use twinkeep_core::recovery::{CarriedOver, carry_over};
use twinkeep_delivery::snapshots::Name;
use twinkeep_keyring::CommandVerifier;
use twinkeep_keyring::saved::SnapshotInfo;
use twinkeep_storage::StateDb;
use twinkeep_storage::state::Applied;

use super::admin::Admin;
use super::file::Root;
use crate::clock::SystemClock;

/// A verified state of the cluster, in a scratch folder.
pub(super) struct Point<'a> {
    pub(super) state: StateDb,
    pub(super) root: Root<'a>,
    /// The last log entry in `state`.
    pub(super) index: u64,
    /// The time that `state` represents.
    pub(super) unix_ms: UnixMs,
    /// The newest state of the backup, if that is later than `state`.
    pub(super) later: Option<StateDb>,
    /// The newest state has every write that was acknowledged before this time.
    pub(super) complete_ms: UnixMs,
    /// The highest incarnation that was authenticated.
    pub(super) incarnation: Incarnation,
    /// `None` for a file.
    pub(super) origin: Option<Origin>,
}

/// Where in a bucket a point comes from.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) snapshot: Name,
    /// The highest incarnation in the names of the cluster's objects.
    pub(super) highest_incarnation: Incarnation,
}

impl<'a> Point<'a> {
    /// Takes a snapshot as it is.
    pub(super) fn of_snapshot(
        state: StateDb,
        root: Root<'a>,
        about: &SnapshotInfo,
    ) -> anyhow::Result<Self> {
        // `saved_ms` is read after the snapshot was taken, so earlier writes can be missing.
        let unix_ms = now_ms(&state.latest())?;
        Ok(Self {
            state,
            root,
            index: about.index,
            unix_ms,
            later: None,
            complete_ms: unix_ms,
            incarnation: about.incarnation,
            origin: None,
        })
    }

    pub(super) fn newest(&self) -> &StateDb {
        self.later.as_ref().unwrap_or(&self.state)
    }

    /// Repeats the revocations and key disables of the later state, and adds a new admin. Returns
    /// `None` if there is no later state.
    pub(super) fn amend(&self, admin: Option<&Admin<'_>>) -> anyhow::Result<Option<CarriedOver>> {
        let marker = self.state.applied()?.context("the saved snapshot is empty")?;
        // The store commits only under a new index. The restore replaces this marker.
        let marker = Applied { index: marker.index + 1, ..marker };
        let (mut transaction, index) = (self.state.begin(), marker.index);
        let mut carried = None;
        if let Some(later) = &self.later {
            let (later, now_ms) = (later.latest(), SystemClock.unix_ms());
            carried =
                Some(carry_over(&mut transaction, &[&later], index, now_ms, &CommandVerifier)?);
        }
        if let Some(admin) = admin {
            admin.add_to(&mut transaction, index)?;
        }
        if carried.is_some() || admin.is_some() {
            self.state.commit(transaction, &marker)?;
        }
        Ok(carried)
    }
}
