//! The private DNS names of instances: the DNS server and the per-instance certificates.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use twinkeep_api::Operations;
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::endpoint;
use twinkeep_dns::{Listeners, Zone};
use twinkeep_jobs::{Schedule, Supervisor};
use twinkeep_pki::authority::Hosts;
use twinkeep_pki::sni::InstanceCertificates;
use twinkeep_pki::{Credential, PrivateKey};

use super::assembly::Assembly;
use super::trust::is_superseded;
use crate::config::{Config, listen_error};

/// How long an instance's certificate is valid. It is replaced after half of that.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// Starts the DNS server, if one is configured.
pub(super) async fn serve_dns(
    config: &Config,
    domain: &str,
    operations: Arc<Operations>,
    jobs: &Supervisor,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let Some(address) = &config.dns.address else { return Ok(()) };
    let address = address.socket();
    let resolver = move |instance, source, rotation| {
        operations.directory().resolve(instance, source, rotation).unwrap_or(Some(Vec::new()))
    };
    let zone = Zone::new(domain, Box::new(resolver))
        .context("the cluster's domain is not a DNS name; remove dns.address")?;
    let listeners = Listeners::bind(address)
        .await
        .map_err(|error| listen_error("dns.address", address, &error))?;
    tracing::info!(%address, zone = endpoint::zone(domain), "serving DNS");
    let (listeners, zone) = (Arc::new(listeners), Arc::new(zone));
    jobs.spawn("dns", Schedule::OnEvent, move || {
        Arc::clone(&listeners).serve(Arc::clone(&zone), stop.clone())
    });
    Ok(())
}

/// Issues each instance's certificate on first use, and caches it in memory.
pub(super) struct Certificates {
    pub(super) assembly: Arc<Assembly>,
    pub(super) operations: Arc<Operations>,
    pub(super) domain: String,
    /// The private key of all these certificates. Generated once per process.
    pub(super) key: PrivateKey,
    pub(super) issued: Mutex<HashMap<InstanceId, Arc<Credential>>>,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

impl Certificates {
    fn issue(&self, instance: InstanceId, now_unix: u64) -> anyhow::Result<Credential> {
        let Assembly { issuer, state, me, .. } = &*self.assembly;
        let authority = issuer.endpoints(&state.latest())?;
        let hosts =
            Hosts { dns: vec![endpoint::name(instance, &self.domain)], addresses: Vec::new() };
        let validity = issuer.validity(LIFETIME).until(authority.not_after_unix());
        let certificate = authority.issue_endpoint(
            &self.key.public_key(),
            me.node,
            me.incarnation,
            &hosts,
            validity,
        )?;
        Ok(Credential::new(vec![certificate], &self.key, now_unix)?)
    }
}

impl InstanceCertificates for Certificates {
    fn of(&self, instance: InstanceId) -> Option<Arc<Credential>> {
        let mut issued = self.issued.lock();
        if !self.operations.directory().has_endpoint(instance) {
            issued.remove(&instance);
            return None;
        }
        let now_unix = self.assembly.clock.unix_ms() / 1000;
        let is_fresh = |credential: &Arc<Credential>| {
            let from = credential.facts().not_before_unix;
            (from..from + LIFETIME.as_secs() / 2).contains(&now_unix)
                && !is_superseded(&self.assembly, credential)
        };
        // A sealed node cannot issue a certificate, and keeps using the cached one.
        if !issued.get(&instance).is_some_and(is_fresh) {
            match self.issue(instance, now_unix) {
                Ok(credential) => drop(issued.insert(instance, Arc::new(credential))),
                Err(error) => {
                    tracing::debug!(
                        %instance,
                        error = format!("{error:#}"),
                        "no certificate was issued for an instance"
                    )
                }
            }
        }
        issued.get(&instance).cloned()
    }
}
