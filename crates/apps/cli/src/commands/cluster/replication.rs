//! Describes the replication mode, which determines the durability of new writes.

use serde::Serialize;
use twinkeep_client::v1;
use twinkeep_doctor::facts::Mode;

use crate::ui::names;
use crate::ui::output::time;

/// The replication mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Replication {
    #[serde(serialize_with = "names::serialize")]
    pub(super) mode: v1::ReplicationMode,
    /// The zone that is lost or catches up.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) zone: String,
    /// When the mode began; absent if the cluster never lost a zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<String>,
}

impl Replication {
    pub(super) fn of(wire: &v1::Replication) -> Self {
        Self {
            mode: wire.mode(),
            zone: wire.zone.clone(),
            since: (wire.since_unix_ms > 0).then(|| time(wire.since_unix_ms)),
        }
    }

    /// Returns the mode together with the zone that it concerns.
    pub(super) fn mode(&self) -> Mode {
        match self.mode {
            v1::ReplicationMode::Unspecified => Mode::Unknown,
            v1::ReplicationMode::Sync => Mode::Sync,
            v1::ReplicationMode::Degraded => Mode::Degraded(self.zone.clone()),
            v1::ReplicationMode::Recovering => Mode::Recovering(self.zone.clone()),
        }
    }
}
