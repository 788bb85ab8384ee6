//! An external instance's connection, and the XKS proxy's setting, as the commands show them.

use std::io::{self, Write};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::v1;

use crate::commands::instance::view::NO_INSTANCE;
use crate::ui::effect::{Effect, durable};
use crate::ui::names::Named as _;
use crate::ui::output::{Show, plain};

fn given(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

#[derive(Debug, Serialize)]
pub(super) struct Status {
    instance_id: String,
    name: String,
    status: &'static str,
    proxy: Option<Proxy>,
    endpoints: Vec<Endpoint>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    effect: Option<Effect>,
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct Proxy {
    domain: Option<String>,
    endpoint_service: Option<String>,
    path: String,
    fingerprints: Vec<String>,
    ca_fingerprints: Vec<String>,
    access_key_id: String,
    mutual_tls: bool,
    timeout_ms: u32,
}

#[derive(Debug, Serialize)]
struct Endpoint {
    zone: Option<String>,
    endpoint: String,
    product: Option<String>,
    latency_us: u64,
    reason: Option<&'static str>,
    problem: Option<String>,
}

impl Status {
    pub(super) fn of(
        instance: Option<v1::Instance>,
        proxy: Option<v1::ExternalProxy>,
        endpoints: Vec<v1::ExternalEndpoint>,
    ) -> anyhow::Result<Self> {
        let instance = instance.context(NO_INSTANCE)?;
        let proxy = proxy.map(|proxy| Proxy {
            domain: given(proxy.endpoint),
            endpoint_service: given(proxy.endpoint_service),
            path: proxy.path,
            fingerprints: proxy.fingerprints,
            ca_fingerprints: twinkeep_xks::fingerprints(&proxy.ca_certificate_pem)
                .iter()
                .map(ToString::to_string)
                .collect(),
            access_key_id: proxy.access_key_id,
            mutual_tls: !proxy.client_certificate_pem.is_empty(),
            timeout_ms: proxy.timeout_ms,
        });
        let endpoint = |one: v1::ExternalEndpoint| Endpoint {
            reason: (one.reason != 0)
                .then(|| one.reason().as_str_name().trim_start_matches("ERROR_REASON_")),
            zone: given(one.zone),
            endpoint: one.endpoint,
            product: given(one.product),
            latency_us: one.latency_us,
            problem: given(one.problem),
        };
        Ok(Self {
            status: v1::InstanceStatus::name(instance.status),
            instance_id: instance.instance_id,
            name: instance.name,
            proxy,
            endpoints: endpoints.into_iter().map(endpoint).collect(),
            effect: None,
            durability: None,
        })
    }

    pub(super) fn changed(self, effect: Effect, durability: i32) -> Self {
        Self { effect: Some(effect), durability: Some(v1::Durability::name(durability)), ..self }
    }
}

impl Show for Status {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut line = |label: &str, text: &str| writeln!(out, "{label:12} {}", plain(text));
        line("instance", &format!("{} ({})", self.name, self.instance_id))?;
        line("status", self.status)?;
        if let Some(proxy) = &self.proxy {
            proxy.domain.iter().try_for_each(|domain| line("domain", domain))?;
            proxy.endpoint_service.iter().try_for_each(|service| line("service", service))?;
            line("path", &proxy.path)?;
            proxy.fingerprints.iter().try_for_each(|one| line("fingerprint", one))?;
            proxy.ca_fingerprints.iter().try_for_each(|one| line("CA", one))?;
            line("AccessKey", &proxy.access_key_id)?;
            line("mutual TLS", if proxy.mutual_tls { "on" } else { "off" })?;
            line("timeout", &format!("{} ms", proxy.timeout_ms))?;
        }
        for Endpoint { zone, endpoint, product, latency_us, problem, .. } in &self.endpoints {
            let label = zone
                .as_ref()
                .map_or_else(|| "endpoint".to_owned(), |zone| format!("zone {}", plain(zone)));
            match problem {
                Some(problem) => line(&label, &format!("DOWN: {problem}"))?,
                None => line(
                    &label,
                    &format!(
                        "{endpoint} is up, {:.1} ms: {}",
                        *latency_us as f64 / 1000.0,
                        product.as_deref().unwrap_or_default()
                    ),
                )?,
            }
            if problem.is_none()
                && self
                    .proxy
                    .as_ref()
                    .is_some_and(|proxy| *latency_us > u64::from(proxy.timeout_ms) * 1000)
            {
                line("", "that is over the timeout; if it stays so, raise --proxy-timeout")?;
            }
        }
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, self.durability)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Served {
    instance_id: String,
    xks_proxy_path: Option<String>,
    #[serde(flatten)]
    effect: Effect,
    durability: &'static str,
}

impl Served {
    pub(super) fn of(instance: v1::Instance, effect: Effect, durability: i32) -> Self {
        Self {
            instance_id: instance.instance_id,
            xks_proxy_path: given(instance.xks_proxy_path),
            effect,
            durability: v1::Durability::name(durability),
        }
    }
}

impl Show for Served {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "instance     {}", plain(&self.instance_id))?;
        writeln!(out, "XKS proxy    {}", plain(self.xks_proxy_path.as_deref().unwrap_or("off")))?;
        self.effect.table(out)?;
        durable(out, Some(self.durability))
    }
}
