//! The replication mode.

/// The replication mode, which determines the durability of writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// The node reported no mode that this program knows.
    Unknown,
    /// Every zone stores each write.
    Sync,
    /// Writes are committed without this zone.
    Degraded(String),
    /// This zone catches up.
    Recovering(String),
}

impl Mode {
    /// Returns the zone that may lack changes.
    pub(crate) fn missing(&self) -> Option<&str> {
        match self {
            Self::Unknown | Self::Sync => None,
            Self::Degraded(zone) | Self::Recovering(zone) => Some(zone),
        }
    }
}
