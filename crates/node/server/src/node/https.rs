//! Starts the HTTPS listener.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::signal::unix::{SignalKind, signal};
use twinkeep_jobs::{Schedule, Supervisor};
use twinkeep_net::proxy::BehindProxies;
use twinkeep_net::transport::network;
use twinkeep_net::{Lane, Limits, lanes};
use twinkeep_pki::sni::{InstanceCertificates, with_instances};
use twinkeep_pki::supplied::SuppliedCertificate;
use twinkeep_pki::{Credential, tls};

use super::assembly::Assembly;
use super::trust;
use crate::config::{Config, listen_error};
use crate::resource_limits::Connections;

/// Reads the operator's certificate, if one is configured, and reloads it on SIGHUP.
pub(super) fn supplied_certificate(
    config: &Config,
    jobs: &Supervisor,
) -> anyhow::Result<Option<Arc<SuppliedCertificate>>> {
    let Some((chain, key)) =
        config.https.certificate_file.clone().zip(config.https.key_file.clone())
    else {
        return Ok(None);
    };
    let supplied = SuppliedCertificate::from_files(chain, key)
        .context("https.certificate-file and https.key-file cannot be used")?;
    let supplied = Arc::new(supplied);
    let reloaded = Arc::clone(&supplied);
    jobs.spawn("https-certificate-reload", Schedule::OnEvent, move || {
        reload_on_hangup(Arc::clone(&reloaded))
    });
    Ok(Some(supplied))
}

/// Listens, and returns one lane of connections for each thread; none without `https.address`.
pub(super) async fn listen(
    config: &Config,
    assembly: &Assembly,
    endpoint: Arc<Credential>,
    supplied: Option<Arc<SuppliedCertificate>>,
    instances: Arc<dyn InstanceCertificates>,
) -> anyhow::Result<Vec<Lane>> {
    let Some(address) = &config.https.address else { return Ok(Vec::new()) };
    let address = address.socket();
    let listener = network()
        .listen(address)
        .await
        .map_err(|error| listen_error("https.address", address, &error))?;
    let listener = BehindProxies { listener, proxies: config.api.trusted_proxies.clone() };
    let cluster = assembly.me.cluster;
    let tls = trust::caller_port(assembly, "https-trust", move |roots| {
        let tls = match supplied.clone() {
            Some(supplied) => tls::https(supplied, roots, cluster)?,
            None => tls::https(Arc::<Credential>::clone(&endpoint), roots, cluster)?,
        };
        Ok(with_instances(tls, Arc::clone(&instances)))
    })?;
    tracing::info!(%address, "serving HTTPS");
    let limits = Limits {
        connections_max: Connections::grpc_and_https(config).1,
        spare_max: Connections::allowed(config).spare,
        ..Limits::default()
    };
    Ok(lanes(listener, tls, limits, config.api.threads()))
}

async fn reload_on_hangup(supplied: Arc<SuppliedCertificate>) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        match supplied.reload().map_err(anyhow::Error::from) {
            Ok(()) => tracing::info!("the HTTPS certificate was reloaded"),
            Err(error) => tracing::error!(
                error = format!("{error:#}"),
                "the old HTTPS certificate stays in use"
            ),
        }
    }
}
