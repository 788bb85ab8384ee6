//! Keeps the records from which a revocation learns how long it must wait.

use twinkeep_core::freshness::WhenStale;
use twinkeep_core::grace::{self, Extent, FormerGrace, KeyGrace};
use twinkeep_core::key::KeyState;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{InstanceRecord, KeyRecord, Pages, Record};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, check_when_stale};

impl Apply<'_> {
    pub(super) fn set_key_grace(
        &mut self,
        key: &mut KeyRecord,
        to: Option<WhenStale>,
    ) -> Result<(), Stop> {
        check_when_stale(to)?;
        let instance = InstanceRecord::load(self.state, &key.instance)?;
        let inherited = instance.ok_or(Refusal::NoInstance(key.instance))?.when_stale;
        if key.when_stale != to {
            let former = key.when_stale.or(inherited).unwrap_or(WhenStale::DEFAULT);
            self.remember_grace(Extent::key(key), former)?;
            self.unindex_grace(key);
            key.when_stale = to;
            self.index_grace(key)?;
        }
        Ok(())
    }

    pub(super) fn set_instance_grace(
        &mut self,
        instance: &mut InstanceRecord,
        to: Option<WhenStale>,
    ) -> Result<(), Stop> {
        check_when_stale(to)?;
        if instance.when_stale != to {
            let former = instance.when_stale.unwrap_or(WhenStale::DEFAULT);
            self.remember_grace(Extent::Instance(instance.id), former)?;
            instance.when_stale = to;
        }
        Ok(())
    }

    /// Indexes the existing keys, and remembers the default that the raise replaces.
    pub(super) fn start_tracking_grace(&mut self) -> Result<(), Fault> {
        let mut pages = Pages::new(&[]);
        while let Some(keys) = pages.read::<KeyRecord>(self.state)? {
            let usable = keys.iter().filter(|key| key.state != KeyState::Destroyed);
            usable.filter_map(KeyGrace::of).for_each(|entry| entry.store(self.state));
        }
        self.remember_grace(Extent::Cluster, WhenStale::FORMER_DEFAULT)
    }

    /// Deletes the periods that were replaced up to a log entry.
    pub(super) fn forget_grace(&mut self, upto: u64) -> Result<Applied, Stop> {
        for former in FormerGrace::within(self.state, Extent::Cluster)? {
            if former.index <= upto {
                self.state.delete(FormerGrace::TABLE, &former.own_row());
            }
        }
        Ok(Applied::Cluster)
    }

    pub(super) fn index_grace(&mut self, key: &KeyRecord) -> Result<(), Fault> {
        if let Some(entry) = KeyGrace::of(key)
            && grace::is_tracked(grace::version(self.state)?)
        {
            entry.store(self.state);
        }
        Ok(())
    }

    pub(super) fn unindex_grace(&mut self, key: &KeyRecord) {
        if let Some(entry) = KeyGrace::of(key) {
            self.state.delete(KeyGrace::TABLE, &entry.own_row());
        }
    }

    fn remember_grace(&mut self, extent: Extent, former: WhenStale) -> Result<(), Fault> {
        let earlier = FormerGrace::load(self.state, &extent)?.map_or(0, |one| one.seconds);
        let seconds = former.seconds().max(earlier);
        FormerGrace { extent, seconds, index: self.index }.store(self.state);
        Ok(())
    }
}
