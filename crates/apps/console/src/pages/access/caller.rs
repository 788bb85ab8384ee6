//! One caller: its roles, policies, credentials and recent calls.

use twinkeep_core::access::Permission as P;
use twinkeep_core::name::Grantee;

use super::{access_points, credentials, policies, roles};
use crate::pages::audit;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::view::{Action, Caller, Card, Cell, Page, url};

pub(crate) fn href(name: &str) -> String {
    url("access/caller", &[("caller", name)])
}

/// Links to a caller's page. Audit records also name principals that are not callers.
pub(crate) fn link(name: &str) -> Cell {
    described(name, "", "")
}

/// As [`link`], with an identifier below the name, or a display name that is known already.
pub(crate) fn described(name: &str, id: &str, display_name: &str) -> Cell {
    match (name.parse::<Grantee>(), id) {
        (Ok(_), _) => {
            let (id, display_name) = (id.to_owned(), display_name.to_owned());
            Cell::Callers(vec![Caller { id, display_name, ..of(name) }])
        }
        (Err(_), "") => name.into(),
        (Err(_), id) => Cell::name(name, id, ""),
    }
}

pub(crate) fn links<'a>(names: impl IntoIterator<Item = &'a String>) -> Cell {
    Cell::Callers(names.into_iter().map(|name| of(name)).collect())
}

fn of(name: &str) -> Caller {
    Caller { name: name.to_owned(), href: href(name), ..Caller::default() }
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let name = r.query.text("caller");
    let grantee = name.parse::<Grantee>().map_err(|error| Problem::field("", error.to_string()))?;
    let directory = Directory::load(r).await?;
    let scope = policies::listed_scope(r, &directory);
    let policies_title = match scope.as_str() {
        "" => t!("access-policies").to_owned(),
        id => t!("access-policies-in", instance = directory.name(id)),
    };
    let (roles, policies) = tokio::join!(
        Box::pin(roles::bindings(r, &directory)),
        Box::pin(policies::find(r, &directory, scope)),
    );
    let action =
        |label, path, permission, on| r.action(label, url(path, &[("for", &name)]), permission, on);
    let is_group = grantee.0.is_group();
    let summary = if is_group { t!("access-group-summary") } else { t!("access-caller-summary") };
    let mut page = Page::new(&name, summary);
    page.parent = Some(Action::link(t!("access"), "access"));
    page.actions =
        vec![action(t!("access-check-access"), "access/check", P::ExplainAccess, On::Any)];
    page.cards = vec![
        Card::loaded(t!("access-roles"), roles).with([action(
            t!("access-grant-role"),
            "access/grant",
            P::GrantRoles,
            On::Any,
        )]),
        Card::loaded(&policies_title, policies).with([action(
            t!("access-attach-policy"),
            "access/policy",
            P::PutPolicy,
            On::Any,
        )]),
    ];
    if is_group {
        return Ok(page.into());
    }
    let offboard = t!("offboarding-offboard");
    page.actions.push(action(offboard, "access/offboard", P::OffboardCaller, On::Cluster).danger());
    page.cards.splice(..0, Box::pin(super::people::card(r, &name)).await);
    let (issued, access_keys, client_keys, calls) = tokio::join!(
        Box::pin(credentials::issued(r)),
        Box::pin(credentials::access_keys(r)),
        Box::pin(access_points::client_keys_of(r, &name)),
        Box::pin(audit::recent(r, &directory, &name)),
    );
    page.cards.extend([
        Card::loaded(t!("access-credentials"), issued).with([action(
            t!("access-create-credential"),
            "access/create-credential",
            P::CreateToken,
            On::Cluster,
        )]),
        Card::loaded(t!("access-accesskeys"), access_keys),
    ]);
    page.cards
        .extend(client_keys.transpose().map(|found| Card::loaded(t!("access-client-keys"), found)));
    let all = url("audit", &[("caller", &name), ("range", "24")]);
    page.cards.push(Card::loaded(t!("access-recent-calls"), calls).with([r.action(
        t!("keys-audit-records"),
        all,
        P::SearchAudit,
        On::Any,
    )]));
    Ok(page.into())
}
