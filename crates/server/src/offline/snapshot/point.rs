//! The state that a restore starts from.

use anyhow::Context as _;
use twinkeep_core::clock::{Clock as _, UnixMs, now_ms};
use twinkeep_core::id::Incarnation;
use twinkeep_core::record::{BranchEnd, Record as _, RestoreHistory, RestoreRecord};
use twinkeep_core::root::RootRotationRecord;
use twinkeep_core::state::Read;
use twinkeep_delivery::snapshots::Name;
use twinkeep_keyring::CommandVerifier;
use twinkeep_keyring::saved::SnapshotInfo;
use twinkeep_state::legacy;
use twinkeep_state::recovery::{CarriedOver, carry_over};
use twinkeep_state::upgrade::Preview;
use twinkeep_storage::StateDb;
use twinkeep_storage::state::Applied;

use super::admin::Admin;
use super::file::{Root, check_understood, cluster};
use super::source::Replayed;
use crate::clock::SystemClock;

/// A verified state of the cluster, in a scratch folder.
pub(super) struct Point<'a> {
    pub(super) state: StateDb,
    pub(super) root: Root<'a>,
    /// The last log entry in `state`.
    pub(super) index: u64,
    /// The time that `state` represents.
    pub(super) unix_ms: UnixMs,
    /// The last states of the incarnations that `state` does not know in full, oldest first.
    pub(super) others: Vec<Replayed>,
    /// How far this restore read each incarnation.
    pub(super) ends: Vec<BranchEnd>,
    /// The backup has every write that the restored history acknowledged before this time.
    pub(super) complete_ms: UnixMs,
    /// The highest incarnation that was authenticated.
    pub(super) incarnation: Incarnation,
    /// `None` for a file.
    pub(super) origin: Option<Origin>,
    /// Why the restore must be refused. Each sentence names an option.
    pub(super) missing: Vec<String>,
    /// The parts of the history that the restore goes on without.
    pub(super) unknown: Vec<String>,
    /// What [`Self::migrated`] has changed in `state`.
    pub(super) migration: Option<Preview>,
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
        let restore = RestoreRecord::load(&state.latest(), &())?.map(|record| record.id);
        let SnapshotInfo { incarnation, index, .. } = *about;
        Ok(Self {
            state,
            root,
            index,
            unix_ms,
            others: Vec::new(),
            ends: vec![BranchEnd { incarnation, restore, index, sha256: None, listed: index }],
            complete_ms: unix_ms,
            incarnation,
            origin: None,
            missing: Vec::new(),
            unknown: Vec::new(),
            migration: None,
        })
    }

    /// Migrates each state of an earlier release. No log can be replayed on them afterwards.
    pub(super) fn migrated(self) -> anyhow::Result<Self> {
        for other in &self.others {
            migrate(&other.state)?;
        }
        Ok(Self { migration: migrate(&self.state)?, ..self })
    }

    /// Returns the last state of the highest incarnation.
    pub(super) fn newest(&self) -> &StateDb {
        let highest =
            self.others.iter().filter(|other| other.folder.incarnation == self.incarnation);
        highest.max_by_key(|other| other.complete_ms).map_or(&self.state, |other| &other.state)
    }

    /// Repeats the revocations and key disables of the other states, and adds a new admin. Returns
    /// `None` if there are no other states.
    pub(super) fn amend(&self, admin: Option<&Admin<'_>>) -> anyhow::Result<Option<CarriedOver>> {
        let marker = next_marker(&self.state)?;
        let (mut transaction, index) = (self.state.begin(), marker.index);
        let mut carried = None;
        if !self.others.is_empty() {
            let views: Vec<_> = self.others.iter().map(|other| other.state.latest()).collect();
            let versions = self.others.iter().map(|other| other.version);
            let others: Vec<_> = views.iter().map(|view| view as &dyn Read).zip(versions).collect();
            let version = match &self.migration {
                Some(migration) => migration.from,
                None => cluster(&self.state)?.version,
            };
            let point = (&mut transaction as _, version);
            let now_ms = SystemClock.unix_ms();
            carried = Some(carry_over(point, &others, self.index, now_ms, &CommandVerifier)?);
        }
        if let Some(admin) = admin {
            admin.add_to(&mut transaction, index)?;
        }
        self.history()?.store(&mut transaction);
        self.state.commit(transaction, &marker)?;
        Ok(carried)
    }

    /// Adds what this restore has read to what the earlier ones recorded.
    fn history(&self) -> anyhow::Result<RestoreHistory> {
        let mut history = RestoreHistory::load(&self.state.latest(), &())?.unwrap_or_default();
        for new in &self.ends {
            match history.ends.iter_mut().find(|old| old.id() == new.id()) {
                Some(old) if old.index > new.index => old.listed = old.listed.max(new.listed),
                Some(old) => *old = BranchEnd { listed: old.listed.max(new.listed), ..*new },
                None => history.ends.push(*new),
            }
        }
        for other in &self.others {
            let state = other.state.latest();
            let inherited = RestoreHistory::load(&state, &())?.unwrap_or_default();
            let rotations = RootRotationRecord::history(&state)?;
            let own = rotations.iter().map(|rotation| rotation.keys.audit_key.into());
            history.audit_keys.extend(inherited.audit_keys.into_iter().chain(own));
        }
        history.audit_keys.sort_unstable();
        history.audit_keys.dedup();
        Ok(history)
    }
}

/// Returns the marker for a change to a scratch state. The store commits only under a new index,
/// and the restore replaces this marker.
pub(super) fn next_marker(state: &StateDb) -> anyhow::Result<Applied> {
    let marker = state.applied()?.context("the saved snapshot is empty")?;
    Ok(Applied { index: marker.index + 1, ..marker })
}

fn migrate(state: &StateDb) -> anyhow::Result<Option<Preview>> {
    check_understood(cluster(state)?.version)?;
    let (marker, mut transaction) = (next_marker(state)?, state.begin());
    let migration = legacy::migrate(&mut transaction, marker.index, &CommandVerifier)?;
    if migration.is_some() {
        state.commit(transaction, &marker)?;
    }
    Ok(migration)
}
