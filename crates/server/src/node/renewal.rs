//! Renews the node certificate (presented to peers) and the endpoint certificate (presented to
//! callers) at half their lifetime, when they are not valid, or when other CAs have begun to issue.
//!
//! An unsealed data node issues both for itself. A witness or a sealed node requests its node
//! certificate from the data nodes, one after another. The key stays the same, because the node's
//! record pins it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::time::sleep;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::NodeRole;
use twinkeep_files::input;
use twinkeep_peer_proto::v1::RenewCertificateRequest;
use twinkeep_pki::{Credential, Facts, Validity, pem};

use super::assembly::Assembly;
use super::peer_connection::PeerConnection;
use super::trust::is_superseded;
use super::{endpoint, node_key};
use crate::config::Config;
use crate::identity::DataDir;

/// How often a certificate is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between attempts to renew a certificate that is still valid.
const RETRY_VALID: Duration = Duration::from_secs(3600);
/// Pause between attempts to replace a certificate that is invalid or lacks the node's address.
const RETRY_INVALID: Duration = Duration::from_secs(5);
/// A clock that differs from every peer's by more than this is considered wrong. Certificates are
/// backdated by the same amount.
const CLOCK_SKEW_MAX: Duration = Validity::CLOCK_SKEW;
/// An older reading of a peer's clock is ignored.
const READING_AGE_MAX: Duration = Duration::from_secs(10);
/// The node certificate before the last renewal.
const PREVIOUS: &str = "node-previous.pem";
/// Longest wait for one data node.
const PEER_MAX: Duration = Duration::from_secs(5);

/// Tells whether a certificate needs renewal: it is not yet valid, past half its lifetime, or
/// within `renew-before` of expiry.
pub(crate) fn is_due(config: &Config, credential: &Credential, now_unix: u64) -> bool {
    let Facts { not_before_unix, not_after_unix, .. } = credential.facts();
    let half_life = not_before_unix..not_before_unix.midpoint(not_after_unix);
    let before_s = config.certificates.renew_before.as_secs();
    !half_life.contains(&now_unix) || not_after_unix < now_unix.saturating_add(before_s)
}

/// Restores the previous node certificate if it is valid and the current one is not. Returns
/// whether it was restored.
///
/// A certificate that was issued while all clocks were ahead is not yet valid once they are
/// corrected. Peers then refuse the connection on which a witness or a sealed node would ask for
/// another.
pub(crate) fn restore_previous(data: &DataDir, now_unix: u64) -> anyhow::Result<bool> {
    let facts = |name| {
        Credential::from_files_at_any_time(data.path(name), data.path("node.key"))
            .map(|read| read.facts())
    };
    let (Ok(present), Ok(previous)) = (facts("node.pem"), facts(PREVIOUS)) else {
        return Ok(false);
    };
    if present.valid_at(now_unix)
        || !previous.valid_at(now_unix)
        || present.identity != previous.identity
    {
        return Ok(false);
    }
    tracing::warn!("the node certificate is not valid now; going back to the previous one");
    data.write("node.pem", input::text(data.path(PREVIOUS))?.as_bytes())?;
    Ok(true)
}

/// Runs the renewal loops.
pub(crate) struct Renewal {
    pub(crate) config: Config,
    pub(crate) data: DataDir,
    pub(crate) assembly: Arc<Assembly>,
}

impl Renewal {
    /// Renews the node certificate until the process exits.
    pub(crate) async fn run_for_node(self) {
        let mut last_attempt = None;
        loop {
            let is_outdated = || is_superseded(&self.assembly, &self.assembly.credential);
            self.until_due(&self.assembly.credential, &mut last_attempt, is_outdated).await;
            log_renewal("node", self.renew_node().await);
        }
    }

    /// Renews the endpoint certificate until the process exits.
    pub(crate) async fn run_for_endpoint(self, credential: Arc<Credential>) {
        if endpoint::is_outdated(&self.config, &credential) {
            tracing::warn!(
                "the endpoint's certificate lacks the node's address or one of its names; there \
                 is a new one once this node is unsealed"
            );
            self.assembly.until_unsealed().await;
            log_renewal("endpoint", self.renew_endpoint(&credential));
        }
        let mut last_attempt = None;
        loop {
            let is_outdated = || {
                let can_issue = !self.assembly.unsealer.is_sealed();
                endpoint::is_outdated(&self.config, &credential)
                    || (can_issue && is_superseded(&self.assembly, &credential))
            };
            self.until_due(&credential, &mut last_attempt, is_outdated).await;
            log_renewal("endpoint", self.renew_endpoint(&credential));
        }
    }

    /// Waits until the next attempt to renew a certificate, and records the attempt's time.
    async fn until_due(
        &self,
        credential: &Credential,
        last_attempt: &mut Option<u64>,
        is_outdated: impl Fn() -> bool,
    ) {
        loop {
            // Also sleeps before the first check, so that the peers' clocks are known and
            // auto-unseal has had a chance.
            sleep(CHECK_INTERVAL).await;
            let pause = if credential.facts().valid_at(self.now_unix()) && !is_outdated() {
                RETRY_VALID
            } else {
                RETRY_INVALID
            };
            // On the wall clock, which also advances while the host is suspended.
            let now_unix = self.now_unix();
            let may_try = last_attempt.is_none_or(|at| now_unix.abs_diff(at) >= pause.as_secs());
            if may_try && (self.is_due(credential) || is_outdated()) && !self.is_clock_wrong() {
                *last_attempt = Some(now_unix);
                return;
            }
        }
    }

    /// Tells whether this clock disagrees with every recently seen peer. Those peers would reject a
    /// certificate dated by this clock.
    fn is_clock_wrong(&self) -> bool {
        let node = self.assembly.node();
        let peers = node.status().members.into_iter().filter(|member| member.node != node.id());
        let heard =
            peers.filter(|peer| peer.peer_status.is_some_and(|read| read.ago <= READING_AGE_MAX));
        let nearest_ms = heard.filter_map(|peer| peer.clock_ahead_ms).map(i64::unsigned_abs).min();
        nearest_ms.is_some_and(|ms| Duration::from_millis(ms) > CLOCK_SKEW_MAX)
    }

    fn now_unix(&self) -> u64 {
        self.assembly.clock.unix_ms() / 1000
    }

    fn is_due(&self, credential: &Credential) -> bool {
        is_due(&self.config, credential, self.now_unix())
    }

    fn renew_endpoint(&self, credential: &Credential) -> anyhow::Result<()> {
        ensure!(!self.assembly.unsealer.is_sealed(), "the node is sealed; unseal it");
        endpoint::issue(&self.config, &self.data, &self.assembly)?;
        credential.reload(self.now_unix())?;
        Ok(())
    }

    async fn renew_node(&self) -> anyhow::Result<()> {
        if restore_previous(&self.data, self.now_unix())? {
            self.assembly.credential.reload(self.now_unix())?;
            self.assembly.node().redial();
            return Ok(());
        }
        let chain = if self.assembly.unsealer.is_sealed() {
            self.request_from_peers().await?
        } else {
            let (view, node) = (self.assembly.state.latest(), self.assembly.me.node);
            let key = node_key(&self.data)?.public_key();
            self.assembly.issuer.certify_node(&view, &key, node)?
        };
        let former = self.assembly.credential.facts();
        self.data.write(PREVIOUS, input::text(self.data.path("node.pem"))?.as_bytes())?;
        self.data.write("node.pem", chain.as_bytes())?;
        self.assembly.credential.reload(self.now_unix())?;
        self.assembly.node().redial();
        let new = self.assembly.credential.facts();
        ensure!(
            (new.not_after_unix, new.generation) != (former.not_after_unix, former.generation),
            "the node CA expires at the same time, and no certificate outlives it; see `twinkeep \
             cluster rotate-ca --help`"
        );
        Ok(())
    }

    /// Requests a certificate from the data nodes, one after another.
    async fn request_from_peers(&self) -> anyhow::Result<String> {
        let me = self.assembly.me.node;
        let records = self.assembly.node().roster().records();
        let mut last = None;
        for peer in records.values().filter(|node| node.role == NodeRole::Data && node.id != me) {
            match self.request_from_peer(peer).await {
                Ok(chain) => return Ok(chain),
                Err(error) => last = Some(error.context(format!("node {}", peer.id))),
            }
        }
        match last {
            Some(error) => Err(error),
            None => bail!("there is no data node to ask"),
        }
    }

    async fn request_from_peer(&self, peer: &NodeRecord) -> anyhow::Result<String> {
        let (tls, address) = (&self.assembly.tls, self.assembly.node().roster().peer_address(peer));
        let mut connection = PeerConnection::connect(tls, peer.id, address, PEER_MAX).await?;
        let csr = node_key(&self.data)?.certificate_request()?;
        let request = RenewCertificateRequest { csr_pem: pem::certificate_request(&csr) };
        let response = connection.client.renew_certificate(request).await;
        let response = response.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        Ok(response.into_inner().certificate_chain_pem)
    }
}

fn log_renewal(what: &'static str, renewed: anyhow::Result<()>) {
    match renewed.with_context(|| format!("cannot renew the {what} certificate")) {
        Ok(()) => tracing::info!(what, "a certificate was renewed"),
        Err(error) => tracing::error!(error = format!("{error:#}"), "a certificate renewal failed"),
    }
}
