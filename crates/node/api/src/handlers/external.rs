//! External instances and the XKS proxy's setting: `twinkeep.v1.ExternalService`.

use twinkeep_core::external::{
    Connectivity, ExternalChange, ExternalEdit, ExternalRefusal, Proxy, ProxyPath,
};
use twinkeep_core::id::InstanceId;
use twinkeep_core::network::{Network, members};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{InstanceKind, InstanceRecord, Record as _, Token};
use twinkeep_crypto::{Call, Error as BackendError};
use twinkeep_pipeline::change::{Changes, unexpected_outcome};
use twinkeep_pipeline::error::reason::Coded as _;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::ports::{Ports, Reached, check_connected};
use twinkeep_pipeline::propagation::{Addition, Extent, Propagation};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_pki::credential::tls_key_from_pem;
use twinkeep_proto::v1;
use twinkeep_xks::{Credential, EndpointReport};

use super::{Directory, convert, removal};

const PEM_BYTES_MAX: usize = 16 << 10;

/// `twinkeep.v1.ExternalService`.
pub(crate) struct ExternalInstances {
    changes: Changes,
    ports: Ports,
}

fn authorized(call: &AdmittedCall, instance: &str) -> Result<InstanceId, CallError> {
    Ok(call.on_instance(field::parse::<InstanceRef>("instance_id", instance)?)?.resource().id)
}

impl ExternalInstances {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), ports: ports.clone() }
    }

    fn latest(&self, id: InstanceId) -> Result<InstanceRecord, CallError> {
        Ok(InstanceRecord::load(&*self.changes.control().view(), &id)?
            .ok_or(Refusal::NoInstance(id))?)
    }

    fn latest_external(&self, id: InstanceId) -> Result<InstanceRecord, CallError> {
        Ok(Some(self.latest(id)?)
            .filter(|instance| instance.kind == InstanceKind::External)
            .ok_or(ExternalRefusal::NotExternal(id))?)
    }

    fn shown(&self, instance: &InstanceRecord) -> Option<v1::Instance> {
        Some(convert::instance(instance, self.ports.clock.unix_ms()))
    }

    /// Applies an edit, and waits for the other nodes.
    async fn edit(
        &self,
        call: &AdmittedCall,
        (id, token): (InstanceId, Option<Token>),
        edit: impl Fn(&InstanceRecord) -> Result<ExternalEdit, CallError> + Send + Sync,
    ) -> Result<(Option<v1::Instance>, Propagation, Reached), CallError> {
        let addition = Addition::default();
        let command = || {
            let instance = self.latest(id)?;
            let edit = edit(&instance)?;
            addition.set(match &edit {
                ExternalEdit::Connect(..) => instance.connected_proxy().is_none(),
                ExternalEdit::Disconnect => false,
                ExternalEdit::Serve(is_enabled) => *is_enabled,
            });
            Ok(ExternalChange::Edit { instance: id, edit, expected: instance.revision }.into())
        };
        let (applied, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let Applied::Instance(instance) = applied else { return Err(unexpected_outcome(applied)) };
        Ok((
            self.shown(&instance),
            self.changes.propagate(call, reached, addition.wait(), Extent::Instance(id)).await?,
            reached,
        ))
    }

    fn proxy(
        &self,
        instance: &InstanceRecord,
        wire: &v1::ExternalProxy,
    ) -> Result<Proxy, CallError> {
        let connectivity = match (wire.endpoint.as_str(), wire.endpoint_service.as_str()) {
            ("", "") => {
                return Err(Invalid::Missing {
                    field: "endpoint",
                    hint: "give a public endpoint or an endpoint service",
                }
                .into());
            }
            (endpoint, "") => Connectivity::Public(field::parse("endpoint", endpoint)?),
            ("", service) => {
                let view = self.changes.control().view();
                Connectivity::through(
                    &field::parse("endpoint_service", service)?,
                    instance,
                    &Network::current(&*view)?,
                    &members(&*view)?,
                )?
            }
            _ => {
                return Err(Invalid::Both {
                    one: "endpoint",
                    other: "endpoint_service",
                    hint: "give one of them",
                }
                .into());
            }
        };
        let timeout_ms =
            if wire.timeout_ms == 0 { Proxy::TIMEOUT_MS_DEFAULT } else { wire.timeout_ms };
        if !Proxy::TIMEOUT_MS.contains(&timeout_ms) {
            return Err(Invalid::OutOfRange {
                field: "timeout_ms",
                number: timeout_ms.into(),
                range: "give 10 to 10000",
            }
            .into());
        }
        for (name, pem) in [
            ("ca_certificate_pem", &wire.ca_certificate_pem),
            ("client_certificate_pem", &wire.client_certificate_pem),
        ] {
            check(name, pem.len(), PEM_BYTES_MAX, "send only the certificates of one chain")?;
            field::check_certificates(name, pem)?;
        }
        Ok(Proxy {
            connectivity,
            path: field::parse(
                "path",
                if wire.path.is_empty() { ProxyPath::SUFFIX } else { &wire.path },
            )?,
            fingerprints: field::list("fingerprints", &wire.fingerprints, Proxy::FINGERPRINTS_MAX)?,
            ca_pem: wire.ca_certificate_pem.clone(),
            access_key_id: field::parse("access_key_id", &wire.access_key_id)?,
            client_certificate_pem: wire.client_certificate_pem.clone(),
            timeout_ms,
        })
    }
}

fn settings(proxy: &Proxy) -> v1::ExternalProxy {
    let (endpoint, endpoint_service) = match &proxy.connectivity {
        Connectivity::Public(endpoint) => (endpoint.to_string(), String::new()),
        Connectivity::Service(name, _) => (String::new(), name.to_string()),
    };
    v1::ExternalProxy {
        endpoint,
        endpoint_service,
        path: proxy.path.to_string(),
        fingerprints: proxy.fingerprints.iter().map(ToString::to_string).collect(),
        ca_certificate_pem: proxy.ca_pem.clone(),
        access_key_id: proxy.access_key_id.to_string(),
        client_certificate_pem: proxy.client_certificate_pem.clone(),
        timeout_ms: proxy.timeout_ms,
    }
}

fn endpoint(report: EndpointReport) -> v1::ExternalEndpoint {
    let problem = report.result.as_ref().err();
    v1::ExternalEndpoint {
        zone: report.zone.map(|zone| zone.to_string()).unwrap_or_default(),
        endpoint: report.address,
        latency_us: u64::try_from(report.latency.as_micros()).unwrap_or(u64::MAX),
        reason: problem.map_or(0, |problem| problem.kind.reason().into()),
        problem: problem.map(ToString::to_string).unwrap_or_default(),
        product: report.result.unwrap_or_default(),
    }
}

/// Fails unless the test allows a connection. A credential must be replaceable while one known
/// endpoint is down.
fn check_reports(reports: &[EndpointReport], are_known: bool) -> Result<(), BackendError> {
    let tolerates = are_known && reports.iter().any(|report| report.result.is_ok());
    let failures = reports.iter().filter_map(|report| report.result.as_ref().err());
    match failures.min_by_key(|failure| failure.kind.is_transient()) {
        Some(worst) if !(tolerates && worst.kind.is_transient()) => Err(worst.clone().into()),
        _ => Ok(()),
    }
}

impl Handle<op::ConnectExternal> for ExternalInstances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ConnectExternalRequest,
    ) -> Result<v1::ConnectExternalResponse, CallError> {
        let id = authorized(call, &request.instance_id)?;
        let wire = request
            .proxy
            .as_ref()
            .ok_or(Invalid::Missing { field: "proxy", hint: "say how the proxy is reached" })?;
        check(
            "client_key_pem",
            request.client_key_pem.len(),
            PEM_BYTES_MAX,
            "send one private key",
        )?;
        self.changes.control().catch_up(call.deadline()).await?;
        self.changes.still_allowed(call).await?;
        let before = self.latest_external(id)?;
        before.check_not_released()?;
        let proxy = self.proxy(&before, wire)?;
        if !request.client_key_pem.is_empty() {
            let read = |text: &str| tls_key_from_pem(text.as_bytes()).map(drop);
            field::parse_with("client_key_pem", &request.client_key_pem, read)?;
        }
        let credential = Credential::new(&request.secret_access_key, &request.client_key_pem)?;
        let stored = credential.to_stored();
        let candidate = self.ports.backends.external.candidate(id, proxy.clone(), credential)?;
        removal::check(before.settings.proxy.as_deref(), &proxy, request.replace)?;
        let operation = if before.connected_proxy().is_some() {
            "UpdateCustomKeyStore"
        } else {
            "ConnectCustomKeyStore"
        };
        let reports = candidate.check_all(operation, Call::until(call.deadline())).await;
        check_reports(
            &reports,
            before
                .settings
                .proxy
                .as_ref()
                .is_some_and(|old| old.connectivity == proxy.connectivity),
        )?;
        let edit = |latest: &InstanceRecord| {
            // A disconnect during the test must not be undone.
            if latest.connection_revision() != before.connection_revision() {
                return Err(Refusal::RevisionMismatch {
                    expected: Some(before.revision),
                    found: Some(latest.revision),
                }
                .into());
            }
            Ok(ExternalEdit::Connect(
                Box::new(proxy.clone()),
                self.changes.custody().seal_credential(
                    &*self.changes.control().view(),
                    latest,
                    &stored,
                )?,
            ))
        };
        let (instance, propagation, reached) = self.edit(call, (id, None), edit).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } = propagation;
        Ok(v1::ConnectExternalResponse {
            instance,
            proxy: Some(settings(&proxy)),
            endpoints: reports.into_iter().map(endpoint).collect(),
            effective_everywhere,
            pending_in,
            pending_node_ids,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DisconnectExternal> for ExternalInstances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DisconnectExternalRequest,
    ) -> Result<v1::DisconnectExternalResponse, CallError> {
        let target = (authorized(call, &request.instance_id)?, self.changes.token(call, request)?);
        let (instance, Propagation { effective_everywhere, pending_in, .. }, reached) =
            self.edit(call, target, |_| Ok(ExternalEdit::Disconnect)).await?;
        Ok(v1::DisconnectExternalResponse {
            instance,
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DescribeExternal> for ExternalInstances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DescribeExternalRequest,
    ) -> Result<v1::DescribeExternalResponse, CallError> {
        let instance = self.latest_external(authorized(call, &request.instance_id)?)?;
        let reports = match instance.connected_proxy() {
            Some(_) => {
                self.ports
                    .backends
                    .external
                    .of(&instance)?
                    .check_all("DescribeCustomKeyStores", Call::until(call.deadline()))
                    .await
            }
            None => Vec::new(),
        };
        Ok(v1::DescribeExternalResponse {
            instance: self.shown(&instance),
            proxy: instance.settings.proxy.as_deref().map(settings),
            endpoints: reports.into_iter().map(endpoint).collect(),
            state_index: 0,
        })
    }
}

impl Handle<op::SetXksProxy> for ExternalInstances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetXksProxyRequest,
    ) -> Result<v1::SetXksProxyResponse, CallError> {
        let target = (authorized(call, &request.instance_id)?, self.changes.token(call, request)?);
        call.on_cluster()?;
        let (instance, propagation, reached) =
            self.edit(call, target, |_| Ok(ExternalEdit::Serve(request.enabled))).await?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } = propagation;
        Ok(v1::SetXksProxyResponse {
            instance,
            effective_everywhere,
            pending_in,
            pending_node_ids,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// Whether an instance's keys can be used through this node's XKS proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XksStatus {
    /// They can.
    Active,
    /// This node does not reach the instance's HSM, or its cluster must be migrated.
    Unavailable,
    /// The instance is not enabled, disconnected, expired or being released.
    Disabled,
}

impl Directory<'_> {
    /// Returns `None` unless the XKS proxy is enabled for the instance.
    #[must_use]
    pub fn xks_status(&self, id: InstanceId) -> Option<XksStatus> {
        let instance = self
            .caches
            .records
            .instance(id)
            .ok()?
            .filter(|instance| instance.settings.serves_xks)?;
        let is_expired =
            instance.settings.terms.stops_ms().is_some_and(|at_ms| at_ms <= self.unix_ms());
        Some(
            if is_expired || instance.check_active().is_err() || check_connected(&instance).is_err()
            {
                XksStatus::Disabled
            } else if self.caches.records.cluster_version().ok()?.needs_migration() {
                XksStatus::Unavailable
            } else if instance.kind == InstanceKind::Software
                || self.ports.backends.hardware.serving().contains(&id)
            {
                XksStatus::Active
            } else {
                XksStatus::Unavailable
            },
        )
    }
}
