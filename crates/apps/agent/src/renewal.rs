//! Renews the agent's certificate at half its lifetime, and loads one that another program wrote.
//!
//! The private key stays, so a renewal replaces one file and a crash cannot leave a mismatched
//! pair.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use twinkeep_client::{Client, v1};
use twinkeep_files::input;
use twinkeep_pki::{Credential, Facts, Validity, pem};

use crate::atomic_file::AtomicFile;
use crate::metrics::Exposition;
use crate::module::Module;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY_S_MAX: u64 = 600;

/// The section `[renewal]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Config {
    enabled: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self { enabled: true }
    }
}

pub(crate) struct Renewal {
    client: Client,
    enabled: bool,
    certificate: PathBuf,
    key: PathBuf,
    in_use: Mutex<Facts>,
    failures: AtomicU64,
}

impl Renewal {
    pub(crate) fn new(
        config: &Config,
        certificate: &Path,
        key: &Path,
        client: &Client,
    ) -> anyhow::Result<Self> {
        ensure!(
            !config.enabled || certificate.canonicalize()? != key.canonicalize()?,
            "cluster.certificate also holds the private key, which a renewal would erase; use two \
             files, or set renewal.enabled = false"
        );
        Ok(Self {
            client: client.any_state(),
            enabled: config.enabled,
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            in_use: Mutex::new(Credential::from_files(certificate, key, now_unix())?.facts()),
            failures: AtomicU64::new(0),
        })
    }

    async fn keep_current(&self, stop: CancellationToken) {
        let (mut next_attempt_unix, mut is_unusable) = (0, false);
        loop {
            let loaded = self.load();
            if let (Err(error), false) = (&loaded, is_unusable) {
                warn!(
                    error = format!("{error:#}"),
                    "cannot load the certificate; keeping the one in use"
                );
            }
            is_unusable = loaded.is_err();

            let facts = self.in_use.lock().clone();
            let lifetime_s = facts.not_after_unix.saturating_sub(facts.not_before_unix);
            let lifetime_s = lifetime_s.saturating_sub(Validity::CLOCK_SKEW.as_secs());
            let due_unix = (facts.not_after_unix - lifetime_s / 2).max(next_attempt_unix);
            if self.enabled && now_unix() >= due_unix {
                // Also after a success: the cluster keeps a record of each certificate, and a wrong
                // clock could make every new one due.
                next_attempt_unix = now_unix() + (lifetime_s / 50).min(RETRY_DELAY_S_MAX);
                if let Some(Err(error)) = stop.run_until_cancelled(Box::pin(self.renew())).await {
                    self.failures.fetch_add(1, Relaxed);
                    warn!(error = format!("{error:#}"), "cannot renew the certificate");
                }
            }
            if stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_none() {
                return;
            }
        }
    }

    /// Switches to the certificate in the file, if it is a different one.
    fn load(&self) -> anyhow::Result<()> {
        let found = Credential::from_files(&self.certificate, &self.key, now_unix())?.facts();
        if found.serial != self.in_use.lock().serial {
            self.client.reload_identity()?;
            info!(expires_unix = found.not_after_unix, "loaded a new certificate");
            *self.in_use.lock() = found;
        }
        Ok(())
    }

    async fn renew(&self) -> anyhow::Result<()> {
        let key = input::pem(&self.key, input::SECRET_BYTES_MAX).context("cluster.private-key")?;
        let request = pem::read_private_key(&key)?.certificate_request()?;
        // Created first, so that no certificate is issued for a read-only directory.
        let path = self.certificate.canonicalize().context("cluster.certificate")?;
        let file = AtomicFile::create(&path, path.metadata()?.permissions().mode() & 0o777)?;
        let csr_pem = pem::certificate_request(&request);
        let request = v1::RenewCertificateRequest { csr_pem, ..Default::default() };
        let chain = self.client.renew_certificate(request).await?.certificate_chain_pem;
        Credential::from_pem(chain.as_bytes(), &key, now_unix()).context("the new certificate")?;
        file.commit(chain).await?;
        self.load()
    }

    fn left_s(&self) -> u64 {
        left_s(self.in_use.lock().not_after_unix)
    }
}

impl Module for Renewal {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            self.keep_current(stop).await;
            Ok(())
        })
    }

    fn problem(&self) -> Option<String> {
        let problem = "cluster.certificate has expired; run `twinkeep access issue-certificate`";
        (self.left_s() == 0).then(|| problem.to_owned())
    }

    fn metrics(&self, out: &mut Exposition) {
        out.gauge("certificate_left_seconds", "Time until the agent's certificate expires.")
            .sample(&[], self.left_s());
        out.counter("renewal_failures_total", "Failed attempts to renew the certificate.")
            .sample(&[], self.failures.load(Relaxed));
    }
}

/// Returns the seconds until an expiry, or 0 once it has passed.
pub(crate) fn left_s(expiry_unix: u64) -> u64 {
    expiry_unix.saturating_sub(now_unix())
}

/// Reads the clock that TLS checks certificates against.
pub(crate) fn now_unix() -> u64 {
    UnixTime::now().as_secs()
}
