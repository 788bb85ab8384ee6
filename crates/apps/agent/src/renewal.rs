//! Reports on the agent's own certificate, which its client reloads and renews.

use std::path::Path;

use anyhow::ensure;
use rustls::pki_types::UnixTime;
use serde::Deserialize;
use twinkeep_client::Client;
use twinkeep_pki::supplied::SuppliedCertificate;

use crate::metrics::Exposition;
use crate::module::Module;

/// The section `[renewal]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Config {
    pub(crate) enabled: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self { enabled: true }
    }
}

impl Config {
    pub(crate) fn check(&self, certificate: &Path, key: &Path) -> anyhow::Result<()> {
        let files = certificate.canonicalize().ok().zip(key.canonicalize().ok());
        ensure!(
            !self.enabled || files.is_none_or(|(certificate, key)| certificate != key),
            "cluster.certificate also holds the private key, which a renewal would erase; use two \
             files, or set renewal.enabled = false"
        );
        Ok(())
    }
}

pub(crate) struct Renewal(pub(crate) Client);

impl Renewal {
    fn left_s(&self) -> u64 {
        self.0.activity().certificate_expires_unix.map_or(0, left_s)
    }
}

impl Module for Renewal {
    fn problem(&self) -> Option<String> {
        let problem = "cluster.certificate has expired; run `twinkeep access issue-certificate`";
        (self.left_s() == 0).then(|| problem.to_owned())
    }

    fn metrics(&self, out: &mut Exposition) {
        out.gauge("certificate_left_seconds", "Time until the agent's certificate expires.")
            .sample(&[], self.left_s());
        out.counter("renewal_failures_total", "Failed attempts to renew the certificate.")
            .sample(&[], self.0.activity().renewal_failures);
    }
}

/// Refuses an expired server certificate, for `--check`. The agent itself starts with one.
pub(crate) fn check_expiry(key: &str, certificate: &SuppliedCertificate) -> anyhow::Result<()> {
    ensure!(certificate.not_after_unix().map(left_s) != Some(0), "{key} has expired; replace it");
    Ok(())
}

/// Returns the seconds until an expiry, or 0 once it has passed.
pub(crate) fn left_s(expiry_unix: u64) -> u64 {
    expiry_unix.saturating_sub(now_unix())
}

/// Reads the clock that TLS checks certificates against.
pub(crate) fn now_unix() -> u64 {
    UnixTime::now().as_secs()
}
