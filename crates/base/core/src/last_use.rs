//! The last use of keys, key versions, secrets and secret ids, and how complete it is (ADR 131).
//!
//! Each node collects uses in memory and reports them in batches. Before anything is called unused,
//! the reader starts a *collection*, which every data node must answer. Uses that no node can
//! report any more are a [`Gap`].

use std::collections::BTreeMap;

use crate::clock::{self, DAY_MS, UnixMs, Utc};
use crate::credential::CredentialSweep;
use crate::id::{Incarnation, InstanceId, KeyId, KeyVersionNumber, NodeId};
use crate::lifecycle::LastUsed;
use crate::login::{SecretId, SecretKey};
use crate::record::{ClusterRecord, KeyVersionRecord, NodeRecord, Record, impl_record};
use crate::secret::{Secret, SecretName};
use crate::state::{Fault, Read, Table, Write};
use crate::topology::{NodeRole, Standing};
use crate::version::ClusterVersion;

/// A recorded time that is younger than this is not updated.
pub const UPDATE_AFTER_MS: u64 = 3_600_000;
/// The true last use is at most this much later than the recorded one.
const LAG_MAX_MS: u64 = 2 * UPDATE_AFTER_MS;
/// How long a node that was cut off may go on serving: the longest grace period.
const SERVING_MAX_MS: u64 = DAY_MS;

/// Tells whether a cluster records more than the last use of keys.
#[must_use]
pub fn is_tracked(version: ClusterVersion) -> bool {
    version >= ClusterVersion(27)
}

/// Something whose last use is recorded.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, minicbor::Encode, minicbor::Decode,
)]
pub enum Used {
    /// A key.
    #[n(1)]
    Key(#[n(0)] KeyId),
    /// A key version.
    #[n(2)]
    Version(#[n(0)] KeyId, #[n(1)] KeyVersionNumber),
    /// A secret, whose value was read.
    #[n(3)]
    Secret(#[n(0)] InstanceId, #[n(1)] SecretName),
    /// A secret id, with which somebody logged in.
    #[n(4)]
    SecretId(#[n(0)] Box<SecretKey>),
}

impl Used {
    /// Returns the recorded time of the last use.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the row is damaged.
    pub fn last_ms(&self, state: &(impl Read + ?Sized)) -> Result<Option<UnixMs>, Fault> {
        if let Self::Key(key) = self {
            return Ok(LastUsed::load(state, key)?.map(|used| used.at_ms));
        }
        let Some(value) = state.get(Table::Cluster, &self.row())? else { return Ok(None) };
        let bytes = value.try_into().map_err(|_| Fault::new("a last use is not 8 bytes"))?;
        Ok(Some(u64::from_be_bytes(bytes)))
    }

    /// Deletes the last use, together with the thing itself.
    pub fn forget(&self, state: &mut (impl Write + ?Sized)) {
        state.delete(Table::Cluster, &self.row());
    }

    fn record(&self, state: &mut dyn Write, at_ms: UnixMs) -> Result<(), Fault> {
        let (table, row) = match self {
            Self::Key(key) => {
                LastUsed { key: *key, at_ms }.store(state);
                return Ok(());
            }
            Self::Version(key, number) => {
                (KeyVersionRecord::TABLE, KeyVersionRecord::row(&(*key, *number)))
            }
            Self::Secret(instance, name) => {
                (Secret::TABLE, Secret::row(&(*instance, name.clone())))
            }
            Self::SecretId(key) => (SecretId::TABLE, SecretId::row(key)),
        };
        // Nothing would ever delete the row of something that is gone.
        if state.get(table, &row)?.is_some() {
            state.put(Table::Cluster, &self.row(), at_ms.to_be_bytes().to_vec());
        }
        Ok(())
    }

    fn row(&self) -> Vec<u8> {
        let own = match self {
            Self::Key(key) => return LastUsed::row(key),
            Self::Version(key, number) => {
                [b"version/".to_vec(), KeyVersionRecord::row(&(*key, *number))].concat()
            }
            Self::Secret(instance, name) => Secret::row(&(*instance, name.clone())),
            Self::SecretId(key) => SecretId::row(key),
        };
        [b"last-use/".to_vec(), own].concat()
    }
}

/// A command about last uses.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum UseChange {
    /// Starts a collection: asks every data node for its uses so far.
    #[n(1)]
    Collect,
    /// Records uses as of now.
    #[n(2)]
    Report {
        /// The node that served them.
        #[n(0)]
        node: NodeId,
        /// What was used.
        #[n(1)]
        used: Vec<Used>,
        /// How far the node has reported with this.
        #[n(2)]
        progress: Progress,
        /// Whether the node has served uses that it cannot report.
        #[n(3)]
        has_lost: bool,
    },
}

impl UseChange {
    /// Applies the command at a time.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is damaged.
    pub fn apply(
        &self,
        state: &mut dyn Write,
        incarnation: Incarnation,
        now_ms: UnixMs,
    ) -> Result<(), Fault> {
        let mut all = Collections::current(&*state)?;
        if all.incarnation != incarnation {
            all.incarnation = incarnation;
            all.restored_ms = Some(now_ms);
        }
        match self {
            Self::Collect => all.started = all.started.saturating_add(1),
            Self::Report { node, used, progress, has_lost } => {
                used.iter().try_for_each(|one| one.record(state, now_ms))?;
                let known = all.nodes.entry(*node).or_default();
                known.run = progress.run;
                known.answered = known.answered.max(progress.answered);
                if *has_lost {
                    all.lost = Some((*node, now_ms));
                }
            }
        }
        all.store(state);
        Ok(())
    }
}

/// How far a node has reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Progress {
    /// Counts the node's starts. A number that goes back reveals an old copy of its disk.
    #[n(0)]
    pub run: u64,
    /// The last collection before which all its uses are reported.
    #[n(1)]
    pub answered: u64,
}

/// The progress of all nodes. Row of the cluster table: `use-coverage`.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Collections {
    /// The number of the newest collection.
    #[n(0)]
    pub started: u64,
    /// The nodes that have reported.
    #[n(1)]
    pub nodes: BTreeMap<NodeId, Progress>,
    /// The last node that has lost uses, and when it said so.
    #[n(2)]
    pub lost: Option<(NodeId, UnixMs)>,
    /// The incarnation of the last change.
    #[n(3)]
    pub incarnation: Incarnation,
    /// The time of the first change after the last restore or recovery.
    #[n(4)]
    pub restored_ms: Option<UnixMs>,
}

impl_record!(Collections in Cluster, b"use-coverage");

impl Collections {
    /// Reads the record, or returns that of a new cluster.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the row is damaged.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        Ok(Self::load(state, &())?.unwrap_or(Self {
            started: 0,
            nodes: BTreeMap::new(),
            lost: None,
            incarnation: Incarnation::FIRST,
            restored_ms: None,
        }))
    }

    /// Returns how far a node has reported.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Progress {
        self.nodes.get(&node).copied().unwrap_or_default()
    }
}

/// What a data node keeps on its disk from one run to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Unreported {
    /// As [`Progress::run`].
    #[n(0)]
    pub run: u64,
    /// Whether `used` may be incomplete.
    #[n(1)]
    pub has_lost: bool,
    /// The uses that wait.
    #[n(2)]
    pub used: Vec<Used>,
}

/// Why uses may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The cluster version records too little.
    OldVersion,
    /// No collection was started, as without a leader.
    NotCollected,
    /// These data nodes have not answered the collection.
    Silent(Vec<NodeId>),
    /// A node crashed, or ran under an older cluster version, before this time.
    Lost(NodeId, UnixMs),
    /// A node was removed at this time.
    Removed(NodeId, UnixMs),
    /// The cluster was restored or recovered before this time.
    Restored(UnixMs),
    /// The replicated clock jumped ahead to this time. Nothing could be used in the time that it
    /// skipped, so everything looks idle.
    ClockStep(UnixMs),
}

impl Gap {
    /// Ends every stored gap by the time to which the clock is set back.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is damaged.
    pub fn rewind_all(state: &mut dyn Write, to_ms: UnixMs) -> Result<(), Fault> {
        if let Some(sweep) = CredentialSweep::load(&*state, &())? {
            CredentialSweep { stepped_ms: sweep.stepped_ms.min(to_ms), ..sweep }.store(state);
        }
        if let Some(mut all) = Collections::load(&*state, &())? {
            all.lost = all.lost.map(|(node, at_ms)| (node, at_ms.min(to_ms)));
            all.restored_ms = all.restored_ms.map(|at_ms| at_ms.min(to_ms));
            all.store(state);
        }
        Ok(())
    }

    /// Returns the latest time of a use that may be missing.
    const fn until_ms(&self) -> UnixMs {
        match self {
            Self::OldVersion | Self::NotCollected | Self::Silent(_) => UnixMs::MAX,
            Self::Lost(_, at_ms) | Self::ClockStep(at_ms) => *at_ms,
            Self::Removed(_, at_ms) | Self::Restored(at_ms) => at_ms.saturating_add(SERVING_MAX_MS),
        }
    }
}

/// Whether something was used in a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// It was, or shortly before the period; with the recorded time.
    Used(UnixMs),
    /// It was not.
    Unused,
    /// No use is recorded, but one may be missing.
    Unknown,
}

/// How complete the recorded uses are: the gap that ends last, if there is any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    /// The collection that it rests on, or 0.
    pub collection: u64,
    /// The gap.
    pub gap: Option<Gap>,
}

impl Coverage {
    /// Reads the coverage up to the start of a collection. Read last uses after this, and the
    /// replicated clock from the same view.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is damaged.
    pub fn read(state: &(impl Read + ?Sized), collection: u64) -> Result<Self, Fault> {
        let (cluster, all) = (ClusterRecord::load(state, &())?, Collections::current(state)?);
        let with = |gap| Ok(Self { collection, gap });
        let Some(cluster) = cluster.filter(|cluster| is_tracked(cluster.version)) else {
            return with(Some(Gap::OldVersion));
        };
        if collection == 0 || all.incarnation != cluster.incarnation {
            return with(Some(Gap::NotCollected));
        }
        let mut gaps = Vec::from_iter(all.lost.map(|(node, at_ms)| Gap::Lost(node, at_ms)));
        gaps.extend(all.restored_ms.map(Gap::Restored));
        let stepped_ms = CredentialSweep::load(state, &())?.map_or(0, |sweep| sweep.stepped_ms);
        // A later time is of a jump that was corrected before cluster version 27.
        if (1..=clock::now_ms(state)?).contains(&stepped_ms) {
            gaps.push(Gap::ClockStep(stepped_ms));
        }
        let mut silent = Vec::new();
        for node in NodeRecord::all(state)?.iter().filter(|node| node.role == NodeRole::Data) {
            if node.standing == Standing::Removed {
                // A removal without a time belongs to a recovery, or to an older cluster version.
                gaps.extend(node.removed_ms.map(|at_ms| Gap::Removed(node.id, at_ms)));
            } else if all.of(node.id).answered < collection {
                silent.push(node.id);
            }
        }
        gaps.extend((!silent.is_empty()).then_some(Gap::Silent(silent)));
        with(gaps.into_iter().max_by_key(Gap::until_ms))
    }

    /// Tells whether no use at or after a time can be missing.
    #[must_use]
    pub fn is_complete_since(&self, since_ms: UnixMs) -> bool {
        self.gap.as_ref().is_none_or(|gap| gap.until_ms() < since_ms)
    }

    /// Tells whether something with this recorded last use was used since a time.
    #[must_use]
    pub fn usage(&self, last_ms: Option<UnixMs>, created_ms: UnixMs, since_ms: UnixMs) -> Usage {
        match last_ms {
            Some(at_ms) if at_ms.saturating_add(LAG_MAX_MS) > since_ms => Usage::Used(at_ms),
            _ if self.is_complete_since(since_ms.max(created_ms)) => Usage::Unused,
            _ => Usage::Unknown,
        }
    }

    /// Says why uses may be missing.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let gap = self.gap.as_ref()?;
        let cause = match gap {
            Gap::OldVersion => {
                "last uses are complete only from cluster version 27; run `twinkeep cluster \
                 raise-version`"
                    .to_owned()
            }
            Gap::NotCollected => {
                "the nodes could not be asked for their latest uses; see `twinkeep status`".into()
            }
            Gap::Silent(nodes) => {
                let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
                let nodes = nodes.join(", ");
                format!("node {nodes} did not report its latest uses; see `twinkeep status`")
            }
            Gap::Lost(node, _) => format!("node {node} crashed, or ran before cluster version 27"),
            Gap::Removed(node, at_ms) => format!("node {node} was removed at {}", Utc(*at_ms)),
            Gap::Restored(at_ms) => {
                format!("the cluster was restored or recovered at {}", Utc(*at_ms))
            }
            Gap::ClockStep(_) => "the clock jumped, or the cluster was down for over a day".into(),
        };
        Some(match gap.until_ms() {
            UnixMs::MAX => cause,
            until_ms => format!("{cause}, so uses until {} may be missing", Utc(until_ms)),
        })
    }
}
