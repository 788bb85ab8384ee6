//! Initializes the cluster, and sets its clock and version.

use twinkeep_core::audit;
use twinkeep_core::clock::{CLOCK_ROW, UnixMs};
use twinkeep_core::id::Revision;
use twinkeep_core::lifecycle::{DAY_MS, Hold, HoldCause, RotationRewind};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};
use twinkeep_core::record::{
    Admission, ClusterRecord, ClusterVersion, NodeRecord, Record, Reservation,
};
use twinkeep_core::replication::set_usable_up_to;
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
/// Never true before cluster version 16.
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
        if genesis.cluster.version >= ClusterVersion::AUDIT {
            audit::Settings { retention: audit::Retention::INITIAL, revision: Revision::FIRST }
                .store(self.state);
        }
        if genesis.cluster.version >= ClusterVersion::SCALING {
            RateLimitsRecord { limits: RateLimits::INITIAL, revision: Revision::FIRST }
                .store(self.state);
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
        if cluster.version >= ClusterVersion::SCALING {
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
        super::needs_version(cluster, ClusterVersion::SET_CLOCK)?;
        if now_ms(self.state)? != expected_ms || unix_ms >= expected_ms || unix_ms == 0 {
            return Err(Refusal::ClockMoved.into());
        }
        self.state.put(Table::Cluster, CLOCK_ROW, unix_ms.to_be_bytes().to_vec());
        self.start_rewind(unix_ms, cluster)?;
        self.void_requests()?;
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
        super::needs_version(&cluster, ClusterVersion::TIMING_PROFILES)?;
        super::check_revision(cluster.revision, expected)?;
        let revision = super::next_revision(cluster.revision)?;
        ClusterRecord { timing: to.stored(), revision, ..cluster }.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn set_rate_limits(
        &mut self,
        limits: RateLimits,
        expected: Option<Revision>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        super::needs_version(cluster, ClusterVersion::SCALING)?;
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
        mut cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        super::check_revision(cluster.revision, expected)?;
        if to <= cluster.version {
            return Err(Refusal::VersionNotRaised { from: cluster.version, to }.into());
        }
        // Others understand it and apply it. To refuse it here would let this node's state differ
        // from theirs.
        to.check_understood()?;
        // What was created before there was a marker may be used as it could before.
        if cluster.version < ClusterVersion::ZONE_GUARANTEES
            && to >= ClusterVersion::ZONE_GUARANTEES
        {
            set_usable_up_to(self.state, self.index);
        }
        if cluster.version < ClusterVersion::TENANTS && to >= ClusterVersion::TENANTS {
            self.upgrade_bindings()?;
            self.count_existing_secrets()?;
        }
        if cluster.version < ClusterVersion::SCALING && to >= ClusterVersion::SCALING {
            twinkeep_core::policy::index_all_labels(self.state)?;
            self.build_indexes()?;
            self.split_catalog()?;
        }
        if cluster.version < ClusterVersion::ACCESS_RULES && to >= ClusterVersion::ACCESS_RULES {
            self.upgrade_homes()?;
        }
        if cluster.version < ClusterVersion::BOUNDED_STATE && to >= ClusterVersion::BOUNDED_STATE {
            self.index_credentials_and_destroyed_keys()?;
        }
        if cluster.version < ClusterVersion::SIGNED_MEMBERSHIP
            && to >= ClusterVersion::SIGNED_MEMBERSHIP
        {
            self.await_first_approval();
        }
        if cluster.version < ClusterVersion::ACCOUNT_NAMES && to >= ClusterVersion::ACCOUNT_NAMES {
            // Last, because it reads and writes records by the rules of the new version.
            ClusterRecord { version: to, ..cluster.clone() }.store(self.state);
            self.upgrade_account_names()?;
        }
        cluster.version = to;
        cluster.revision = super::next_revision(cluster.revision)?;
        cluster.store(self.state);
        Ok(Applied::Cluster)
    }
}
