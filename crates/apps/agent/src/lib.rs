//! `twinkeep agent`, which runs beside an application.
//!
//! Each section of the [`Config`] starts a module. The modules share one client, and so one view of
//! the nodes' health. KMIP has a client for each caller instead.

mod atomic_file;
mod check;
mod config;
mod kmip;
mod kubernetes;
mod listener;
mod metrics;
mod module;
mod monitoring;
mod proxy;
mod renewal;
mod secrets;
mod socket;
mod zone;

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::SignalKind;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twinkeep_client::Client;
use twinkeep_sysmem::signal::Signals;

pub use crate::config::Config;
use crate::kmip::Kmip;
use crate::kubernetes::Plugin;
use crate::module::Module;
use crate::monitoring::Monitoring;
use crate::proxy::Proxy;
#[doc(hidden)]
pub use crate::proxy::classify::is_repeatable;
use crate::renewal::Renewal;
use crate::secrets::SecretFiles;

/// How long modules have to finish their requests at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the agent until SIGTERM or SIGINT.
///
/// # Errors
/// When a module cannot start, or fails.
pub async fn run(config: &Config) -> anyhow::Result<()> {
    // Tokens and plaintexts pass through this process.
    twinkeep_sysmem::process::harden()?;
    let stop_signals = [SignalKind::interrupt(), SignalKind::terminate()];
    let mut signals = Signals::unless_ignored(&stop_signals).and(SignalKind::hangup());
    let client = config.cluster.client()?;
    let modules = modules(config, &client)?;
    let stop = CancellationToken::new();
    let mut tasks: JoinSet<_> =
        modules.iter().map(|module| Arc::clone(module).run(stop.clone())).collect();
    if let Some(zone) = &config.cluster.zone {
        let warning = zone::warn_if_unknown(zone.clone(), client.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(warning));
    }
    tracing::info!("the agent is running");
    loop {
        tokio::select! {
            Some(ended) = tasks.join_next() => ended??,
            signal = signals.next() => match signal == SignalKind::hangup() {
                true => reload(config, &client, &modules),
                false => break,
            },
        }
    }
    stop.cancel();
    timeout(STOP_TIMEOUT, tasks.join_all()).await.unwrap_or_default().into_iter().collect()
}

/// Checks the files that a configuration names. Writes nothing and uses no network, so it is safe
/// beside a running agent.
///
/// # Errors
/// The first problem.
///
/// # Panics
/// Outside a Tokio runtime.
pub fn check(config: &Config) -> anyhow::Result<()> {
    twinkeep_sysmem::process::harden()?;
    let (cluster, client) = (&config.cluster, config.cluster.offline_client()?);
    config.proxy.iter().try_for_each(|proxy| Proxy::check(proxy, &cluster.root, &client))?;
    config.kubernetes.iter().try_for_each(Plugin::check)?;
    config.kmip.iter().try_for_each(|kmip| Kmip::check(kmip, cluster))?;
    config.secrets.iter().try_for_each(SecretFiles::check)?;
    if let (Some(certificate), Some(key)) = (&cluster.certificate, &cluster.private_key) {
        Renewal::new(&config.renewal, certificate, key, &client)?;
    }
    cluster.zone.iter().try_for_each(|zone| zone::check(zone, &client))
}

fn modules(config: &Config, client: &Client) -> anyhow::Result<Vec<Arc<dyn Module>>> {
    let mut modules: Vec<Arc<dyn Module>> = Vec::new();
    if let Some(proxy) = &config.proxy {
        modules.push(Arc::new(Proxy::new(proxy, &config.cluster.root, client)?));
    }
    if let Some(kubernetes) = &config.kubernetes {
        modules.push(Arc::new(Plugin::new(kubernetes, client)?));
    }
    if let Some(kmip) = &config.kmip {
        modules.push(Arc::new(Kmip::new(kmip, &config.cluster)?));
    }
    if let Some(secrets) = &config.secrets {
        modules.push(Arc::new(SecretFiles::new(secrets, client)?));
    }
    if let (Some(certificate), Some(key)) =
        (&config.cluster.certificate, &config.cluster.private_key)
    {
        modules.push(Arc::new(Renewal::new(&config.renewal, certificate, key, client)?));
    }
    // Last, because it reports on the others.
    if let Some(monitoring) = &config.monitoring {
        modules.push(Arc::new(Monitoring::new(monitoring, client, modules.clone())?));
    }
    Ok(modules)
}

fn reload(config: &Config, client: &Client, modules: &[Arc<dyn Module>]) {
    if config.cluster.certificate.is_some()
        && let Err(error) = client.reload_identity()
    {
        tracing::error!(%error, "the old cluster.certificate stays in use");
    }
    modules.iter().for_each(|module| module.reload());
}
