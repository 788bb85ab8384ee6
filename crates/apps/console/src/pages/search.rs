//! The search in the top bar. It shows each list that has a match.

use http::StatusCode;
use twinkeep_core::access::Permission as P;

use super::access::{callers, people};
use super::listing::ALL;
use super::{instances, keys, secrets};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Page, Tone, url};

const TEXT_CHARS_MAX: usize = 256;

/// Tells whether a list has rows, further pages or a warning.
fn has_content(block: &Block) -> bool {
    match block {
        Block::Empty(..) => false,
        Block::Actions(links) => !links.is_empty(),
        _ => true,
    }
}

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    let text = r.query.text("q");
    if text.chars().count() > TEXT_CHARS_MAX {
        return Err(Problem::field("q", t!("search-too-long", count = TEXT_CHARS_MAX)));
    }
    let query = [("instance", ALL), ("search", &text), ("name_prefix", &text), ("caller", &text)];
    let r = &r.with_query(&query)?;
    let (instances, keys, secrets, callers, people) = tokio::join!(
        Box::pin(instances::find(r)),
        Box::pin(keys::matches(r)),
        Box::pin(secrets::matches(r)),
        Box::pin(callers::find(r)),
        Box::pin(people::find(r)),
    );
    let mut page = Page::new(t!("search-title", text = text), t!("search-summary"));
    if text.starts_with("req-") {
        let href = url("audit", &[("request_id", &text), ("range", "24")]);
        let link = r.action(t!("keys-audit-records"), href, P::SearchAudit, On::Any);
        page.cards.push(Card::bare([Block::Remedy(Tone::Info, t!("search-request").into(), link)]));
    }
    for (title, found) in [
        (t!("instances"), instances),
        (t!("keys"), keys),
        (t!("secrets"), secrets),
        (t!("access-callers"), callers),
        (t!("people"), people),
    ] {
        let is_shown = match &found {
            Ok(blocks) => blocks.iter().any(has_content),
            // Text that cannot be a name matches nothing.
            Err(problem) if !problem.field.is_empty() => false,
            Err(problem) => {
                ![StatusCode::FORBIDDEN, StatusCode::NOT_FOUND].contains(&problem.status)
            }
        };
        page.cards.extend(is_shown.then(|| Card::loaded(title, found)));
    }
    if page.cards.is_empty() {
        page.cards.push(Card::new("", [Block::empty(t!("list-no-match"), "")]));
    }
    Ok(page.into())
}
