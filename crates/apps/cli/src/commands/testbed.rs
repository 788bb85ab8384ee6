//! `twinkeep testbed …`: executes `twinkeep-testbed`. Fault injection is a separate program, so
//! that it is never installed on a node.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;

use crate::system::programs::beside;

/// Run a cluster in containers and inject zone, link, disk and clock faults.
#[derive(Debug, clap::Args)]
pub(crate) struct Testbed {
    /// The testbed command, such as `up`, `cut a b`, `kill zone a` or `heal`; see `twinkeep testbed
    /// help`.
    #[arg(required = true, trailing_var_arg = true, value_name = "WORDS")]
    words: Vec<OsString>,
}

impl Testbed {
    /// Returns only if the other program cannot take this one's place.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let program = beside("twinkeep-testbed")?;
        let error = Command::new(&program).args(self.words).exec();
        Err(error).with_context(|| format!("cannot run {}", program.display()))
    }
}
