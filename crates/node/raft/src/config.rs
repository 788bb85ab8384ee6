//! The settings and the limits of the Raft group. Its timers are in [`crate::timing`].

use std::path::PathBuf;
use std::time::Duration;

use openraft::{SnapshotPolicy, StepDownPolicy};
use twinkeep_state::command::Batch;

use crate::timing::{HEARTBEAT, SYNC_LEASE, Timing};

/// Longest signed batch that fits into one entry, in bytes: a full batch and its signature.
pub const BATCH_BYTES_MAX: usize = Batch::BYTES_MAX + (4 << 10);
/// Longest message between peers, in bytes: the most entries that one request carries, plus
/// framing.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Most entries in one message.
pub const ENTRIES_PER_MESSAGE_MAX: u64 = 256;
/// Bytes of entries after which a message is full; the first entry always fits. A message that
/// times out is sent again whole, so its size decides the slowest link that a node can follow on.
pub const ENTRY_BYTES_PER_MESSAGE: usize = 256 << 10;

/// Timing and limits. [`Config::default`] is what production runs with.
#[derive(Debug, Clone)]
pub struct Config {
    /// The timeouts of the cluster's timing profile.
    pub timing: Timing,
    /// Longest pause while a snapshot is sent, and longest installation. Default 60 s.
    pub snapshot_timeout: Duration,
    /// Initial time for which the preferred zone must be stable before leadership returns to it.
    /// Default 30 s.
    pub fail_back_after: Duration,
    /// How long writes wait for a voter that suddenly stores no entries. Default 250 ms.
    pub stall_timeout: Duration,
    /// Entries between two snapshots of a data node; none is built of the first `log_kept`. Default
    /// 20 000.
    pub snapshot_every: u64,
    /// Entries that stay in the log although a snapshot covers them, so that a node that was down
    /// briefly catches up without a snapshot. Default 10 000.
    pub log_kept: u64,
    /// The size beyond which the log is purged even if a node needs it to catch up. A snapshot is
    /// due after a quarter of that, and `log_kept` covers at most an eighth. Default 512 MiB.
    pub log_bytes_max: u64,
    /// Time within which deleted key material leaves a node's files. It also sets the pace of
    /// erasures. Default 5 minutes, which the manual promises.
    pub erasure_deadline: Duration,
    /// Whether the node builds and fetches snapshots, erases files and purges its log by itself.
    /// That work runs on other threads, so a deterministic simulation turns it off.
    pub keeps_snapshots: bool,
    /// The folder in which a data node keeps purged entries until the continuous backup has shipped
    /// them. It is created when needed. Default: none, and no entries are kept.
    pub backlog: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            timing: Timing::DEFAULT,
            snapshot_timeout: Duration::from_secs(60),
            fail_back_after: Duration::from_secs(30),
            stall_timeout: SYNC_LEASE,
            snapshot_every: 20_000,
            log_kept: 10_000,
            log_bytes_max: 512 << 20,
            erasure_deadline: Duration::from_secs(300),
            keeps_snapshots: true,
            backlog: None,
        }
    }
}

/// An inconsistent timing configuration.
#[derive(Debug, thiserror::Error)]
#[error("raft timing: {0}")]
pub struct InvalidConfig(String);

impl Config {
    /// Returns the openraft configuration.
    ///
    /// # Errors
    /// [`InvalidConfig`] when the timeouts contradict each other.
    pub(crate) fn openraft(&self) -> Result<openraft::Config, InvalidConfig> {
        if let Some(rule) = self.timing.violation() {
            return Err(InvalidConfig(rule.to_owned()));
        }
        let config = openraft::Config {
            cluster_name: "twinkeep".to_owned(),
            heartbeat_interval: millis(HEARTBEAT),
            election_timeout_min: millis(self.timing.election_min),
            election_timeout_max: millis(self.timing.election_max),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            max_payload_entries: ENTRIES_PER_MESSAGE_MAX,
            // A follower that lags by less is sent entries as long as the log still has them.
            replication_lag_threshold: self.log_kept.max(self.snapshot_every) + self.snapshot_every,
            // `snapshot_keeper` builds or fetches snapshots and then notifies openraft.
            snapshot_policy: SnapshotPolicy::Never,
            // `purge` decides, because openraft counts no bytes and ignores running transfers.
            max_in_snapshot_log_to_keep: u64::MAX,
            // A candidate that cannot win must not raise the term: a zone that comes back would
            // otherwise depose the leader each time.
            enable_pre_vote: Some(true),
            // A leader restarted on an old disk would continue its term and acknowledge different
            // entries at the same indexes.
            enable_leader_restore: Some(false),
            // A follower whose log reverted has lost replicas that the leader counted.
            allow_log_reversion: Some(false),
            // `node::campaign` starts elections, and silences a leader without a majority.
            enable_elect: false,
            // openraft transfers the leadership of a removed node without asking. That node's sync
            // leases must have expired by then.
            removed_leader_step_down: StepDownPolicy::After(millis(SYNC_LEASE + HEARTBEAT)),
            // Replication to a returning node resumes within 100 ms. Heartbeats probe it as often.
            backoff: Some("50ms 100ms ..100ms".to_owned()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| InvalidConfig(error.to_string()))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returning_zone_cannot_raise_the_term_and_a_leader_is_never_restored() {
        let config = Config::default().openraft().unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert!(!config.enable_elect, "no node campaigns before the boot handshake");
        assert!(config.install_snapshot_timeout >= 30_000);
        assert!(config.max_in_snapshot_log_to_keep >= 10_000);
    }

    #[test]
    fn an_election_faster_than_the_heartbeat_is_refused() {
        let timing = Timing { election_min: Duration::from_millis(20), ..Timing::DEFAULT };
        let config = Config { timing, ..Config::default() };
        config.openraft().unwrap_err();
    }
}
