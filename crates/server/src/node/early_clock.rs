//! Lets a witness start before the machine's time is synchronized.

use std::time::Duration;

use twinkeep_core::clock::Clock;
use twinkeep_pki::Credential;

use super::renewal::restore_previous;
use crate::identity::DataDir;

/// Waits while the clock is before the start of the node certificate, as it can be at boot until
/// the time is synchronized. A data node need not wait, because it can issue itself another one.
pub(super) async fn until_certificate_starts(
    data: &DataDir,
    clock: &dyn Clock,
) -> anyhow::Result<()> {
    let read = Credential::from_files_at_any_time(data.path("node.pem"), data.path("node.key"));
    // The caller reads the files again, and explains a failure.
    let Ok(start_unix) = read.map(|read| read.facts().not_before_unix) else { return Ok(()) };
    let mut is_reported = false;
    loop {
        let now_unix = clock.unix_ms() / 1000;
        if now_unix >= start_unix || restore_previous(data, now_unix)? {
            return Ok(());
        }
        if !std::mem::replace(&mut is_reported, true) {
            tracing::warn!(
                behind_s = start_unix - now_unix,
                "waiting for the clock: the node certificate is not valid yet; check the time \
                 synchronization"
            );
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
