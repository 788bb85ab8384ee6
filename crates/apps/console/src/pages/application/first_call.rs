//! Watches the audit log for an application's first call.

use std::time::Duration;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;
use twinkeep_core::name::CallerName;

use super::{EXAMPLES, QUERY, refusal, role_offer};
use crate::pages::{NODE_TIME_MAX, audit};
use crate::problem::Result;
use crate::request::{On, Request};
use crate::view::{Action, Block, Card, Cell, Tone, facts, now_ms, time};

/// Each refresh makes every node read this much of its log, so a forgotten tab must stop.
const WATCH_MS: u64 = 5 * 60_000;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the card, and whether the page should keep refreshing.
pub(super) async fn card(
    r: &Request<'_>,
    described: &v1::DescribeInstanceResponse,
    key: &v1::Key,
    caller: &CallerName,
) -> (Card, bool) {
    let (title, instance_id) = (t!("connect-first-call"), key.instance_id.as_str());
    if !r.may(P::SearchAudit, On::Instance(instance_id)) {
        let offer = role_offer(r, instance_id, P::SearchAudit, t!("connect-needs-auditor"));
        return (Card::new(title, [offer]), false);
    }
    let since_unix_ms: u64 =
        r.query.raw("since").parse().unwrap_or(now_ms().saturating_sub(WATCH_MS));
    let until_unix_ms = since_unix_ms.saturating_add(WATCH_MS);
    let request = v1::SearchAuditRequest {
        instance_id: instance_id.to_owned(),
        caller: caller.to_string(),
        since_unix_ms,
        until_unix_ms,
        ..Default::default()
    };
    let mut call = None;
    let searched = tokio::time::timeout(SEARCH_TIME_MAX, search(r, request, &mut call)).await;
    let has_succeeded = call.as_ref().is_some_and(|call| call.outcome == "OK");
    let is_waiting = !has_succeeded && now_ms() < until_unix_ms;
    let mut blocks = vec![match searched {
        _ if has_succeeded => {
            Block::note(Tone::Good, t!("connect-arrived", caller = caller.to_string()))
        }
        _ if let Some(call) = &call => Box::pin(refusal::explain(r, described, key, call)).await,
        Ok(Err(problem)) => Block::from(&problem),
        Ok(Ok(false)) | Err(_) => Block::note(Tone::Warn, t!("connect-search-incomplete")),
        Ok(Ok(true)) if is_waiting => {
            Block::note(Tone::Info, t!("connect-waiting", caller = caller.to_string()))
        }
        Ok(Ok(true)) => Block::note(Tone::Warn, t!("connect-no-call", time = time(until_unix_ms))),
    }];
    blocks.extend(call.map(details));
    let again = (!has_succeeded && !is_waiting)
        .then(|| Action::link(t!("connect-watch-again"), watch_from(r, now_ms())));
    (Card::new(title, blocks).with(again), is_waiting)
}

/// Returns the link to this page that watches for calls from a time on.
pub(super) fn watch_from(r: &Request<'_>, unix_ms: u64) -> String {
    let kept: Vec<_> = QUERY.into_iter().filter(|name| *name != "since").collect();
    r.link(EXAMPLES, &kept, &[("since", &unix_ms.to_string())])
}

/// Sets `call` to the first successful call, or else the last failed one. Tells whether every node
/// responded.
async fn search(
    r: &Request<'_>,
    request: v1::SearchAuditRequest,
    call: &mut Option<v1::AuditRecord>,
) -> Result<bool> {
    let _permit = audit::SEARCHES.acquire().await;
    let client = r.client.with_deadline(NODE_TIME_MAX);
    let mut search = client.search_audit_everywhere(request).await?;
    while let Some(group) = search.next().await {
        // A caller that is reused may already be calling with another credential.
        let is_new =
            group.record.resources.iter().any(|name| name.ends_with(r.query.raw("credential")));
        // Metadata can be read from networks that may not use the key.
        if is_new && !audit::is_routine(&group.record) && call.insert(group.record).outcome == "OK"
        {
            break;
        }
    }
    Ok(search.nodes().all(|node| node.error.is_none()))
}

fn details(call: v1::AuditRecord) -> Block {
    let record: serde_json::Value = call.json.parse().unwrap_or_default();
    facts![
        (t!("operations-time"), time(call.time_unix_ns / 1_000_000)),
        (t!("connect-operation"), call.operation.rsplit('/').next().unwrap_or_default()),
        (t!("connect-outcome"), &call.outcome),
        (t!("connect-source"), record["source"].as_str().unwrap_or_default()),
        (t!("connect-request-id"), Cell::Id(call.request_id.clone())),
    ]
}
