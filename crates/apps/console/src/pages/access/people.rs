//! The people who have called with a JWT, with their last-seen names and groups.

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::{caller, page};
use crate::pages::PAGE_SIZE;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Cell, Field, Form, date, facts, row};

const LIST: &str = "access/people";
/// Most groups in a row. The caller's page has all.
const GROUPS_SHOWN_MAX: usize = 8;

fn groups(person: &v1::Person, max: usize) -> Cell {
    let mut shown = Vec::from_iter(person.groups.iter().take(max).cloned());
    let more = person.groups.len() - shown.len();
    shown.extend((more > 0).then(|| t!("people-more-groups", count = more)));
    shown.extend(person.has_unknown_groups.then(|| t!("people-unknown-groups").to_owned()));
    Cell::Chips(shown)
}

/// Lists the people that match the query's `search`.
pub(crate) async fn find(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListCredentials, On::Cluster)?;
    let request = v1::ListPeopleRequest {
        search: r.query.text("search"),
        page_size: PAGE_SIZE,
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let found = r.client.list_people(request).await?;
    let line = |one: &v1::Person| {
        row![
            caller::described(&one.caller, "", &one.display_name),
            &one.issuer,
            groups(one, GROUPS_SHOWN_MAX),
            date(one.last_seen_unix_ms),
        ]
    };
    let headings =
        [t!("caller"), t!("operations-issuer"), t!("people-groups"), t!("people-last-seen")];
    let table = Block::table(&headings, found.people.iter().map(line));
    let table = match found.next_page_token.is_empty() {
        true => table.or_empty(t!("list-no-match"), t!("people-next")),
        false => table.or_empty(t!("list-unfinished"), t!("list-unfinished-next")),
    };
    Ok(vec![table, r.pager(LIST, &["search"], &found.next_page_token)])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let filter = Form::filter(r, [Field::text("search", t!("people-search"))]);
    Ok(page(r, LIST, None, vec![filter.above(r, find(r).await)]))
}

/// Describes a caller, if it is a person and the user may list people.
pub(super) async fn card(r: &Request<'_>, name: &str) -> Option<Card> {
    r.require(P::ListCredentials, On::Cluster).ok()?;
    let request = v1::ListPeopleRequest { search: name.to_owned(), ..Default::default() };
    let found = r.client.all_people(request).await.ok()?;
    let person = found.iter().find(|one| one.caller == name)?;
    let facts = facts![
        (t!("people-display-name"), &person.display_name),
        (t!("operations-issuer"), &person.issuer),
        (t!("people-last-seen"), date(person.last_seen_unix_ms)),
        (t!("people-groups"), groups(person, usize::MAX)),
    ];
    Some(Card::new(t!("people-person"), [facts]))
}
