//! Health probes, which test nodes without risking real calls.
//!
//! One task per client probes `CryptoService` with `grpc.health.v1`, over the connections that
//! calls use:
//!
//! - An ejected node is probed when its ejection expires. The result readmits it or extends the
//!   ejection.
//! - Every other node is probed periodically. That keeps connections to the remote zone open, so
//!   that the first hedge needs no handshake. It also finds sealed or stopping nodes before a call
//!   does.
//!
//! | result of a probe                            | the node is                                |
//! |----------------------------------------------|--------------------------------------------|
//! | `SERVING`                                    | healthy                                    |
//! | unknown service, permission denied, busy     | healthy: it responds, and calls learn more |
//! | `NOT_SERVING`, or any other status or error  | ejected                                    |
//! | no connection                                | ejected                                    |
//! | no response within [`PROBE_TIMEOUT`]         | ejected, if healthy after three in a row   |
//! | a certificate is refused                     | ejected for a long time                    |
//!
//! The same task replaces all connections when the client sees a newer incarnation of the cluster
//! ([`crate::fence`]). Nodes of the old incarnation then fail the handshake.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use twinkeep_proto::v1::crypto_service_server::SERVICE_NAME;

use crate::client::Shared;
use crate::error::is_transport_error;
use crate::node::{NextProbe, Node, ProbeResult};
use crate::refusal::Refusal;

/// The timeout of a probe, including connecting.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the task checks the nodes when nothing else wakes it.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Spawns the task that watches for recoveries and, if enabled, probes nodes. It ends with the
/// client.
pub(crate) fn watch(shared: Weak<Shared>, probes: bool) -> AbortHandle {
    tokio::spawn(run(shared, probes)).abort_handle()
}

async fn run(shared: Weak<Shared>, is_probing: bool) {
    let receivers = shared.upgrade().map(|shared| (shared.pool.events(), shared.fence.newest()));
    let Some((mut events, mut newest)) = receivers else { return };
    let mut probes = JoinSet::new();
    let mut incarnation = *newest.borrow();
    loop {
        let Some(next) = shared.upgrade().map(|shared| match is_probing {
            true => start_due_probes(&shared, &mut probes),
            false => Instant::now() + CHECK_EVERY,
        }) else {
            return;
        };
        tokio::select! {
            () = sleep_until(next) => {}
            Some(_) = probes.join_next(), if !probes.is_empty() => {}
            Ok(()) = events.changed() => {}
            Ok(()) = newest.changed() => {
                let seen = *newest.borrow_and_update();
                let Some(shared) = shared.upgrade() else { return };
                // The first incarnation seen makes no connection outdated.
                if std::mem::replace(&mut incarnation, seen) != 0 {
                    tracing::warn!(
                        incarnation = seen,
                        "the cluster was recovered; reopening all connections"
                    );
                    shared.pool.redial();
                    // A recovery ends all tokens, which an idle client would not notice.
                    shared.credentials.session.iter().for_each(|session| session.hurry());
                }
            }
        }
    }
}

/// Starts the probes that are due, and returns when to check again.
fn start_due_probes(shared: &Shared, probes: &mut JoinSet<()>) -> Instant {
    let now = Instant::now();
    let mut next = now + CHECK_EVERY;
    for node in shared.pool.nodes() {
        match node.next_probe(now) {
            NextProbe::Now => drop(probes.spawn(probe(node))),
            NextProbe::At(at) => next = next.min(at),
            NextProbe::InFlight => {}
        }
    }
    next
}

async fn probe(node: Arc<Node>) {
    let request = HealthCheckRequest { service: SERVICE_NAME.to_owned() };
    let mut client = HealthClient::new(node.channel());
    let response = timeout(PROBE_TIMEOUT, client.check(request)).await;
    let found = match response {
        Ok(Ok(response)) if response.get_ref().status() == ServingStatus::Serving => {
            ProbeResult::Serving
        }
        Ok(Ok(_)) => ProbeResult::NotServing,
        Err(_) => ProbeResult::TimedOut,
        Ok(Err(status)) => classify(&node.address, &status),
    };
    tracing::trace!(node.address, ?found, "probed");
    node.probed(found);
}

fn classify(address: &str, status: &Status) -> ProbeResult {
    if Refusal::of(address, status).is_some() {
        return ProbeResult::Refused;
    }
    if is_transport_error(status) {
        return ProbeResult::NotServing;
    }
    match status.code() {
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Unauthenticated => ProbeResult::Serving,
        Code::Cancelled
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss => ProbeResult::NotServing,
    }
}
