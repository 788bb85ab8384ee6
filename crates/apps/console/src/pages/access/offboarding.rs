//! Offboarding and reinstating people.

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::{caller, page};
use crate::pages::PAGE_SIZE;
use crate::problem::Result;
use crate::request::{On, Reply, Request, done, revoked};
use crate::view::{Action, Block, Card, Cell, Field, Form, Page, Tone, row, time, url};

pub(super) const LIST: &str = "access/offboarded";

async fn listed(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListOffboardings, On::Cluster)?;
    let (page_size, page_token) = (PAGE_SIZE, r.query.text("page"));
    let request = v1::ListOffboardingsRequest { page_size, page_token, min_state_index: 0 };
    let found = r.client.list_offboardings(request).await?;
    let line = |one: &v1::Offboarding| {
        let v1::Leaver { caller: name, issuer, subject } = one.who.clone().unwrap_or_default();
        let query = [("for", &*name), ("issuer", &issuer), ("subject", &subject)];
        let href = url("access/reinstate", &query);
        row![
            match name.as_str() {
                "" => Cell::from(format!("{subject} ({issuer})")),
                name => caller::link(name),
            },
            time(one.offboarded_unix_ms),
            caller::link(&one.offboarded_by),
            Cell::Actions(vec![r.action(
                t!("offboarding-reinstate"),
                href,
                P::ReinstateCaller,
                On::Cluster
            )])
        ]
    };
    let headings = [t!("caller"), t!("offboarding-when"), t!("offboarding-by"), t!("actions")];
    Ok(vec![
        Block::table(&headings, found.offboardings.iter().map(line))
            .or_empty(t!("offboarding-none"), t!("offboarding-none-next")),
        r.pager(LIST, &[], &found.next_page_token),
    ])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let action =
        r.action(t!("offboarding-offboard"), "access/offboard", P::OffboardCaller, On::Cluster);
    Ok(page(r, LIST, Some(action), vec![Card::loaded("", listed(r).await)]))
}

fn outcome(response: &v1::OffboardCallerResponse, back: Action) -> Result<Reply> {
    let (is_everywhere, pending) = (response.effective_everywhere, &response.pending_in);
    let notice = revoked(LIST, t!("offboarding-done"), is_everywhere, pending)?;
    // A subject may have issued credentials under a name that nobody knows.
    let who = response.offboarding.as_ref().and_then(|it| it.who.as_ref());
    let has_list = who.is_some_and(|who| !who.caller.is_empty()) || response.issued_total > 0;
    let note = match notice {
        Reply::Done(_, note) if has_list => note,
        other => return Ok(other),
    };
    let line = |one: &v1::IssuedCredential| {
        let state = match one.revoked {
            true => Cell::badge(Tone::Info, t!("offboarding-revoked")),
            false => Cell::badge(Tone::Warn, t!("offboarding-valid")),
        };
        row![Cell::name(&one.caller, &one.id, &caller::href(&one.caller)), &one.kind, state]
    };
    let table =
        Block::table(&[t!("caller"), t!("type"), t!("status")], response.issued.iter().map(line))
            .or_empty(t!("offboarding-issued-none"), t!("offboarding-issued-none-next"));
    let title = t!("offboarding-issued", count = response.issued_total.to_string());
    let cards = vec![Card::new(&title, [*note, table])];
    let page = Page::new(t!("offboarding-offboard"), t!("offboarding-issued-summary"));
    Ok(Page { cards, parent: Some(back), ..page }.into())
}

pub(crate) async fn offboard(r: &Request<'_>) -> Result<Reply> {
    let back = Action::link(t!("offboarding-list"), LIST);
    let form = Form::new(t!("offboarding-offboard"), t!("offboarding-summary"), &back).with([
        Field::text("caller", t!("caller")).value(r.query.text("for")),
        Field::text("issuer", t!("offboarding-issuer")).hint(t!("offboarding-subject-hint")),
        Field::text("subject", t!("offboarding-subject")),
        Field::check("revoke_issued", t!("offboarding-revoke-issued"), false),
        Field::check("unknown", t!("offboarding-unknown"), false),
    ]);
    let action = async {
        let [caller, issuer, subject] = ["caller", "issuer", "subject"].map(|it| r.form.text(it));
        let request = v1::OffboardCallerRequest {
            who: Some(v1::Leaver { caller, issuer, subject }),
            revoke_issued: r.form.has("revoke_issued"),
            unknown: r.form.has("unknown"),
            min_state_index: 0,
        };
        outcome(&r.client.offboard_caller(request).await?, back)
    };
    form.run(r, action).await
}

pub(crate) async fn reinstate(r: &Request<'_>) -> Result<Reply> {
    let [caller, issuer, subject] = ["for", "issuer", "subject"].map(|it| r.query.text(it));
    let back = Action::link(t!("offboarding-list"), LIST);
    let form = Form::new(t!("offboarding-reinstate"), t!("offboarding-reinstate-summary"), &back)
        .confirm(if caller.is_empty() { &subject } else { &caller });
    let action = async {
        let who = Some(v1::Leaver { caller, issuer, subject });
        r.client.reinstate_caller(v1::ReinstateCallerRequest { who, min_state_index: 0 }).await?;
        done(LIST, t!("offboarding-reinstated"))
    };
    form.run(r, action).await
}
