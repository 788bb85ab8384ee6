//! Files of shell variables that point other products' clients at the cluster.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;
use twinkeep_cli_base::system::private::write_private;

use crate::layout::Layout;

/// Returns the first data node's HTTPS address. A cluster that an early release created has none.
pub(super) fn https_endpoint(layout: &Layout) -> Option<SocketAddr> {
    layout.nodes().iter().filter(|node| !node.witness).find_map(|node| node.https_address)
}

/// Writes a file that only its owner can read, and that exports each variable as `PREFIX_NAME`.
pub(super) fn write(path: &Path, prefix: &str, variables: &[(&str, String)]) -> anyhow::Result<()> {
    std::fs::create_dir_all(path.with_file_name(""))
        .context("cannot create the credentials' directory")?;
    let lines =
        variables.iter().map(|(name, value)| format!("export {prefix}_{name}={}\n", quoted(value)));
    write_private(path, lines.collect::<String>().as_bytes())
}

/// Returns a text as one word of a shell.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
