//! A token from a login works at every node until its revocation is sent, and at none after that is
//! acknowledged as effective everywhere (docs/guides/logins.md).
//!
//! If a response names nodes that may lack a secret id or a revocation, they get one more lease.
//! After that, such a node may only be unavailable, or report that it relies on a grace period.

use super::lifecycle::LEASE;
use crate::checks::Verdict;
use crate::history::History;
use crate::plan::Node;
use crate::tenant::events::{Propagated, Response, Token, TokenUse};

pub(in crate::checks) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "tokens",
        "a token works at every node until it is revoked",
        "calls with tokens",
    );
    if history.writes.is_empty() {
        return verdict;
    }
    for token in &history.tokens {
        token.uses.iter().for_each(|call| check_use(token, call, &mut verdict));
    }
    for node in Node::DATA {
        if !history.is_aborted()
            && !history.tokens.last().is_some_and(|last| last.worked_and_ended_at(node))
        {
            let what =
                format!("after the faults, {node} did not accept a token and then refuse it");
            verdict.add_violation(history.length(), what);
        }
    }
    verdict
}

fn check_use(token: &Token, call: &TokenUse, verdict: &mut Verdict) {
    let (is_accepted, is_stale) = match call.response {
        Response::Used { is_stale, .. } => (true, is_stale),
        Response::Refused => (false, false),
        _ => return,
    };
    let must_see = |change: &Propagated| match change.is_everywhere {
        true => change.at < call.sent,
        false => change.at + LEASE < call.sent && !is_stale,
    };
    if let Some(revoked) = token.revoked.filter(must_see) {
        verdict.case(!is_accepted, call.sent, || {
            format!(
                "{} accepted a token {} ms after its revocation",
                call.node,
                (call.sent - revoked.at) / 1000
            )
        });
    } else if must_see(&token.created)
        && token.revocation_sent.is_none_or(|sent| call.returned <= sent)
    {
        verdict.case(is_accepted, call.sent, || {
            format!("{} refused a valid token or secret id", call.node)
        });
    }
}
