//! SearchAudit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use tokio::task::spawn_blocking;
use twinkeep_audit::{Filter, Log, Tail, TailError};
use twinkeep_core::access::{Resource, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::{InstanceRef, KeyRef};
use twinkeep_pipeline::{AdmittedCall, HandleStream, ResponseStream, operation as op};
use twinkeep_proto::v1;

use super::{AuditLog, shown};

/// How long one search scans before it yields to other scans.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// A response takes no further record once it has this much JSON.
const RESPONSE_BYTES: usize = 256 << 10;
const WORD_BYTES_MAX: usize = 64;

/// Returns the instances that a call sees if it does not see the whole cluster.
fn granted_instances(call: &AdmittedCall) -> Vec<InstanceId> {
    let granted = call.binding().grants.iter().filter_map(|grant| match grant.scope {
        Scope::Instance(id) => Some(id),
        Scope::Cluster | Scope::Key(_) => None,
    });
    let candidates: BTreeSet<_> = granted.chain(call.endpoint_instance()).collect();
    candidates.into_iter().filter(|id| call.sees(Resource::Instance(*id))).collect()
}

/// Returns the request's filter, narrowed to what the caller may see.
fn filter(call: &AdmittedCall, request: &v1::SearchAuditRequest) -> Result<Filter, CallError> {
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    check("operation", request.operation.len(), WORD_BYTES_MAX, "give one operation's name")?;
    check("outcome", request.outcome.len(), WORD_BYTES_MAX, "give one outcome's name")?;
    given(&request.caller).map(|name| field::parse::<CallerName>("caller", &name)).transpose()?;
    let time = Filter::between(request.since_unix_ms, request.until_unix_ms);
    if time.is_empty() {
        return Err(Invalid::Text {
            field: "until_unix_ms",
            problem: "it must be later than the start".to_owned(),
        }
        .into());
    }
    let mut instances = match given(&request.instance_id) {
        Some(named) => Some(vec![
            call.on_instance(field::parse::<InstanceRef>("instance_id", &named)?)?.resource().id,
        ]),
        None if call.sees(Resource::Cluster) => None,
        None => Some(granted_instances(call)),
    };
    let sees_nothing = instances.as_ref().is_some_and(Vec::is_empty);
    let is_granted_alone = |id| {
        let is_alone = |instance| {
            call.sees(Resource::Key(instance, id)) && !call.sees(Resource::Instance(instance))
        };
        call.records().key(id).map(|key| key.is_some_and(|key| is_alone(key.instance)))
    };
    let key = match given(&request.key_id).map(|key| field::key("key_id", &key)).transpose()? {
        None if sees_nothing => {
            return Err(CallError::Denied(twinkeep_core::access::Permission::SearchAudit));
        }
        None => None,
        // It need not exist: calls that named a wrong key have records too.
        Some(KeyRef::Id(id)) if !sees_nothing && !is_granted_alone(id)? => Some(id),
        Some(named) => {
            let key = call.on_key(named)?;
            if instances.as_ref().is_some_and(|_| request.instance_id.is_empty()) {
                instances = Some(vec![key.resource().instance]);
            }
            Some(key.resource().id)
        }
    };
    Ok(Filter {
        instances,
        key,
        secret: field::optional("secret_name", &request.secret_name)?,
        request: field::optional("request_id", &request.request_id)?,
        caller: given(&request.caller),
        operation: given(&request.operation),
        outcome: given(&request.outcome),
        time,
    })
}

/// Returns the time of the log's first record if earlier ones were deleted, or 0.
fn retained_since_ms(log: &Log) -> Result<u64, TailError> {
    let first = log.tail(1).read(1)?.pop().filter(|first| first.stamp.sequence > 1);
    Ok(first.map_or(0, |first| first.entry.time_unix_ns() / 1_000_000))
}

struct Scan {
    tail: Tail,
    filter: Filter,
    /// The newest record when the search began.
    until: u64,
}

impl Scan {
    fn is_done(&self) -> bool {
        self.tail.next_sequence() > self.until
    }

    fn next(&mut self) -> Result<Vec<v1::AuditRecord>, TailError> {
        let (began, mut records, mut bytes) = (Instant::now(), Vec::new(), 0);
        while !self.is_done() && bytes < RESPONSE_BYTES && began.elapsed() < TIME_SLICE {
            for record in self.tail.search(&self.filter, self.until)?.iter().map(shown) {
                bytes += record.json.len();
                records.push(record);
            }
        }
        Ok(records)
    }
}

impl HandleStream<op::SearchAudit> for AuditLog {
    async fn open(
        &self,
        call: &AdmittedCall,
        request: &v1::SearchAuditRequest,
    ) -> Result<ResponseStream<op::SearchAudit>, CallError> {
        let filter = filter(call, request)?;
        let permit = self.searches.take(call.account())?;
        let log = Arc::clone(&self.ports.audit);
        // Calls that have returned may not be synced yet, and a search right after them must find
        // them.
        let until = log.queued_sequence();
        drop(
            tokio::time::timeout_at(
                call.wait_deadline(Duration::from_secs(1)).into(),
                log.tail(until).ready(),
            )
            .await,
        );
        let scan = Scan { tail: log.tail(1), filter, until: until.min(log.status().head.sequence) };
        let retained_since_unix_ms = spawn_blocking(move || retained_since_ms(&log))
            .await
            .expect("reading the log does not panic")?;
        let state_index = self.ports.control.applied_index();
        let response =
            move |records| v1::SearchAuditResponse { records, retained_since_unix_ms, state_index };
        let matches = stream::try_unfold(
            (scan, call.scan_account()?, permit),
            move |(mut scan, account, permit)| async move {
                while !scan.is_done() {
                    let step = move || (scan.next(), scan);
                    let records;
                    (records, scan) = match &account {
                        Some(account) => account.step(step).await,
                        None => spawn_blocking(step).await.expect("reading the log does not panic"),
                    };
                    let records = records?;
                    if !records.is_empty() {
                        return Ok(Some((response(records), (scan, account, permit))));
                    }
                }
                Ok(None)
            },
        );
        Ok(Box::pin(stream::iter([Ok(response(Vec::new()))]).chain(matches)))
    }
}
