//! Runs an operation on a request's parameters, or on each item of its `batch_input`.

use std::time::Instant;

use futures::future::{OptionFuture, join_all};
use http::StatusCode;
use serde_json::Value;
use twinkeep_api::GroupedRpc;
use twinkeep_pipeline::limits::{BATCH_PARALLEL, BUSY_RETRY};
use twinkeep_proto::v1::ErrorReason;

use super::key::Key;
use crate::limits::{VAULT_BATCH_ITEMS_MAX, VAULT_BATCH_WAIT_MAX};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::Params;
use crate::vault::reply::{Object, Outcome, Reply};

/// The memory of an item while its batch runs: its parsed parameters, and a usual result.
const ITEM_BYTES: usize = 1 << 10;

/// How a path reports the items of a batch. Vault's paths differ in this.
pub(super) struct Style {
    /// Whether a failed item changes the status.
    pub(super) fails_request: bool,
    /// A member that every result has, and its value if the operation gave none.
    pub(super) always: Option<(&'static str, Value)>,
}

/// The result of an operation on one item.
pub(super) trait Output {
    /// Adds its members to an object.
    fn write(&self, object: &mut Object<'_>);

    /// Tells whether it has the member that [`Style::always`] names.
    fn has(&self, _name: &str) -> bool {
        true
    }

    /// Returns its size, if that can be much larger than its item.
    fn extra_bytes(&self) -> usize {
        0
    }
}

impl Output for Value {
    fn write(&self, object: &mut Object<'_>) {
        self.as_object().into_iter().flatten().for_each(|(name, value)| object.member(name, value));
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn extra_bytes(&self) -> usize {
        self.get("signature").and_then(Self::as_str).map_or(0, str::len)
    }
}

/// Returns the items of a batch, or `None` for a single request.
pub(super) fn items(params: Params<'_>) -> Result<Option<Vec<Params<'_>>>, Error> {
    let Some(input) = params.get("batch_input") else { return Ok(None) };
    let list = input.as_array().filter(|list| (1..=VAULT_BATCH_ITEMS_MAX).contains(&list.len()));
    let items =
        list.and_then(|list| list.iter().map(|item| item.as_object().map(Params)).collect());
    items.map(Some).ok_or_else(|| {
        Error::invalid(format!(
            "batch_input must be a list of 1 to {VAULT_BATCH_ITEMS_MAX} objects"
        ))
    })
}

/// Runs an operation on each item by itself.
pub(super) async fn run<'a, T: Output, F: Future<Output = Result<T, Error>>>(
    call: &Call<'a>,
    style: Style,
    operation: impl Fn(Params<'a>) -> F,
) -> Outcome {
    let Some(items) = items(call.params)? else {
        return Ok(single(&operation(call.params).await?));
    };
    let together = |chunk: Vec<Params<'a>>| {
        let calls: Vec<F> = chunk.into_iter().map(&operation).collect();
        join_all(calls)
    };
    Box::pin(run_batch(call, style, items, &operation, together)).await
}

/// Runs an operation that is one call for each item, so that the calls can form groups. `request`
/// gets the key's id and the item.
pub(super) async fn run_grouped<'a, R: GroupedRpc, T: Output>(
    key: &Key<'a>,
    style: Style,
    request: impl Fn(String, Params<'_>) -> Result<R, Error>,
    output: fn(R::Response) -> T,
) -> Outcome {
    let (call, request) = (key.call, &request);
    let Some(items) = items(call.params)? else {
        return Ok(single(&call_one(key, call.params, request, output).await?));
    };
    let alone = move |item: Params<'a>| call_one(key, item, request, output);
    let together = move |chunk: Vec<Params<'a>>| call_each(key, chunk, request, output);
    Box::pin(run_batch(call, style, items, alone, together)).await
}

async fn call_one<R: GroupedRpc, T>(
    key: &Key<'_>,
    item: Params<'_>,
    request: &impl Fn(String, Params<'_>) -> Result<R, Error>,
    output: fn(R::Response) -> T,
) -> Result<T, Error> {
    let request = request(key.id(), item)?;
    key.fast(request).await.map(output)
}

async fn call_each<R: GroupedRpc, T>(
    key: &Key<'_>,
    items: Vec<Params<'_>>,
    request: &impl Fn(String, Params<'_>) -> Result<R, Error>,
    output: fn(R::Response) -> T,
) -> Vec<Result<T, Error>> {
    let (key_id, mut requests) = (key.id(), Vec::with_capacity(items.len()));
    let checks: Vec<Result<(), Error>> = items
        .into_iter()
        .map(|item| request(key_id.clone(), item).map(|valid| requests.push(valid)))
        .collect();
    let mut responses = key.each(requests).await.into_iter();
    let mut next = || responses.next().expect("each request has a result");
    checks.into_iter().map(|check| check.and_then(|()| next()).map(output)).collect()
}

fn single(output: &impl Output) -> Reply {
    Reply::object(|data| output.write(data))
}

/// `together` does for several items what `operation` does for one.
async fn run_batch<'a, T, F, G>(
    call: &Call<'a>,
    style: Style,
    items: Vec<Params<'a>>,
    operation: impl Fn(Params<'a>) -> F,
    together: impl Fn(Vec<Params<'a>>) -> G,
) -> Outcome
where
    T: Output,
    F: Future<Output = Result<T, Error>>,
    G: Future<Output = Vec<Result<T, Error>>>,
{
    let partial = call.params.status("partial_failure_response_code", StatusCode::BAD_REQUEST)?;
    let account = call.client.peer().account.as_ref();
    let room = account.map(|account| account.expect_response(items.len() * ITEM_BYTES));
    let mut memory = OptionFuture::from(room).await;
    let operations = call.client.operations();
    let (index, started) = (operations.state_index(), Instant::now());
    let mut results = Vec::with_capacity(items.len());
    while results.len() < items.len() {
        // The first item runs alone, so that a denied batch leaves one audit record.
        let count = if results.is_empty() { 1 } else { BATCH_PARALLEL };
        let chunk: Vec<_> = items[results.len()..].iter().copied().take(count).collect();
        let done: Vec<_> = together(chunk).await.into_iter().map(of_item).collect();
        for mut result in done {
            // A client's retry would start again, so a batch above the quota could never finish.
            while let Err(error) = &mut result
                && error.is(ErrorReason::Throttled)
                && !results.is_empty()
            {
                let pause = error.retry_after.unwrap_or_default().max(BUSY_RETRY);
                if started.elapsed() + pause > VAULT_BATCH_WAIT_MAX {
                    error.message += "; send smaller batches";
                    break;
                }
                tokio::time::sleep(pause).await;
                result = of_item(operation(items[results.len()]).await);
            }
            if let (Some(memory), Ok(Ok(output))) = (&mut memory, &result) {
                memory.grow(output.extra_bytes());
            }
            results.push(result?);
        }
        tokio::task::yield_now().await;
    }
    if results.iter().any(may_be_stale) {
        operations.catch_up().await;
        let has_advanced = operations.state_index() > index;
        for (result, item) in results.iter_mut().zip(&items) {
            if has_advanced && may_be_stale(result) {
                *result = of_item(operation(*item).await)?;
                tokio::task::yield_now().await;
            }
        }
    }
    let status = match results.iter().filter(|result| result.is_err()).count() {
        failed if failed == 0 || !style.fails_request => StatusCode::OK,
        failed if failed < items.len() => partial,
        _ => StatusCode::BAD_REQUEST,
    };
    Ok(reply(&style, &items, &results).with_status(status))
}

fn may_be_stale<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(Error::may_be_stale)
}

/// Keeps an error that concerns one item. Any other fails the request, so that clients see a denial
/// or retry.
fn of_item<T>(result: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match result {
        Err(error)
            if error.status != StatusCode::BAD_REQUEST || error.is(ErrorReason::NotFound) =>
        {
            Err(error)
        }
        result => Ok(result),
    }
}

fn reply(style: &Style, items: &[Params<'_>], results: &[Result<impl Output, Error>]) -> Reply {
    Reply::object(|data| {
        data.list("batch_results", results.iter().zip(items), |object, (result, item)| {
            match result {
                Ok(output) => output.write(object),
                Err(error) => object.member("error", &error.message),
            }
            object.member("reference", &item.text("reference").ok().flatten().unwrap_or_default());
            if let Some((name, default)) = &style.always
                && !result.as_ref().is_ok_and(|output| output.has(name))
            {
                object.member(name, default);
            }
        });
    })
}
