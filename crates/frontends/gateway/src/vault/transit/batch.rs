//! Runs an operation on a request's parameters, or on each item of its `batch_input`.

use std::time::Instant;

use futures::future::join_all;
use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use twinkeep_pipeline::limits::{BATCH_PARALLEL, BUSY_RETRY};
use twinkeep_proto::v1::ErrorReason;

use crate::limits::{VAULT_BATCH_ITEMS_MAX, VAULT_BATCH_WAIT_MAX};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::{Params, wipe};
use crate::vault::reply::{Outcome, Reply};

/// How a path reports the items of a batch. Vault's paths differ in this.
pub(super) struct Style {
    /// Whether a failed item changes the status.
    pub(super) fails_request: bool,
    /// A member that every result has, and its value if the operation gave none.
    pub(super) always: Option<(&'static str, Value)>,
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

pub(super) async fn run<'a, T: Serialize, F: Future<Output = Result<T, Error>>>(
    call: &Call<'a>,
    style: Style,
    operation: impl Fn(Params<'a>) -> F,
) -> Outcome {
    let Some(items) = items(call.params)? else {
        return Ok(Reply::data(&operation(call.params).await?));
    };
    let partial = call.params.status("partial_failure_response_code", StatusCode::BAD_REQUEST)?;
    let operations = call.client.operations();
    let (index, started) = (operations.state_index(), Instant::now());
    let mut results = Vec::with_capacity(items.len());
    while results.len() < items.len() {
        // The first item runs alone, so that a denied batch leaves one audit record.
        let count = if results.is_empty() { 1 } else { BATCH_PARALLEL };
        let chunk: Vec<_> =
            items[results.len()..].iter().copied().take(count).map(&operation).collect();
        let done: Vec<_> = join_all(chunk).await.into_iter().map(of_item).collect();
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
    Ok(reply(&style, &items, results).with_status(status))
}

fn may_be_stale(result: &Result<Value, Error>) -> bool {
    result.as_ref().is_err_and(Error::may_be_stale)
}

/// Keeps an error that concerns one item. Any other fails the request, so that clients see a denial
/// or retry.
fn of_item(result: Result<impl Serialize, Error>) -> Result<Result<Value, Error>, Error> {
    match result {
        Ok(data) => Ok(Ok(serde_json::json!(data))),
        Err(error)
            if error.status != StatusCode::BAD_REQUEST || error.is(ErrorReason::NotFound) =>
        {
            Err(error)
        }
        Err(error) => Ok(Err(error)),
    }
}

fn reply(style: &Style, items: &[Params<'_>], results: Vec<Result<Value, Error>>) -> Reply {
    let shown = results.into_iter().zip(items).map(|(result, item)| {
        let mut data = result.unwrap_or_else(|error| serde_json::json!({ "error": error.message }));
        data["reference"] = item.text("reference").ok().flatten().unwrap_or_default().into();
        if let Some((name, default)) = &style.always
            && data.get(name).is_none()
        {
            data[name] = default.clone();
        }
        data
    });
    let mut data = Value::from_iter([("batch_results", Value::Array(shown.collect()))]);
    let reply = Reply::data(&data);
    wipe(&mut data);
    reply
}
