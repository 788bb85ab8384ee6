//! The log events that the programs may write, whatever their log filter says.

/// Tells whether events of a target may be logged. `is_verbose` means the level `DEBUG` or `TRACE`.
///
/// At those levels, libraries log the statements, headers and requests that pass through them.
#[must_use]
pub fn may_log(target: &str, is_verbose: bool) -> bool {
    if is_verbose {
        // openraft sees only commands, in which secrets are encrypted.
        target.starts_with("twinkeep") || target.starts_with("openraft")
    } else {
        // It logs the server's notices, which can quote a statement with a password hash.
        !target.starts_with("tokio_postgres")
    }
}
