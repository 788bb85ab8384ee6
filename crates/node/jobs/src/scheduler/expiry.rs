//! Reports the expiry of CAs and credentials, and the age of the root key, as metrics.

use std::time::Duration;

use metrics::gauge;
use tokio::time::sleep;
use twinkeep_api::maintenance::{EXPIRING_KINDS, expiry, find_admins, refresh_expiring};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::metrics::{
    ADMIN_CERTIFICATE_LEFT_SECONDS, CA_LEFT_SECONDS, EXPIRING_CREDENTIALS, ROOT_KEY_AGE_SECONDS,
    TOKEN_RECORDS_RATIO,
};

use super::Scheduler;

/// Pause between reports, each of which reads all bindings and credentials.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

impl Scheduler {
    /// Runs on every data node, sealed or not, so that the alerts do not depend on the leader.
    pub(crate) async fn report_expiry(&self) {
        loop {
            if let Err(error) = self.set_expiry_gauges().await {
                tracing::warn!(%error, "the expiry metrics were not updated");
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn set_expiry_gauges(&self) -> Result<(), CallError> {
        let admins = find_admins(&*self.ports.control).await?;
        let now_ms = self.ports.clock.unix_ms();
        let found = expiry(&*self.ports.control.view(), &admins, now_ms)?;
        *self.caches.admins.lock() = Some(admins);
        let left = |end_unix: u64| end_unix as f64 - (now_ms / 1000) as f64;
        for (ca, end_unix) in found.cas {
            gauge!(CA_LEFT_SECONDS, "ca" => ca).set(left(end_unix));
        }
        let earliest = found.admins.first().map_or(f64::INFINITY, |(_, end)| left(*end));
        gauge!(ADMIN_CERTIFICATE_LEFT_SECONDS).set(earliest);
        let age_s = now_ms.saturating_sub(found.root_created_ms) / 1000;
        gauge!(ROOT_KEY_AGE_SECONDS).set(age_s as f64);
        let expiring = refresh_expiring(&self.caches, &*self.ports.clock).await?;
        for kind in EXPIRING_KINDS {
            let count = expiring.counts.get(kind).copied().unwrap_or(0);
            gauge!(EXPIRING_CREDENTIALS, "kind" => kind).set(count as f64);
        }
        for kind in ["renewed", "revoked"] {
            let fullest = expiring.token_records.iter().find(|usage| usage.kind == kind);
            let ratio = fullest.map_or(0.0, |usage| usage.used as f64 / usage.limit as f64);
            gauge!(TOKEN_RECORDS_RATIO, "kind" => kind).set(ratio);
        }
        Ok(())
    }
}
