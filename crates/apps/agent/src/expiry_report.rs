//! Tells the cluster which tokens and certificates the agent depends on, so that `doctor` can name
//! them before they expire. The node takes the token's dates from the call's own credential.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use tokio_util::sync::CancellationToken;
use twinkeep_client::{Client, v1};

use crate::Config;
use crate::module::Module;

/// A node forgets a report after three of these.
const REPORT_INTERVAL: Duration = Duration::from_mins(1);
/// How soon a changed certificate is reported.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The API's limit on a name.
const NAME_BYTES_MAX: usize = 128;

/// What one of the agent's callers depends on.
pub(crate) struct Held {
    /// The name of a KMIP client; empty for `[cluster]`.
    pub(crate) name: String,
    pub(crate) client: Client,
    pub(crate) certificates: Vec<v1::AgentCertificate>,
}

/// Describes a certificate by its first and last second.
pub(crate) fn certificate(name: &str, (start_unix, end_unix): (u64, u64)) -> v1::AgentCertificate {
    v1::AgentCertificate {
        name: shortened(name),
        not_before_unix_ms: start_unix.saturating_mul(1000),
        not_after_unix_ms: end_unix.saturating_mul(1000),
    }
}

fn shortened(name: &str) -> String {
    let name = name.replace(char::is_control, " ");
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

pub(crate) struct ExpiryReport {
    /// The host and the configuration file.
    agent: String,
    /// `None` if `[cluster]` has no credential.
    client: Option<Client>,
    has_token_file: bool,
    modules: Vec<Arc<dyn Module>>,
}

impl ExpiryReport {
    pub(crate) fn new(config: &Config, client: &Client, modules: Vec<Arc<dyn Module>>) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let (cluster, file) = (&config.cluster, config.path.file_name().unwrap_or_default());
        let has_token_file = cluster.token_file.is_some();
        let has_credential =
            has_token_file || cluster.certificate.is_some() || cluster.login.is_some();
        Self {
            agent: format!("{}:{}", host.trim(), file.display()),
            client: has_credential.then(|| client.clone()),
            has_token_file,
            modules,
        }
    }

    fn held(&self) -> Vec<Held> {
        let mut all: Vec<_> = self.modules.iter().flat_map(|module| module.held()).collect();
        let served = self.modules.iter().filter_map(|module| {
            let (key, files) = module.certificate()?;
            Some(certificate(key, files.not_before_unix().zip(files.not_after_unix())?))
        });
        let certificates: Vec<_> = served.collect();
        match &self.client {
            Some(_) if certificates.is_empty() && !self.has_token_file => {}
            Some(client) => {
                all.push(Held { name: String::new(), client: client.clone(), certificates });
            }
            // Through every KMIP client, because any one's token may have expired.
            None => all.iter_mut().for_each(|one| one.certificates.extend(certificates.clone())),
        }
        all
    }

    async fn send(&self, Held { name, client, certificates }: Held) {
        let agent = shortened(format!("{} {name}", self.agent).trim_end());
        let request = v1::ReportAgentRequest { agent, certificates, ..Default::default() };
        let client = client.any_state().with_deadline(CALL_TIMEOUT);
        // The module that uses this credential reports such a failure itself.
        if let Err(error) = client.report_agent(request).await {
            tracing::debug!(%error, "cannot report the expiry of credentials");
        }
    }

    async fn keep_reporting(&self) {
        let (mut sent, mut due) = (Vec::new(), Instant::now());
        loop {
            let held = self.held();
            let certificates: Vec<_> = held.iter().map(|one| one.certificates.clone()).collect();
            if certificates != sent || Instant::now() >= due {
                (sent, due) = (certificates, Instant::now() + REPORT_INTERVAL);
                join_all(held.into_iter().map(|one| Box::pin(self.send(one)))).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Module for ExpiryReport {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            stop.run_until_cancelled(self.keep_reporting()).await;
            Ok(())
        })
    }
}
