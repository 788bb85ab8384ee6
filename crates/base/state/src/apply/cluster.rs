//! Initializes the cluster, and sets its clock and version.

use twinkeep_core::audit;
use twinkeep_core::clock::{CLOCK_ROW, UnixMs};
use twinkeep_core::id::Revision;
use twinkeep_core::last_use::{Gap, is_tracked};
use twinkeep_core::lifecycle::{DAY_MS, Hold, HoldCause, RotationRewind};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};
use twinkeep_core::record::{
    Admission, ClusterRecord, ClusterVersion, NodeRecord, Record, Reservation,
};
use twinkeep_core::root::RootState;
use twinkeep_core::state::{Fault, Read, Table};
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::{NodeRole, Standing, check_join};

use super::{Apply, Stop, now_ms};
use crate::command::Genesis;

/// An idempotency record counts as backlog once it has been expired for this long.
const OVERDUE_MS: u64 = 15_000;
/// Longest time that an HSM reservation has left after the clock is set back.
const RESERVATION_MS_MAX: u64 = 24 * 3600 * 1000;

/// Tells whether clock ticks have work left: overdue idempotency records, or rotations to rewind.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn has_backlog(state: &(impl Read + ?Sized)) -> Result<bool, Fault> {
    let overdue_ms = now_ms(state)?.saturating_sub(OVERDUE_MS);
    Ok(super::tokens::has_expired_before(state, overdue_ms)?
        || RotationRewind::load(state, &())?.is_some())
}

impl Apply<'_> {
    pub(super) fn genesis(&mut self, genesis: Genesis) -> Result<Applied, Stop> {
        genesis.cluster.version.check_understood()?;
        let NodeRecord { role, standing, placement, .. } = &genesis.node;
        if *role != NodeRole::Data || *standing != Standing::Voter {
            return Err(Refusal::NoNode(genesis.node.id).into());
        }
        // Where nobody can approve, no second node could ever join; where none has to, anybody's
        // could.
        if !genesis.cluster.can_approve() {
            return Err(Refusal::InvalidOperators.into());
        }
        check_join(&[], *role, placement).map_err(Refusal::Misplaced)?;
        self.state.put(Table::Cluster, CLOCK_ROW, genesis.unix_ms.to_be_bytes().to_vec());
        genesis.cluster.store(self.state);
        genesis.node.store(self.state);
        genesis.seals.iter().for_each(|seal| seal.store(self.state));
        genesis.sealed.iter().for_each(|record| record.store(self.state));
        genesis.admin.store(self.state);
        if genesis.cluster.rules().starts_with_retention() {
            audit::Settings { retention: audit::Retention::INITIAL, revision: Revision::FIRST }
                .store(self.state);
        }
        if genesis.cluster.rules().starts_with_rate_limits() {
            self.default_rate_limits()?;
        }
        Ok(Applied::Cluster)
    }

    pub(super) fn clock(
        &mut self,
        unix_ms: UnixMs,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let before = now_ms(self.state)?;
        let now = before.max(unix_ms);
        let has_stepped = now - before > DAY_MS;
        if has_stepped {
            Hold { id: self.index, cause: HoldCause::ClockStep }.place(self.state)?;
        }
        self.state.put(Table::Cluster, CLOCK_ROW, now.to_be_bytes().to_vec());
        self.expire_tokens(now, cluster)?;
        if cluster.rules().has_indexes() {
            self.sweep_credentials(now, has_stepped)?;
        }
        self.continue_rewind(now)?;
        self.sweep_requests()?;
        Ok(Applied::Cluster)
    }

    /// Sets the clock back, along with the times that would otherwise outlast the correction.
    pub(super) fn set_clock(
        &mut self,
        unix_ms: UnixMs,
        expected_ms: UnixMs,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        if now_ms(self.state)? != expected_ms || unix_ms >= expected_ms || unix_ms == 0 {
            return Err(Refusal::ClockMoved.into());
        }
        self.state.put(Table::Cluster, CLOCK_ROW, unix_ms.to_be_bytes().to_vec());
        self.start_rewind(unix_ms, cluster)?;
        self.void_requests()?;
        if is_tracked(cluster.version) {
            Gap::rewind_all(self.state, unix_ms)?;
        }
        // Revocations are reported as pending until the grace period after each removal has passed.
        for node in NodeRecord::all(self.state)? {
            if node.removed_ms.is_some_and(|removed_ms| removed_ms > unix_ms) {
                let revision = super::next_revision(node.revision)?;
                NodeRecord { removed_ms: Some(unix_ms), revision, ..node }.store(self.state);
            }
        }
        for admission in Admission::all(self.state)? {
            if admission.expires_ms > unix_ms.saturating_add(Admission::TTL_MAX_MS) {
                self.state.delete(Admission::TABLE, &admission.own_row());
            }
        }
        // Idempotency records from before a root key switch are matched without their digest.
        let root = RootState::current(self.state)?;
        if let Some((index, _)) = root.switch.filter(|(_, at_ms)| *at_ms > unix_ms) {
            RootState { switch: Some((index, unix_ms)), ..root }.store(self.state);
        }
        // An HSM object that is reserved for longer than an import's day would not be cleaned up in
        // time.
        let latest_ms = unix_ms.saturating_add(RESERVATION_MS_MAX);
        for reservation in Reservation::list(self.state, Reservation::PREFIX, &[], usize::MAX)? {
            if reservation.expires_ms > latest_ms {
                Reservation { expires_ms: latest_ms, ..reservation }.store(self.state);
            }
        }
        Ok(Applied::Cluster)
    }

    pub(super) fn set_timing_profile(
        &mut self,
        to: TimingProfile,
        expected: Revision,
        cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        super::check_revision(cluster.revision, expected)?;
        let revision = super::next_revision(cluster.revision)?;
        ClusterRecord { timing: to.stored(), revision, ..cluster }.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn set_rate_limits(
        &mut self,
        limits: RateLimits,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let found = RateLimitsRecord::load(self.state, &())?.map(|record| record.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let revision = found.map_or(Ok(Revision::FIRST), super::next_revision)?;
        RateLimitsRecord { limits, revision }.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn raise_version(
        &mut self,
        to: ClusterVersion,
        expected: Revision,
        cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        super::check_revision(cluster.revision, expected)?;
        if to <= cluster.version {
            return Err(Refusal::VersionNotRaised { from: cluster.version, to }.into());
        }
        // Others understand it and apply it. To refuse it here would let this node's state differ
        // from theirs.
        to.check_understood()?;
        self.raise_to(to, cluster)?;
        Ok(Applied::Cluster)
    }

    /// Stores a higher version, with the records and defaults that a new cluster has at it.
    pub(super) fn raise_to(
        &mut self,
        to: ClusterVersion,
        cluster: ClusterRecord,
    ) -> Result<(), Fault> {
        self.migrate(&cluster, to)?;
        if to > ClusterVersion::OLDEST_SERVED {
            self.default_rate_limits()?;
            self.start_tracking_grace()?;
            self.index_values()?;
            self.rotate_default_keys()?;
        }
        let revision = super::next_revision(cluster.revision)?;
        ClusterRecord { version: to, revision, ..cluster }.store(self.state);
        Ok(())
    }

    /// Stores the default rate limits, unless an admin has chosen limits or turned them off.
    fn default_rate_limits(&mut self) -> Result<(), Fault> {
        if RateLimitsRecord::load(self.state, &())?.is_none() {
            RateLimitsRecord { limits: RateLimits::INITIAL, revision: Revision::FIRST }
                .store(self.state);
        }
        Ok(())
    }
}
