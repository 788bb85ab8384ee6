//! Handles SIGHUP, and exports which files could not be used.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use twinkeep_client::Client;

use crate::Config;
use crate::metrics::Exposition;
use crate::module::Module;

const CONFIGURATION: &str = "configuration";

pub(crate) struct Reloader {
    path: PathBuf,
    /// Of the configuration that the agent started with.
    sha256: Vec<u8>,
    client: Client,
    modules: Vec<Arc<dyn Module>>,
    /// By configuration key, whether the last SIGHUP failed to load the file.
    is_failing: Mutex<BTreeMap<&'static str, bool>>,
}

impl Reloader {
    pub(crate) fn new(config: &Config, client: &Client, modules: Vec<Arc<dyn Module>>) -> Self {
        let (path, sha256) = (config.path.clone(), config.sha256.clone());
        Self { path, sha256, client: client.clone(), modules, is_failing: Mutex::default() }
    }

    pub(crate) fn reload_all(&self) {
        self.client.reload_credential();
        self.record(CONFIGURATION, self.reconfigure());
        for module in &self.modules {
            if let Some((key, certificate)) = module.certificate() {
                self.record(key, certificate.reload().map_err(Into::into));
            }
            module.reload();
        }
    }

    fn reconfigure(&self) -> anyhow::Result<()> {
        let config = Config::read(&self.path)?;
        self.modules.iter().for_each(|module| module.reconfigure(&config));
        if config.sha256 != self.sha256 {
            tracing::warn!(
                "the configuration has changed; SIGHUP applies only the certificates and \
                 fingerprints of KMIP clients, so restart the agent for any other change"
            );
        }
        Ok(())
    }

    fn record(&self, key: &'static str, result: anyhow::Result<()>) {
        self.is_failing.lock().insert(key, result.is_err());
        if let Err(error) = result {
            tracing::error!(error = format!("{error:#}"), "the old {key} stays in use");
        }
    }
}

impl Module for Reloader {
    fn metrics(&self, out: &mut Exposition) {
        out.gauge("reload_is_failing", "1 if the last SIGHUP could not load a file.");
        for (key, is_failing) in &*self.is_failing.lock() {
            out.sample(&[("file", key)], u8::from(*is_failing));
        }
    }
}
