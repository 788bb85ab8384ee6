//! The node's decoded copy of all instances, indexed by id and by name.
//!
//! Instances are tracked in 256 groups by the first byte of their id. Each use compares the groups'
//! stamps, and reads only the groups that have changed. Counts of keys and secrets are separate
//! rows, so everyday writes change no group.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use twinkeep_core::arn::Account;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::InstanceName;
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_core::state::{Fault, RowMark};

use super::ControlPlane;

/// All instances, shared by a node's calls and background tasks.
pub struct InstanceTable {
    control: Arc<dyn ControlPlane>,
    /// The mark of each group.
    marks: Vec<RowMark>,
    cached: RwLock<Arc<InstanceSet>>,
    /// Held while the store is read, so that a group is read once and never replaced by an older
    /// copy.
    refreshing: Mutex<()>,
}

/// The instances as a node last read them.
#[derive(Clone)]
pub struct InstanceSet {
    /// The stamp of each group before it was read.
    stamps: Vec<Option<u64>>,
    by_id: BTreeMap<InstanceId, Arc<InstanceRecord>>,
    by_name: HashMap<InstanceName, InstanceId>,
    unreleased: BTreeSet<InstanceId>,
}

impl InstanceTable {
    /// Starts empty; the first use reads all instances.
    #[must_use]
    pub fn new(control: Arc<dyn ControlPlane>) -> Arc<Self> {
        let marks: Vec<_> = (0..=u8::MAX).map(InstanceRecord::group_mark).collect();
        let empty = InstanceSet {
            stamps: vec![None; marks.len()],
            by_id: BTreeMap::new(),
            by_name: HashMap::new(),
            unreleased: BTreeSet::new(),
        };
        let cached = RwLock::new(Arc::new(empty));
        Arc::new(Self { control, marks, cached, refreshing: Mutex::new(()) })
    }

    /// Returns the instances that are `wanted`, ordered by id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn select(
        &self,
        wanted: impl Fn(&InstanceRecord) -> bool,
    ) -> Result<Vec<Arc<InstanceRecord>>, Fault> {
        let all = self.current()?;
        Ok(all.by_id.values().filter(|instance| wanted(instance)).cloned().collect())
    }

    /// Returns all instances, at least as new as this node's applied index. Drop the result soon:
    /// while it is held, a change copies the indexes.
    pub fn current(&self) -> Result<Arc<InstanceSet>, Fault> {
        if !self.changed_groups().is_empty() {
            self.refresh()?;
        }
        Ok(Arc::clone(&self.cached.read()))
    }

    /// Returns the instance that had a name at the last refresh. Never waits for the store.
    pub(crate) fn last_named(&self, name: &InstanceName) -> Option<InstanceId> {
        self.cached.read().named(name)
    }

    /// Returns the groups whose copy may be outdated, each with its present stamp.
    fn changed_groups(&self) -> Vec<(u8, u64)> {
        let cached = self.cached.read();
        let stamps = self.marks.iter().map(|mark| self.control.changed_at(*mark));
        let groups = (0..=u8::MAX).zip(stamps);
        groups.filter(|(group, now)| cached.stamps[usize::from(*group)] != Some(*now)).collect()
    }

    fn refresh(&self) -> Result<(), Fault> {
        let _refreshing = self.refreshing.lock();
        // In this order: a view that is taken later is no older than the stamps.
        let changed = self.changed_groups();
        let view = self.control.view();
        let mut read = Vec::new();
        for (group, stamp) in changed {
            read.push((group, stamp, InstanceRecord::list(&*view, &[group], &[], usize::MAX)?));
        }
        let mut cached = self.cached.write();
        for (group, stamp, instances) in read {
            Arc::make_mut(&mut cached).replace_group(group, stamp, instances);
        }
        Ok(())
    }
}

impl InstanceSet {
    /// Returns all instances, including released ones, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &InstanceRecord> {
        self.by_id.values().map(|instance| &**instance)
    }

    /// Finds an instance by its name.
    pub fn named(&self, name: &InstanceName) -> Option<InstanceId> {
        self.by_name.get(name).copied()
    }

    /// Two ids can have one account number. It then stays with the older instance.
    pub fn with_account(&self, account: Account) -> Option<InstanceId> {
        let candidates = self.by_id.range(account.instances());
        candidates.min_by_key(|(_, instance)| instance.created_ms).map(|(id, _)| *id)
    }

    /// Returns the instances that have not been released.
    pub const fn unreleased(&self) -> &BTreeSet<InstanceId> {
        &self.unreleased
    }

    fn replace_group(&mut self, group: u8, stamp: u64, instances: Vec<InstanceRecord>) {
        let bound = |rest: u8| {
            let mut bytes = [rest; 16];
            bytes[0] = group;
            InstanceId::from_bytes(bytes)
        };
        let former = self.by_id.range(bound(0)..=bound(u8::MAX));
        let former: Vec<_> = former.map(|(id, instance)| (*id, instance.name.clone())).collect();
        for (id, name) in former {
            // An instance of another group may have taken the name.
            if self.by_name.get(&name) == Some(&id) {
                self.by_name.remove(&name);
            }
            self.by_id.remove(&id);
            self.unreleased.remove(&id);
        }
        for instance in instances {
            self.by_name.insert(instance.name.clone(), instance.id);
            if !instance.is_released() {
                self.unreleased.insert(instance.id);
            }
            self.by_id.insert(instance.id, Arc::new(instance));
        }
        self.stamps[usize::from(group)] = Some(stamp);
    }
}
