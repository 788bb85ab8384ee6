//! One node's connection to one instance's proxy: signed requests, deadlines and failover.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{timeout, timeout_at};
use twinkeep_core::clock::Clock;
use twinkeep_core::external::Proxy;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ZoneName;
use twinkeep_crypto::{Call, Error, External, ExternalKind, Failure};
use twinkeep_outbound::{Client, Guard, Limits};
use zeroize::Zeroizing;

use crate::endpoint::{Endpoint, REQUESTS_MAX};
use crate::failure::{self, failure, invalid};
use crate::messages::{self, Health, PlainRequest, RequestMetadata, UNAVAILABLE, printable};
use crate::tls::{self, InvalidSetting};
use crate::{Credential, metrics, sigv4};

/// Largest response body.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// What all connections of a node share.
#[derive(Clone)]
pub struct Node {
    /// Its allow-list.
    pub guard: Arc<Guard>,
    /// Its clock, which dates signatures.
    pub clock: Arc<dyn Clock>,
    /// Its zone, whose endpoint is tried first.
    pub zone: ZoneName,
}

/// The connection to an instance's proxy.
pub struct Store {
    pub(crate) instance: InstanceId,
    proxy: Proxy,
    secret: Zeroizing<String>,
    client: Client,
    clock: Arc<dyn Clock>,
    /// This zone's first.
    endpoints: Vec<Endpoint>,
}

/// The result of one endpoint's health check.
#[derive(Clone, Debug)]
pub struct EndpointReport {
    /// Its zone, in an endpoint service.
    pub zone: Option<ZoneName>,
    /// Its host and port.
    pub address: String,
    /// How long the check took.
    pub latency: Duration,
    /// The vendors and models that it reports, or why it cannot be used.
    pub result: Result<String, External>,
}

impl Store {
    /// Prepares a connection. Sends nothing.
    ///
    /// # Errors
    /// When a certificate or key cannot be used.
    pub fn new(
        node: &Node,
        instance: InstanceId,
        proxy: Proxy,
        credential: Credential,
    ) -> Result<Self, InvalidSetting> {
        let client = Client::new(Some(Arc::clone(&node.guard)), tls::config(&proxy, &credential)?);
        let endpoints = proxy.connectivity.endpoints().into_iter();
        let mut endpoints: Vec<_> = endpoints
            .map(|(zone, address)| {
                Endpoint::new(instance, zone.cloned(), address.clone(), Instant::now())
            })
            .collect();
        endpoints.sort_by_key(|endpoint| endpoint.zone.as_ref() != Some(&node.zone));
        Ok(Self {
            instance,
            proxy,
            secret: credential.secret,
            client,
            clock: Arc::clone(&node.clock),
            endpoints,
        })
    }

    /// Returns why each endpoint with an open breaker is down.
    #[must_use]
    pub fn problems(&self) -> Vec<External> {
        self.endpoints.iter().filter_map(Endpoint::problem).collect()
    }

    /// Tells whether any endpoint takes calls.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.problems().len() < self.endpoints.len()
    }

    /// Starts the health checks that are due. Call it about once a second.
    pub fn start_due_checks(self: &Arc<Self>) {
        for index in (0..self.endpoints.len())
            .filter(|index| self.endpoints[*index].claim_check(Instant::now()))
        {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                this.check(&this.endpoints[index], "KmsHealthCheck", this.patience()).await
            });
        }
    }

    /// Checks all endpoints now. `operation` is what the proxy's log shows.
    pub async fn check_all(&self, operation: &str, call: Call) -> Vec<EndpointReport> {
        let time = self.patience().min(call.remaining().unwrap_or_default());
        let mut reports =
            join_all(self.endpoints.iter().map(|endpoint| self.check(endpoint, operation, time)))
                .await;
        reports.sort_by(|one, other| one.zone.cmp(&other.zone));
        reports
    }

    async fn check(&self, endpoint: &Endpoint, operation: &str, time: Duration) -> EndpointReport {
        let request_metadata =
            metadata(operation, format!("health-{}-{}", self.instance, self.clock.unix_ms()));
        let (began, body) = (Instant::now(), encode(&PlainRequest { request_metadata }));
        let accept = |health: Health| {
            if health.ekm_fleet_details.iter().all(|manager| manager.health_status == UNAVAILABLE) {
                return Err(failure(
                    ExternalKind::Unavailable,
                    format_args!(
                        "proxy {}: no key manager behind it is available",
                        endpoint.address
                    ),
                ));
            }
            Ok(printable(
                &format!(
                    "{} {}, in front of {}",
                    health.xks_proxy_vendor, health.xks_proxy_model, health.ekm_vendor
                ),
                200,
            ))
        };
        let result = self
            .send(endpoint, "health", body, (time, None), accept)
            .await
            .and_then(|(result, _)| result)
            .map_err(|error| match error {
                Error::External(external) => external,
                other => External {
                    kind: ExternalKind::InvalidResponse,
                    message: format!(
                        "proxy {}: its health check failed: {other}",
                        endpoint.address
                    ),
                },
            });
        // A disabled key store or a busy proxy is no reason to keep calls away: each gets the
        // proxy's own response.
        let is_down =
            |external: &&External| failure::of_endpoint(&(*external).clone().into()).is_some();
        endpoint.checked(result.as_ref().err().filter(is_down), Instant::now());
        EndpointReport {
            zone: endpoint.zone.clone(),
            address: endpoint.address.to_string(),
            latency: began.elapsed(),
            result,
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.proxy.timeout_ms.into())
    }

    /// Returns the time for a request that may have to connect first.
    fn patience(&self) -> Duration {
        self.timeout().max(Duration::from_secs(2))
    }

    /// Sends a request to the first endpoint that works, and returns what `accept` makes of the
    /// response.
    pub(crate) async fn call<R: DeserializeOwned, T>(
        &self,
        call: Call,
        path: &str,
        request: &impl Serialize,
        accept: impl Fn(R) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (body, mut failures) = (encode(request), Vec::new());
        for endpoint in &self.endpoints {
            if let Some(problem) = endpoint.problem() {
                failures.push(problem);
                continue;
            }
            let waiting = timeout_at(
                call.deadline().min(Instant::now() + self.timeout()).into(),
                Arc::clone(&endpoint.requests).acquire_owned(),
            );
            let Ok(Ok(permit)) = waiting.await else {
                let message = format!(
                    "this node already has {REQUESTS_MAX} requests open at proxy {}; retry later",
                    endpoint.address
                );
                failures.push(External { kind: ExternalKind::Throttled, message });
                continue;
            };
            let time = call.remaining()?.min(self.timeout());
            let (result, has_responded) =
                self.send(endpoint, path, body.clone(), (time, Some(permit)), &accept).await?;
            let failure = result.as_ref().err().and_then(failure::of_endpoint);
            if time < self.timeout()
                && failure.is_some_and(|failure| failure.kind == ExternalKind::Timeout)
                && call.remaining().is_err()
            {
                // A caller with a short deadline must not open the breaker for the others.
                return Err(Error::DeadlineExceeded);
            }
            match failure {
                // Some proxies report a forged ciphertext or one broken key like this. Their health
                // check decides.
                Some(_) if has_responded => endpoint.check_soon(Instant::now()),
                _ => endpoint.called(failure, Instant::now()),
            }
            match failure {
                Some(failure) => failures.push(failure.clone()),
                None => return result,
            }
        }
        // If any endpoint may recover by itself, the caller should retry.
        Err(failures
            .into_iter()
            .min_by_key(|failure| !failure.kind.is_transient())
            .map_or_else(|| invalid("there is no endpoint"), Error::from))
    }

    /// Returns the result of one request, and whether it came with a response.
    async fn send<R: DeserializeOwned, T>(
        &self,
        endpoint: &Endpoint,
        path: &str,
        body: Bytes,
        (time, permit): (Duration, Option<OwnedSemaphorePermit>),
        accept: impl Fn(R) -> Result<T, Error>,
    ) -> Result<(Result<T, Error>, bool), Error> {
        let (address, began) = (&endpoint.address, Instant::now());
        let request = Request::post(format!("https://{address}{}/{path}", self.proxy.path))
            .header(HOST, address.as_str())
            .header(CONTENT_TYPE, "application/json");
        let unsigned = Failure::Library { operation: "signing a request" };
        let mut request = request.body(body).map_err(|_| unsigned)?;
        sigv4::sign(&mut request, &self.proxy.access_key_id, &self.secret, self.clock.unix_ms())
            .ok_or(unsigned)?;
        // The request outlives its caller's wait, so that a slow handshake still leaves a
        // connection in the pool.
        let (client, limits) = (
            self.client.clone(),
            Limits { time: self.patience(), response_bytes: RESPONSE_BYTES_MAX },
        );
        let exchange = tokio::spawn(async move { (client.send(request, limits).await, permit).0 });
        let response = match timeout(time, exchange).await {
            Ok(joined) => joined.map_err(|_| Failure::WorkerLost)?,
            Err(_) => Err(twinkeep_outbound::Error::Timeout(time)),
        };
        let has_responded = response.is_ok();
        let result = match response {
            Err(error) => Err(failure::of_transport(address, &error)),
            Ok(response) if response.status() == StatusCode::OK => {
                messages::parse(response.body()).map_err(invalid).and_then(accept)
            }
            Ok(response) => Err(failure::of_response(address, &response)),
        };
        metrics::request(result.as_ref().err(), began.elapsed());
        Ok((result, has_responded))
    }
}

fn encode(request: &impl Serialize) -> Bytes {
    Bytes::from_owner(Zeroizing::new(
        serde_json::to_vec(request).expect("messages have only text keys"),
    ))
}

pub(crate) fn metadata(operation: &str, kms_request_id: String) -> RequestMetadata {
    RequestMetadata {
        kms_operation: operation.to_owned(),
        kms_request_id,
        aws_principal_arn: None,
        kms_key_arn: None,
        kms_via_service: None,
        aws_source_vpc: None,
    }
}
