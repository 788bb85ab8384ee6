//! A KMIP server whose objects are secrets (ADR 103). The agent keeps no state of its own, so any
//! number of agents can serve one client.
//!
//! | module         | contents                                       |
//! |----------------|------------------------------------------------|
//! | [`pin`]        | pinned client certificates, and their dates    |
//! | [`tls`]        | the handshake                                  |
//! | [`connection`] | framing, and the limits of connections         |
//! | [`budget`]     | the memory that connections share              |
//! | [`caller`]     | one client's batches and operations            |
//! | [`locate`]     | searches                                       |
//! | [`store`]      | objects                                        |
//! | [`names`]      | unique names                                   |
//! | [`folder`]     | calls to the cluster, with that client's token |
//! | [`probe`]      | the calls that decide a client's readiness     |

mod budget;
mod caller;
mod config;
mod connection;
mod folder;
mod locate;
mod names;
mod pin;
mod probe;
mod store;
mod tls;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use anyhow::{Context as _, bail};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use twinkeep_pki::supplied::SuppliedCertificate;

use self::budget::Budget;
use self::caller::{CONNECTIONS_MAX, Caller, label};
pub(crate) use self::config::Config;
use self::pin::Pins;
use crate::config::{Cluster, Purpose};
use crate::expiry_report::{self, Held};
use crate::logins::Logins;
use crate::metrics::Exposition;
use crate::module::Module;
use crate::{listener, renewal};

pub(crate) struct Kmip {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    certificate: Arc<SuppliedCertificate>,
    callers: Vec<Arc<Caller>>,
    failed_connections: AtomicU64,
    warnings: Throttle,
}

impl Kmip {
    pub(crate) fn new(config: &Config, cluster: &Cluster, logins: &Logins) -> anyhow::Result<Self> {
        let certificate = Arc::new(certificate(config)?);
        let callers = callers(config, cluster, logins, Purpose::Run)?;
        update_pins(&callers, Some(config));
        Ok(Self {
            acceptor: tls::acceptor(Arc::clone(&certificate), callers.clone())?,
            callers,
            listener: listener::bind("kmip.listen", config.listen)?,
            certificate,
            failed_connections: AtomicU64::new(0),
            warnings: Throttle::default(),
        })
    }

    /// Reads the files that [`Self::new`] needs, but uses no network.
    pub(crate) fn check(config: &Config, cluster: &Cluster, logins: &Logins) -> anyhow::Result<()> {
        renewal::check_expiry("kmip.tls-certificate", &certificate(config)?)?;
        let callers = callers(config, cluster, logins, Purpose::Check)?;
        for (caller, pins) in callers.iter().zip(read_pins(&callers, Some(config))) {
            if let Some(problem) = pins.problems.first() {
                bail!("kmip.client {:?}: {problem}", caller.name);
            }
        }
        Ok(())
    }

    fn expiry_metrics(&self, out: &mut Exposition) {
        out.gauge("kmip_certificate_left_seconds", "Time until kmip.tls-certificate expires.")
            .sample(&[], self.certificate.not_after_unix().map_or(0, renewal::left_s));
        out.gauge("kmip_client_token_left_seconds", "Time until a KMIP client's token expires.");
        for caller in &self.callers {
            if let Some(expiry_unix) = caller.probe.token_expiry_unix() {
                out.sample(&[("client", &caller.name)], renewal::left_s(expiry_unix));
            }
        }
        out.gauge(
            "kmip_client_certificate_left_seconds",
            "Time until a KMIP client's pinned certificate expires.",
        );
        for caller in &self.callers {
            for pin in caller.pins() {
                if let Some(left_s) = pin.left_s() {
                    let fingerprint = &pin.fingerprint.0;
                    out.sample(&[("client", &caller.name), ("fingerprint", fingerprint)], left_s);
                }
            }
        }
    }
}

impl Module for Kmip {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        for caller in self.callers.clone() {
            let checks = async move { caller.keep_checking().await };
            tokio::spawn(stop.clone().run_until_cancelled_owned(checks));
        }
        Box::pin(async move {
            self.serve(&stop).await;
            Ok(())
        })
    }

    /// One client's expired token must not take the agent out of a load balancer.
    fn problem(&self) -> Option<String> {
        if self.certificate.not_after_unix().map(renewal::left_s) == Some(0) {
            return Some("kmip.tls-certificate has expired; replace it and send SIGHUP".to_owned());
        }
        let problem = "no kmip.client can read its folder with an unexpired certificate; see the \
                       agent's log and metrics";
        (!self.callers.iter().any(|caller| caller.is_ready())).then(|| problem.to_owned())
    }

    /// A client's pin that expires last is the successor of its others.
    fn held(&self) -> Vec<Held> {
        let held = |caller: &Arc<Caller>| {
            let pins = caller.pins();
            let dated =
                pins.iter().filter_map(|pin| Some((pin.validity_unix()?, &pin.fingerprint)));
            let last = dated
                .max_by_key(|((_, end_unix), _)| *end_unix)
                .map(|(dates, pin)| expiry_report::certificate(&format!("pin {}", pin.0), dates));
            let (name, client) = (caller.name.clone(), caller.client.clone());
            Held { name, client, certificates: Vec::from_iter(last) }
        };
        self.callers.iter().map(held).collect()
    }

    fn metrics(&self, out: &mut Exposition) {
        out.counter("kmip_operations_total", "KMIP operations.");
        for caller in &self.callers {
            for (&(operation, outcome), count) in &*caller.counts.lock() {
                let (client, operation) = (caller.name.as_str(), label(operation));
                out.sample(
                    &[("client", client), ("operation", operation.as_str()), ("outcome", outcome)],
                    count,
                );
            }
        }
        out.gauge("kmip_client_ready", "Whether a KMIP client can read its objects.");
        for caller in &self.callers {
            out.sample(&[("client", caller.name.as_str())], u8::from(caller.is_ready()));
        }
        out.gauge(
            "kmip_client_credential_is_failing",
            "1 while a KMIP client's token file, login or certificate file cannot be used.",
        );
        for caller in &self.callers {
            out.sample(&[("client", &caller.name)], u8::from(caller.has_failing_credential()));
        }
        out.gauge("kmip_connections", "Open connections of a KMIP client.");
        for caller in &self.callers {
            let open = CONNECTIONS_MAX - caller.connections.available_permits();
            out.sample(&[("client", caller.name.as_str())], open);
        }
        out.gauge("kmip_reserved_bytes", "Memory reserved for a KMIP client's requests.");
        for caller in &self.callers {
            out.sample(&[("client", caller.name.as_str())], caller.budget.reserved_bytes());
        }
        out.counter(
            "kmip_failed_connections_total",
            "KMIP connections that were refused or broke.",
        )
        .sample(&[], self.failed_connections.load(Relaxed));
        self.expiry_metrics(out);
    }

    fn certificate(&self) -> Option<(&'static str, &SuppliedCertificate)> {
        Some(("kmip.tls-certificate", &self.certificate))
    }

    fn reconfigure(&self, config: &crate::Config) {
        update_pins(&self.callers, config.kmip.as_ref());
    }

    fn reload(&self) {
        for caller in &self.callers {
            caller.client.reload_credential();
            caller.check.reload();
        }
    }
}

fn certificate(config: &Config) -> anyhow::Result<SuppliedCertificate> {
    SuppliedCertificate::from_files(config.tls_certificate.clone(), config.tls_key.clone())
        .context("kmip.tls-certificate and kmip.tls-key cannot be used")
}

fn callers(
    config: &Config,
    cluster: &Cluster,
    logins: &Logins,
    purpose: Purpose,
) -> anyhow::Result<Vec<Arc<Caller>>> {
    let mut callers = Vec::new();
    for (entry, budget) in config.clients.iter().zip(Budget::shared()) {
        let client = match &entry.login {
            Some(name) => logins.client(name),
            None => cluster
                .builder(purpose)
                .label(format!("kmip.client {}", entry.name))
                .token_file(entry.token_file.clone().unwrap_or_default())
                .defer_credential(purpose == Purpose::Run)
                .build()
                .with_context(|| {
                    format!("cannot use kmip.client.token-file of {:?}", entry.name)
                })?,
        };
        callers.push(Arc::new(Caller::new(entry, &client, budget)));
    }
    Ok(callers)
}

/// Returns the pins of each caller. A caller that is no longer configured has none.
fn read_pins(callers: &[Arc<Caller>], config: Option<&Config>) -> Vec<Pins> {
    let read = |caller: &Arc<Caller>| {
        let entry = config?.clients.iter().find(|entry| entry.name == caller.name)?;
        Some(Pins::read(entry, &caller.pins()))
    };
    let mut pins: Vec<_> = callers.iter().map(|caller| read(caller).unwrap_or_default()).collect();
    Pins::drop_repeated(&mut pins);
    pins
}

fn update_pins(callers: &[Arc<Caller>], config: Option<&Config>) {
    callers.iter().zip(read_pins(callers, config)).for_each(|(caller, pins)| caller.set_pins(pins));
}

fn now_unix() -> i64 {
    renewal::now_unix().cast_signed()
}

/// Allows one log line per second.
#[derive(Default)]
struct Throttle(AtomicI64);

impl Throttle {
    fn allows(&self) -> bool {
        let now = now_unix();
        self.0.swap(now, Relaxed) != now
    }
}
