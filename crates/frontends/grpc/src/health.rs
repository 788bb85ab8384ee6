//! Health per service (`grpc.health.v1`), for load balancers and the client library.
//!
//! A sealed node is alive and can be unsealed; it serves no call that needs a key.

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_check_response};
use tonic_health::server::{HealthReporter, HealthService};
use twinkeep_proto::v1::access_point_service_server::SERVICE_NAME as ACCESS_POINT;
use twinkeep_proto::v1::access_service_server::SERVICE_NAME as ACCESS;
use twinkeep_proto::v1::approval_service_server::SERVICE_NAME as APPROVAL;
use twinkeep_proto::v1::audit_service_server::SERVICE_NAME as AUDIT;
use twinkeep_proto::v1::cluster_service_server::SERVICE_NAME as CLUSTER;
use twinkeep_proto::v1::credential_service_server::SERVICE_NAME as CREDENTIAL;
use twinkeep_proto::v1::crypto_service_server::SERVICE_NAME as CRYPTO;
use twinkeep_proto::v1::data_key_service_server::SERVICE_NAME as DATA_KEY;
use twinkeep_proto::v1::database_service_server::SERVICE_NAME as DATABASE;
use twinkeep_proto::v1::external_service_server::SERVICE_NAME as EXTERNAL;
use twinkeep_proto::v1::hsm_service_server::SERVICE_NAME as HSM;
use twinkeep_proto::v1::instance_service_server::SERVICE_NAME as INSTANCE;
use twinkeep_proto::v1::key_service_server::SERVICE_NAME as KEY;
use twinkeep_proto::v1::login_service_server::SERVICE_NAME as LOGIN;
use twinkeep_proto::v1::network_service_server::SERVICE_NAME as NETWORK;
use twinkeep_proto::v1::policy_service_server::SERVICE_NAME as POLICY;
use twinkeep_proto::v1::secret_service_server::SERVICE_NAME as SECRET;

/// Which calls a node can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// Everything.
    Serving,
    /// Only calls that need no key: status, members, unsealing, reading the audit log.
    Sealed,
    /// As `Sealed`, because the node's disk may be an old copy.
    Unconfirmed,
    /// As `Sealed`, because the cluster must be migrated first.
    Unmigrated,
    /// Nothing: it starts, drains or stops.
    Down,
}

/// The services that a node offers, each with whether it needs a key.
const SERVICES: &[(&str, bool)] = &[
    (ACCESS, true),
    (ACCESS_POINT, true),
    (AUDIT, false),
    (CLUSTER, false),
    (CRYPTO, true),
    (DATA_KEY, true),
    (HSM, true),
    (INSTANCE, true),
    (KEY, true),
    (NETWORK, true),
    (EXTERNAL, true),
    (SECRET, true),
    (DATABASE, true),
    (LOGIN, true),
    (APPROVAL, true),
    (POLICY, true),
    (CREDENTIAL, true),
    // The node as a whole: where callers are sent.
    ("", true),
];

/// The health name that is `SERVING` only while the node serves keys and holds a freshness lease.
/// Clients of keys that fail closed watch it instead of `CryptoService`.
pub const FRESH: &str = "twinkeep.fresh";

/// Reports whether the node serves keys from fresh state.
pub async fn report_fresh(reporter: &HealthReporter, is_fresh: bool) {
    let status = if is_fresh { ServingStatus::Serving } else { ServingStatus::NotServing };
    reporter.set_service_status(FRESH, status).await;
}

/// Reports a node's condition for every service.
pub async fn report(reporter: &HealthReporter, condition: Condition) {
    for (service, needs_key) in SERVICES {
        let serves = match condition {
            Condition::Serving => true,
            Condition::Sealed | Condition::Unconfirmed | Condition::Unmigrated => !needs_key,
            Condition::Down => false,
        };
        let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status(*service, status).await;
    }
}

/// Creates the health service. Its `Watch` streams close when `stop` is cancelled, because a
/// graceful shutdown waits for every open stream.
#[must_use]
pub fn service(stop: CancellationToken) -> (HealthReporter, HealthServer<impl Health>) {
    let reporter = HealthReporter::new();
    let inner = HealthService::from_health_reporter(reporter.clone());
    (reporter, HealthServer::new(StoppableHealth { inner, stop }))
}

struct StoppableHealth {
    inner: HealthService,
    stop: CancellationToken,
}

#[async_trait::async_trait]
impl Health for StoppableHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.inner.check(request).await
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let updates = self.inner.watch(request).await?.into_inner();
        let updates = updates.take_until(self.stop.clone().cancelled_owned());
        // The stop can overtake the node's last report.
        let status = health_check_response::ServingStatus::NotServing.into();
        let last = stream::iter([Ok(HealthCheckResponse { status })]);
        Ok(Response::new(updates.chain(last).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tonic_health::pb::health_check_response::ServingStatus::{NotServing, Serving};

    use super::*;

    #[tokio::test]
    async fn watch_reports_not_serving_and_closes_at_shutdown() {
        let inner = HealthService::from_health_reporter(HealthReporter::new());
        let health = StoppableHealth { inner, stop: CancellationToken::new() };
        let request = Request::new(HealthCheckRequest::default());
        let mut updates = health.watch(request).await.unwrap().into_inner();
        let mut poll = || Some(updates.next().now_or_never()?.map(|item| item.unwrap().status()));
        assert_eq!(poll(), Some(Some(Serving)));
        assert_eq!(poll(), None, "the stream stays open");
        health.stop.cancel();
        assert_eq!(poll(), Some(Some(NotServing)));
        assert_eq!(poll(), Some(None), "the stream is closed");
    }
}
