//! The grace periods that a revocation must wait out (ADR 121).
//!
//! A node that is cut off uses the periods in its own state. Those are the current ones, or former
//! ones if the node has not applied their change.

use std::time::Duration;

use crate::freshness::WhenStale;
use crate::id::{InstanceId, KeyId};
use crate::record::{ClusterRecord, InstanceRecord, KeyRecord, Pages, Record, impl_record};
use crate::state::{Fault, Read, Table};
use crate::version::ClusterVersion;

/// Tells whether a cluster stores [`KeyGrace`] and [`FormerGrace`], and has the short default.
#[must_use]
pub fn is_tracked(version: ClusterVersion) -> bool {
    version.0 >= 27
}

/// Returns the default of a cluster version.
#[must_use]
pub fn default_at(version: ClusterVersion) -> WhenStale {
    if is_tracked(version) { WhenStale::DEFAULT } else { WhenStale::FORMER_DEFAULT }
}

/// The keys that a change concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Extent {
    /// All keys.
    #[n(1)]
    Cluster,
    /// The keys of an instance.
    #[n(2)]
    Instance(#[n(0)] InstanceId),
    /// One key.
    #[n(3)]
    Key(#[n(0)] InstanceId, #[n(1)] KeyId),
}

impl Extent {
    /// Returns the extent of a change to one key.
    #[must_use]
    pub const fn key(key: &KeyRecord) -> Self {
        Self::Key(key.instance, key.id)
    }

    /// Returns the extent of a change in a scope, which is an instance or the cluster.
    #[must_use]
    pub fn scope(scope: InstanceId) -> Self {
        if scope == InstanceId::CLUSTER { Self::Cluster } else { Self::Instance(scope) }
    }

    /// The bytes of an extent start with those of each extent that contains it.
    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Cluster => Vec::new(),
            Self::Instance(instance) => instance.as_bytes().to_vec(),
            Self::Key(instance, key) => [&instance.as_bytes()[..], key.as_bytes()].concat(),
        }
    }
}

/// An entry of the index of keys that have their own period. An instance's longest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeyGrace {
    /// The key's instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The period.
    #[n(1)]
    pub seconds: u32,
    /// The key.
    #[n(2)]
    pub key: KeyId,
}

impl KeyGrace {
    const PREFIX: &[u8] = b"key-grace/";

    /// Returns the entry of a key, if it has its own period.
    #[must_use]
    pub fn of(key: &KeyRecord) -> Option<Self> {
        let seconds = key.when_stale?.seconds();
        (seconds > 0).then_some(Self { instance: key.instance, seconds, key: key.id })
    }

    fn longest(state: &(impl Read + ?Sized), instance: InstanceId) -> Result<u32, Fault> {
        let prefix = [Self::PREFIX, instance.as_bytes()].concat();
        Ok(Self::list(state, &prefix, &[], 1)?.pop().map_or(0, |entry| entry.seconds))
    }
}

impl Record for KeyGrace {
    const TABLE: Table = Table::Cluster;
    type Id = Self;

    fn row(Self { instance, seconds, key }: &Self) -> Vec<u8> {
        [Self::PREFIX, instance.as_bytes(), &(!seconds).to_be_bytes(), key.as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(self)
    }
}

/// A period that was replaced. It is stored until no node can use it any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct FormerGrace {
    /// Whose setting was changed. The cluster's setting is the default.
    #[n(0)]
    pub extent: Extent,
    /// The longest of the replaced periods.
    #[n(1)]
    pub seconds: u32,
    /// The log entry of the last change.
    #[n(2)]
    pub index: u64,
}

impl_record!(FormerGrace in Cluster, extent: Extent => [FormerGrace::PREFIX, &extent.bytes()]);

impl FormerGrace {
    const PREFIX: &[u8] = b"former-grace/";

    /// Reads the records of an extent and of the extents inside it.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn within(state: &(impl Read + ?Sized), extent: Extent) -> Result<Vec<Self>, Fault> {
        Self::list(state, &Self::row(&extent), &[], usize::MAX)
    }
}

/// The periods under which some node may use the keys of an extent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Periods {
    /// The longest current period, in seconds.
    pub current: u32,
    /// The periods of nodes that lack a change.
    pub former: Vec<FormerGrace>,
}

impl Periods {
    /// Reads the periods of an extent.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), extent: Extent) -> Result<Self, Fault> {
        let version = version(state)?;
        let default = default_at(version);
        let mut former = FormerGrace::within(state, extent)?;
        let (instance, key) = match extent {
            Extent::Cluster => {
                return Ok(Self { current: longest_in_cluster(state, u32::MAX)?, former });
            }
            Extent::Instance(instance) => (instance, None),
            Extent::Key(instance, key) => (instance, Some(key)),
        };
        let of_key = key.map(|key| KeyRecord::load(state, &key)).transpose()?.flatten();
        let of_key = of_key.and_then(|key| key.when_stale);
        let of_instance = InstanceRecord::load(state, &instance)?.and_then(|one| one.when_stale);
        // A setting that was changed may have been inherited before.
        let mut may_inherit = true;
        if key.is_some() {
            may_inherit = of_key.is_none() || !former.is_empty();
            if may_inherit {
                former.extend(FormerGrace::load(state, &Extent::Instance(instance))?);
            }
        }
        let is_changed = former.iter().any(|one| one.extent == Extent::Instance(instance));
        if may_inherit && (of_instance.is_none() || is_changed) {
            former.extend(FormerGrace::load(state, &Extent::Cluster)?);
        }
        let chosen = of_key.or(of_instance).unwrap_or(default).seconds();
        let current = match key {
            Some(_) => chosen,
            None if is_tracked(version) => chosen.max(KeyGrace::longest(state, instance)?),
            None => WhenStale::GRACE_SECONDS_MAX,
        };
        Ok(Self { current, former })
    }

    /// Returns the longest period on a node that has applied the log up to an index.
    #[must_use]
    pub fn after(&self, index: u64) -> Duration {
        let former = self.former.iter().filter(|one| one.index > index).map(|one| one.seconds);
        Duration::from_secs(former.fold(self.current, u32::max).into())
    }
}

/// Tells whether a node may have a longer period for a key or an instance than its current one.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn is_shortened(state: &(impl Read + ?Sized), extent: Extent) -> Result<bool, Fault> {
    let Periods { mut current, mut former } = Periods::of(state, extent)?;
    if let Extent::Instance(instance) = extent {
        // The keys' own periods are not the instance's setting.
        let own = InstanceRecord::load(state, &instance)?.and_then(|one| one.when_stale);
        current = own.unwrap_or(WhenStale::DEFAULT).seconds();
        former.retain(|one| !matches!(one.extent, Extent::Key(..)));
    }
    Ok(former.iter().any(|one| one.seconds > current))
}

/// Tells whether any key's period is longer than the age of a state.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn any_is_running(state: &(impl Read + ?Sized), age: Duration) -> Result<bool, Fault> {
    let age = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
    Ok(longest_in_cluster(state, age)? > age)
}

/// Returns the longest current period, or the first one that is longer than `enough`.
fn longest_in_cluster(state: &(impl Read + ?Sized), enough: u32) -> Result<u32, Fault> {
    if !is_tracked(version(state)?) {
        return Ok(WhenStale::GRACE_SECONDS_MAX);
    }
    let (mut pages, mut longest) = (Pages::new(&[]), 0);
    while let Some(page) = pages.read::<InstanceRecord>(state)? {
        for instance in page.iter().filter(|instance| !instance.is_released()) {
            let own = instance.when_stale.unwrap_or(WhenStale::DEFAULT).seconds();
            longest = longest.max(own).max(KeyGrace::longest(state, instance.id)?);
            if longest > enough {
                return Ok(longest);
            }
        }
    }
    Ok(longest)
}

/// Returns the cluster version of a state.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn version(state: &(impl Read + ?Sized)) -> Result<ClusterVersion, Fault> {
    let cluster = ClusterRecord::load(state, &())?;
    Ok(cluster.map_or(ClusterVersion::OLDEST_SERVED, |cluster| cluster.version))
}
