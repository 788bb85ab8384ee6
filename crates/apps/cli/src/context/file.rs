//! The configuration file, whose format the client library defines.

use twinkeep_client::Builder;
pub(crate) use twinkeep_client::contexts::{Config, DEFAULT, DEV, Endpoint, File, check_name};

/// Describes the client of a command.
pub(crate) fn builder(config: Config) -> Builder {
    // The command line applies the instance, because flags can override it. A command is over
    // before the topology could tell it anything.
    Config { instance: None, ..config }.builder().follow_topology(false)
}
