//! Where audit records are delivered, and how long nodes keep them.
//!
//! Numbers are stored and signed; they are not reused.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::clock::UnixMs;
use crate::defaults;
use crate::id::{DestinationId, InstanceId, NodeId, Revision};
use crate::name::CallerName;
use crate::record::index::Indexed;
use crate::record::{Record, RecordKind, SealedRecord, impl_record};
use crate::state::{Fault, Read, RowMark, Table};

/// Most disabled destinations of one scope that nodes still have records for.
pub const DRAINING_MAX: usize = 4;

/// Limits on each node's own log. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Retention {
    /// Size of all segments.
    #[n(0)]
    pub max_bytes: Option<u64>,
    /// Age of a segment's newest record.
    #[n(1)]
    pub max_age_s: Option<u64>,
}

impl Retention {
    /// What a new cluster starts with.
    pub const INITIAL: Self = Self { max_bytes: Some(defaults::AUDIT_BYTES_MAX), max_age_s: None };
    /// Smallest size limit.
    pub const BYTES_MIN: u64 = 4 << 20;
    /// Smallest age limit.
    pub const AGE_MIN_S: u64 = 3600;

    /// Returns what an operator's choice stores in a cluster that has no retention yet.
    #[must_use]
    pub fn chosen(is_limited: bool) -> Self {
        if is_limited { Self::INITIAL } else { Self::default() }
    }
}

/// The cluster's audit settings. An upgraded cluster has no record until the first change.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Settings {
    /// Limits on each node's log.
    #[n(0)]
    pub retention: Retention,
    /// Counts changes of retention and, before cluster version 15, of destinations.
    #[n(1)]
    pub revision: Revision,
}

impl Settings {
    /// Returns the stored settings, or those without limits.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        let unlimited = Self { retention: Retention::default(), revision: Revision::FIRST };
        Ok(Self::load(state, &())?.unwrap_or(unlimited))
    }
}

impl_record!(Settings in Cluster, b"audit-settings");

/// The audit settings of an instance or of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct ScopeSettings {
    /// The instance, or [`InstanceId::CLUSTER`].
    #[n(0)]
    pub scope: InstanceId,
    /// The URL of the directory that a cluster administrator has assigned to it.
    #[n(1)]
    pub directory: Option<String>,
    /// Counts changes of its destinations.
    #[n(2)]
    pub revision: Revision,
}

impl ScopeSettings {
    const PREFIX: &[u8] = b"audit-scope/";

    /// Returns the stored settings. Until there are some, a directory in use counts as assigned.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized), scope: InstanceId) -> Result<Self, Fault> {
        if let Some(stored) = Self::load(state, &scope)? {
            return Ok(stored);
        }
        let enabled = Destination::enabled(state, scope)?;
        let directory = enabled.and_then(|enabled| enabled.bucket.directory());
        Ok(Self { scope, directory, revision: Revision::FIRST })
    }

    pub(crate) fn stored(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, Self::PREFIX, &[], usize::MAX)
    }
}

impl_record!(ScopeSettings in Cluster, scope: InstanceId => [Self::PREFIX, scope.as_bytes()]);

/// A bucket and how to reach it. Its secret is a sealed record.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Bucket {
    /// The URL in canonical form, with endpoint and region.
    #[n(0)]
    pub url: String,
    /// Empty for a directory.
    #[n(1)]
    pub access_key_id: String,
    /// CA certificates in PEM; empty for those of the system.
    #[n(2)]
    pub ca_pem: String,
}

impl Bucket {
    /// Returns the URL if it names a directory on the nodes.
    #[must_use]
    pub fn directory(&self) -> Option<String> {
        self.url.starts_with("file:").then(|| self.url.clone())
    }
}

/// How records are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Policy {
    /// Length of a period.
    #[n(0)]
    pub interval_s: u32,
    /// Most undelivered bytes on one node.
    #[n(1)]
    pub backlog_bytes: u64,
    /// Whether a full backlog drops records. Otherwise it stops key use.
    #[n(2)]
    pub drops: bool,
    /// Whether Alibaba's line format is written too.
    #[n(3)]
    pub alibaba_format: bool,
}

impl Policy {
    /// What is used unless the caller says otherwise.
    pub const DEFAULT: Self =
        Self { interval_s: 3600, backlog_bytes: 1 << 30, drops: false, alibaba_format: false };
    /// Allowed periods.
    pub const INTERVAL_S: RangeInclusive<u32> = 1..=86_400;
    /// Allowed backlogs.
    pub const BACKLOG_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 40;
}

/// Delivery of one scope's records to one bucket.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Destination {
    /// Its id.
    #[n(0)]
    pub id: DestinationId,
    /// The instance, or [`InstanceId::CLUSTER`] for all records.
    #[n(1)]
    pub scope: InstanceId,
    /// Where to.
    #[n(2)]
    pub bucket: Bucket,
    /// How.
    #[n(3)]
    pub policy: Policy,
    /// When it was enabled, by the proposer's clock.
    #[n(4)]
    pub enabled_ms: UnixMs,
    /// Set once it is disabled. It stays until every node has delivered its backlog.
    #[n(5)]
    pub disabled: Option<Disabled>,
}

/// The end of a destination.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Disabled {
    /// When.
    #[n(0)]
    pub at_ms: UnixMs,
    /// Who; `None` when the instance was released.
    #[n(1)]
    pub by: Option<CallerName>,
    /// Nodes that have delivered their last manifest.
    #[n(2)]
    pub drained: BTreeSet<NodeId>,
}

impl Destination {
    /// Prefix of these rows in the cluster table.
    pub const PREFIX: &[u8] = b"audit-destination/";

    /// Returns the mark that changes with any destination.
    #[must_use]
    pub fn group_mark() -> RowMark {
        RowMark::of(Table::Cluster, Self::PREFIX)
    }

    /// Returns the destinations of a scope, disabled ones included.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_scope(state: &(impl Read + ?Sized), scope: InstanceId) -> Result<Vec<Self>, Fault> {
        Self::lookup(state, scope.as_bytes(), usize::MAX)
    }

    /// Returns the enabled destination of a scope.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn enabled(state: &(impl Read + ?Sized), scope: InstanceId) -> Result<Option<Self>, Fault> {
        Ok(Self::of_scope(state, scope)?.into_iter().find(|one| one.is_enabled_for(scope)))
    }

    /// Returns all destinations, disabled ones included.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn stored(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, Self::PREFIX, &[], usize::MAX)
    }

    /// Tells whether this is the enabled destination of a scope. A scope has at most one.
    #[must_use]
    pub fn is_enabled_for(&self, scope: InstanceId) -> bool {
        self.scope == scope && self.disabled.is_none()
    }

    /// Returns the id of a destination's sealed secret.
    #[must_use]
    pub fn secret_id(id: DestinationId) -> <SealedRecord as Record>::Id {
        (RecordKind::BackendCredential, InstanceId::CLUSTER, Self::row(&id))
    }
}

impl Indexed for Destination {
    const ROWS: &'static [u8] = Self::PREFIX;

    fn terms(&self) -> Vec<Vec<u8>> {
        vec![self.scope.as_bytes().to_vec()]
    }
}

impl_record!(Destination in Cluster, id: DestinationId => [Self::PREFIX, id.as_bytes()]);

/// A command about audit.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum AuditChange {
    /// Changes the settings or a destination.
    #[n(1)]
    Edit {
        /// The change.
        #[n(0)]
        edit: AuditEdit,
        /// The revision of [`Settings`] that the proposer saw.
        #[n(1)]
        expected: Revision,
    },
    /// A node has delivered all that it had for a disabled destination.
    #[n(2)]
    Drained(#[n(0)] DestinationId, #[n(1)] NodeId),
    /// Changes a destination, without conflicting with the changes of other scopes. Replaces
    /// [`Self::Edit`] for destinations from cluster version 15.
    #[n(3)]
    EditScope {
        /// The change.
        #[n(0)]
        edit: AuditEdit,
        /// The revision of the [`ScopeSettings`] that the proposer saw.
        #[n(1)]
        expected: Revision,
        /// The scope's assigned directory after the change.
        #[n(2)]
        directory: Option<String>,
        /// Whether a new destination may have the same location as another scope's.
        #[n(3)]
        may_share: bool,
    },
}

/// A change that a caller asked for.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum AuditEdit {
    /// Replaces the limits on each node's log.
    #[n(1)]
    SetRetention(#[n(0)] Retention),
    /// Stores a destination with its sealed secret, and disables the scope's other one.
    #[n(2)]
    Enable(#[n(0)] Box<Destination>, #[n(1)] Option<Box<SealedRecord>>),
    /// Disables a scope's destination.
    #[n(3)]
    Disable(#[n(0)] InstanceId),
    /// Deletes a scope's disabled destinations. Nodes then delete what they have not delivered.
    #[n(4)]
    Discard(#[n(0)] InstanceId),
}

impl AuditEdit {
    /// Returns the scope whose destinations it changes.
    pub fn scope(&self) -> Option<InstanceId> {
        match self {
            Self::SetRetention(_) => None,
            Self::Enable(new, _) => Some(new.scope),
            Self::Disable(scope) | Self::Discard(scope) => Some(*scope),
        }
    }
}

impl AuditChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match self {
            Self::Drained(id, _) => ("finish audit delivery", Some(id.to_string())),
            Self::Edit { edit, .. } | Self::EditScope { edit, .. } => match edit {
                AuditEdit::SetRetention(_) => ("set audit retention", None),
                AuditEdit::Enable(new, _) => ("enable audit delivery", Some(new.scope.to_string())),
                AuditEdit::Disable(scope) => ("disable audit delivery", Some(scope.to_string())),
                AuditEdit::Discard(scope) => ("discard an audit backlog", Some(scope.to_string())),
            },
        }
    }
}
