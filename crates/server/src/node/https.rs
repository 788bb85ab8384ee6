//! Starts the HTTPS listener.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::signal::unix::{SignalKind, signal};
use twinkeep_core::clock::Utc;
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
    let Some(files) = config.https.files() else { return Ok(None) };
    let supplied = SuppliedCertificate::from_files(files.0.clone(), files.1.clone())
        .context("https.certificate-file and https.key-file cannot be used")?;
    let supplied = Arc::new(supplied);
    let (reloaded, path) = (Arc::clone(&supplied), config.path.clone());
    jobs.spawn("https-certificate-reload", Schedule::OnEvent, move || {
        reload_on_hangup(Arc::clone(&reloaded), path.clone(), files.clone())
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

/// Reads the files that the configuration names now, or the last ones if it names none or is
/// invalid.
async fn reload_on_hangup(
    supplied: Arc<SuppliedCertificate>,
    config: Option<PathBuf>,
    mut files: (PathBuf, PathBuf),
) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        let config = config.as_deref().and_then(|path| Config::load(path).ok());
        files = config.and_then(|config| config.https.files()).unwrap_or(files);
        let loaded = supplied.load(&files.0, &files.1).map_err(anyhow::Error::from);
        let serial = supplied.serial();
        let expires = supplied.not_after_unix().map(|at| Utc(at.saturating_mul(1000)).to_string());
        match loaded {
            Ok(()) => {
                let file = files.0.display();
                tracing::info!(%file, serial, expires, "the HTTPS certificate was reloaded");
            }
            Err(error) => tracing::error!(
                error = format!("{error:#}"),
                serial,
                expires,
                "the old HTTPS certificate stays in use"
            ),
        }
    }
}
