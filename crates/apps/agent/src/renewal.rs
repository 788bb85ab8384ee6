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
        let starts_unix = self.0.activity().certificate_starts_unix.unwrap_or_default();
        validity_problem(starts_unix, self.left_s()).map(str::to_owned)
    }

    fn metrics(&self, out: &mut Exposition) {
        out.gauge("certificate_left_seconds", "Time until the agent's certificate expires.")
            .sample(&[], self.left_s());
        out.counter("renewal_failures_total", "Failed attempts to renew the certificate.")
            .sample(&[], self.0.activity().renewal_failures);
    }
}

fn validity_problem(starts_unix: u64, left_s: u64) -> Option<&'static str> {
    if now_unix() < starts_unix {
        return Some("cluster.certificate is not valid yet; check this host's clock");
    }
    let problem = "cluster.certificate has expired; run `twinkeep access issue-certificate`";
    (left_s == 0).then_some(problem)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_is_ready_only_while_its_certificate_is_valid() {
        let now = now_unix();
        assert_eq!(validity_problem(now, 60), None);
        assert!(validity_problem(now + 3600, 7200).unwrap().contains("not valid yet"));
        assert!(validity_problem(now - 60, 0).unwrap().contains("has expired"));
    }
}
