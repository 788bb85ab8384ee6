//! The audit records of auto-unseal.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use twinkeep_audit::call::{
    Call, Decision, Principal, PrincipalKind, Resource, Resources, Surface,
};
use twinkeep_audit::{Log, Text, Wait};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{InstanceId, NodeId, RequestId};

use crate::node::assembly::Assembly;
use crate::node::random;

const LOG_OPEN_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the record of a successful operation of the node itself.
pub(crate) fn call(
    clock: &dyn Clock,
    operation: &'static str,
    details: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> anyhow::Result<Call> {
    let details = details.into_iter().filter_map(|(kind, name)| {
        Some(Resource::Named { kind: Text::new(kind), name: Text::new(name?) })
    });
    Ok(Call {
        time_unix_ns: clock.unix_ms().saturating_mul(1_000_000),
        request: RequestId::from_bytes(random()?),
        client_trace: None,
        instance: InstanceId::CLUSTER,
        principal: Principal {
            kind: PrincipalKind::Cluster,
            name: Text::new(""),
            credential: None,
        },
        source: None,
        surface: Surface::Internal,
        operation: Text::new(operation),
        resources: Resources::new(details),
        algorithm: None,
        context: None,
        input_bytes: 0,
        output_bytes: 0,
        decision: Decision::Allow,
        outcome: Text::new("OK"),
        backend: None,
        latency_us: 0,
        retries: 0,
        state_age_ms: None,
        count: None,
    })
}

/// Appends a record and waits until it is on disk.
pub(crate) async fn append(log: &Arc<Log>, call: &Call) -> anyhow::Result<()> {
    log.permit()?.append(call)?.wait(Wait::Durable).await?;
    Ok(())
}

/// Records that this node has unsealed itself, as soon as its audit log is open. Like the record of
/// `Unseal`, this is best effort.
pub(super) async fn record_auto_unseal(
    assembly: Arc<Assembly>,
    method: &'static str,
    peer: Option<NodeId>,
) {
    let details = [("method", Some(method.to_owned())), ("peer", peer.map(|id| id.to_string()))];
    let record = async {
        let call = call(&*assembly.clock, "AutoUnseal", details)?;
        loop {
            match assembly.audit.get() {
                Some(log) => return append(log, &call).await,
                None => sleep(LOG_OPEN_INTERVAL).await,
            }
        }
    };
    if let Err(error) = record.await {
        tracing::error!(%error, "cannot write the AutoUnseal audit record");
    }
}
