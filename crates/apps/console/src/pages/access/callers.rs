//! The list of callers, and whether a name belongs to one.

use std::collections::BTreeSet;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;
use twinkeep_core::name::CallerName;

use super::{caller, page, roles};
use crate::pages::PAGE_SIZE;
use crate::pages::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Cell, Field, Form, Tone, number, row};

/// Most pages of callers that one search reads before it offers to go on.
const SEARCH_PAGES_MAX: usize = 20;
/// Most names of one policy that are checked for misspellings.
const CHECKED_NAMES_MAX: usize = 20;

/// Lists the callers whose names contain the query's `caller`.
pub(crate) async fn find(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListRoleBindings, On::Cluster)?;
    let (directory, text) = (Directory::load(r).await?, r.query.text("caller").to_lowercase());
    let (mut found, mut page_token) = (Vec::new(), r.query.text("page"));
    for _ in 0..SEARCH_PAGES_MAX {
        let request =
            v1::ListRoleBindingsRequest { page_size: PAGE_SIZE, page_token, ..Default::default() };
        let page = r.client.list_role_bindings(request).await?;
        found.extend(
            page.bindings.into_iter().filter(|one| one.caller.to_lowercase().contains(&text)),
        );
        page_token = page.next_page_token;
        if page_token.is_empty() || found.len() >= PAGE_SIZE as usize {
            break;
        }
    }
    let role = |grant: &v1::Grant| {
        format!("{} · {}", roles::name(grant.role()), roles::scope(&directory, grant))
    };
    let line = |one: &v1::RoleBinding| {
        row![
            caller::link(&one.caller),
            Cell::Chips(one.grants.iter().map(role).collect()),
            number(one.policy_count.into()),
            directory.names(&one.default_instance_ids),
            directory.names(&one.local_instance_ids),
        ]
    };
    let headings = [
        t!("caller"),
        t!("access-roles"),
        t!("access-policies"),
        t!("access-default-instances"),
        t!("access-local-instances"),
    ];
    let table = Block::table(&headings, found.iter().map(line));
    let table = match page_token.is_empty() {
        true => table.or_empty(t!("list-no-match"), t!("access-callers-next")),
        false => table.or_empty(t!("list-unfinished"), t!("list-unfinished-next")),
    };
    Ok(vec![table, r.pager("access", &["caller"], &page_token)])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let callers = Form::filter(r, [Field::text("caller", t!("caller"))]).above(r, find(r).await);
    let defaults = t!("access-set-default-instances");
    let more = Card::bare([Block::Actions(vec![
        // An instance's admin cannot list roles, but can revoke them by name.
        r.action(t!("access-revoke-role"), "access/revoke", P::RevokeRoles, On::Any),
        r.action(defaults, "access/default-instances", P::SetDefaultInstances, On::Cluster),
    ])]);
    let grant = r.action(t!("access-grant-role"), "access/grant", P::GrantRoles, On::Any);
    Ok(page(r, "access", Some(grant), vec![callers, more]))
}

/// Runs a change that gives access to `names`, and warns of those that may be misspelt.
pub(super) async fn warning_of_unknown(
    r: &Request<'_>,
    names: BTreeSet<String>,
    change: impl Future<Output = Result<Reply>>,
) -> Result<Reply> {
    let mut unknown = Vec::new();
    for name in names.iter().take(CHECKED_NAMES_MAX) {
        if r.may(P::ListRoleBindings, On::Cluster)
            && name.parse::<CallerName>().is_ok()
            && matches!(exists(r, name).await, Ok(false))
        {
            unknown.push(format!("`{name}`"));
        }
    }
    let mut reply = change.await?;
    if !unknown.is_empty()
        && let Reply::Done(_, notice) = &mut reply
        && let Block::Note(tone, _, text) = &mut **notice
    {
        *tone = Tone::Warn;
        *text = format!("{text} {}", t!("access-unknown-callers", names = unknown.join(", ")));
    }
    Ok(reply)
}

/// Tells whether a caller has roles, policies or credentials.
pub(crate) async fn exists(r: &Request<'_>, caller: &str) -> Result<bool> {
    Ok(binding(r, caller).await?.is_some() || has_credentials(r, caller).await?)
}

pub(super) async fn binding(r: &Request<'_>, caller: &str) -> Result<Option<v1::RoleBinding>> {
    let request = v1::ListRoleBindingsRequest { caller: caller.to_owned(), ..Default::default() };
    let page = r.client.list_role_bindings(request).await?;
    Ok(page.bindings.into_iter().find(|binding| binding.caller == caller))
}

async fn has_credentials(r: &Request<'_>, caller: &str) -> Result<bool> {
    let request = v1::ListAccessKeysRequest { caller: caller.to_owned(), ..Default::default() };
    if !r.client.list_access_keys(request).await?.access_keys.is_empty() {
        return Ok(true);
    }
    let mut page_token = String::new();
    loop {
        let request = v1::ListCredentialsRequest {
            caller: caller.to_owned(),
            page_token,
            ..Default::default()
        };
        let page = r.client.list_credentials(request).await?;
        if !page.credentials.is_empty() || page.next_page_token.is_empty() {
            return Ok(!page.credentials.is_empty());
        }
        page_token = page.next_page_token;
    }
}
