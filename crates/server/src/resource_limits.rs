//! The process's limits on open files and locked memory.

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use twinkeep_keyring::Keyring;
use twinkeep_net::Limits;
use twinkeep_sysmem::Arena;

use crate::config::{Config, Role};

/// File descriptors reserved for the databases, snapshots, the audit log, HSM agents, and outgoing
/// connections.
const FILES_RESERVED: u64 = 384;
/// Minimum number of connections that a port accepts, however low the limit is.
const CONNECTIONS_MIN: usize = 16;
/// Most spare connections of a port.
const SPARE_MAX: usize = 256;

/// How many connections each port accepts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Connections {
    pub(crate) callers: usize,
    pub(crate) peers: usize,
    /// For operators and health checks, on each of the gRPC and HTTPS ports.
    pub(crate) spare: usize,
}

impl Connections {
    /// Returns the configured limits, lowered so that connections cannot use up the file
    /// descriptors that storage needs.
    pub(crate) fn allowed(config: &Config) -> Self {
        Self::within(
            getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            config.api.connections_max,
        )
    }

    /// Divides the client connections between gRPC and HTTPS. If there are not enough for both,
    /// HTTPS gets at most a quarter.
    pub(crate) fn grpc_and_https(config: &Config) -> (usize, usize) {
        let (grpc, https) = (
            config.api.connections_max,
            config.https.address.as_ref().map_or(0, |_| config.https.connections_max),
        );
        let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let both = Self::within(files_max, grpc.saturating_add(https)).callers;
        let https = https.min(both.saturating_sub(grpc).max(both / 4));
        (both - https, https)
    }

    fn within(files_max: u64, configured: usize) -> Self {
        let free = usize::try_from(files_max.saturating_sub(FILES_RESERVED)).unwrap_or(usize::MAX);
        let others = (free / 5).clamp(CONNECTIONS_MIN, Limits::default().connections_max);
        let spare = (others / 8).min(SPARE_MAX);
        Self {
            callers: configured.min(free.saturating_sub(others).max(CONNECTIONS_MIN)),
            peers: (others - 2 * spare).max(CONNECTIONS_MIN),
            spare,
        }
    }
}

/// Raises the soft limits to the hard ones, and fails if a data node could not lock the memory for
/// its keys.
pub(crate) fn prepare(config: &Config) -> anyhow::Result<()> {
    for resource in [Resource::Nofile, Resource::Memlock] {
        let maximum = getrlimit(resource).maximum;
        if let Err(error) = setrlimit(resource, Rlimit { current: maximum, maximum }) {
            tracing::warn!(?resource, %error, "the soft limit cannot be raised");
        }
    }
    if config.node.role == Role::Witness {
        return Ok(());
    }
    let (allowed, configured) = (Connections::grpc_and_https(config).0, config.api.connections_max);
    if allowed < configured {
        tracing::warn!(
            allowed,
            configured,
            "the open-file limit is too low for api.connections-max; raise `ulimit -Hn` or \
             LimitNOFILE"
        );
    }
    Arena::new(Keyring::SLOTS).map(drop).context(
        "cannot lock memory for keys: raise the limit to at least 1 MiB (`ulimit -l 1024`, or \
         LimitMEMLOCK in the unit)",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_storage() {
        assert_eq!(
            Connections::within(1024, 4096),
            Connections { callers: 512, peers: 96, spare: 16 }
        );
        assert_eq!(
            Connections::within(16_384, 4096),
            Connections { callers: 4096, peers: 2688, spare: 256 }
        );
        assert_eq!(
            Connections::within(u64::MAX, 2),
            Connections { callers: 2, peers: 3584, spare: 256 }
        );
        assert_eq!(
            Connections::within(256, 4096),
            Connections { callers: 16, peers: 16, spare: 2 }
        );
    }
}
