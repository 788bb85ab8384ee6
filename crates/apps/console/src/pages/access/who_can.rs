//! The callers that have access to a key or secret.

use twinkeep_client::v1::{self, AccessKind, PolicyTarget};
use twinkeep_core::access::Permission as P;

use super::{caller, policies, roles};
use crate::pages::PAGE_SIZE;
use crate::pages::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Action, Block, Card, Cell, Page, Tone, pretty, row};

/// Most callers on the page of a key or secret.
const CARD_SIZE: u32 = 10;

fn source(directory: &Directory, source: &v1::AccessSource) -> Cell {
    match (&source.role, &source.policy) {
        (Some(grant), _) => Cell::Text(format!(
            "{} · {}",
            roles::name(grant.role()),
            roles::scope(directory, grant)
        )),
        (_, Some(policy)) => {
            let number = source.statement_number;
            let title = match policy.name.as_str() {
                "" => t!("access-who-resource-statement", number = number),
                name => t!("access-who-caller-statement", number = number, name = name),
            };
            Cell::Details(title, pretty(&source.statement))
        }
        _ => Cell::from(t!("access-who-cluster-wide")),
    }
}

fn line(directory: &Directory, name: &str, entry: &v1::AccessEntry) -> Vec<Cell> {
    let kind = match entry.kind() {
        AccessKind::Use => t!("access-who-use"),
        AccessKind::Manage => t!("access-who-manage"),
        AccessKind::Grant => t!("access-who-grant"),
        AccessKind::View => t!("access-who-view"),
        AccessKind::Unspecified => t!("access-action"),
    };
    let when = if entry.conditional {
        Cell::badge(Tone::Warn, t!("access-who-conditional"))
    } else {
        Cell::from(t!("access-who-always"))
    };
    let [allow, deny] = [&entry.allowed_by, &entry.limited_by]
        .map(|one| one.as_ref().map_or_else(|| Cell::from(""), |one| source(directory, one)));
    let actions = Cell::Details(kind.to_owned(), entry.actions.join("\n"));
    row![caller::link(name), actions, when, allow, deny]
}

/// Returns the next page that is not empty, and the token after it.
async fn table(
    r: &Request<'_>,
    target: &PolicyTarget,
    page_size: u32,
    page_token: String,
) -> Result<(Block, String)> {
    let mut request = v1::ListResourceAccessRequest {
        key_id: target.key_id.clone(),
        secret_name: target.secret_name.clone(),
        instance_id: target.instance_id.clone(),
        page_size,
        page_token,
        ..Default::default()
    };
    let found = loop {
        let page = r.client.list_resource_access(request.clone()).await?;
        if !page.callers.is_empty() || page.next_page_token.is_empty() {
            break page;
        }
        request.page_token = page.next_page_token;
    };
    let directory = Directory::load(r).await?;
    let headings = [
        t!("caller"),
        t!("access-who-can"),
        t!("access-who-when"),
        t!("access-who-allowed-by"),
        t!("access-who-limited-by"),
    ];
    let rows = found
        .callers
        .iter()
        .flat_map(|one| one.entries.iter().map(|entry| line(&directory, &one.caller, entry)));
    let table = Block::table(&headings, rows).or_empty(t!("access-who-no-more"), "");
    Ok((table, found.next_page_token))
}

/// Shows the first callers of a key or secret.
pub(crate) async fn card(r: &Request<'_>, target: &PolicyTarget, on: On<'_>) -> Card {
    let blocks = async {
        r.require(P::ExplainAccess, on)?;
        let (table, next) = table(r, target, CARD_SIZE, String::new()).await?;
        let mut blocks = vec![table];
        if !next.is_empty() {
            let all = Action::link(t!("access-who-all"), policies::href("callers", target));
            blocks.push(Block::Actions(vec![all]));
        }
        Ok(blocks)
    };
    Card::loaded(t!("access-who"), blocks.await)
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let target = policies::target(&r.query);
    let (table, next) = table(r, &target, PAGE_SIZE, r.query.text("page")).await?;
    let path = if target.key_id.is_empty() { "secrets/callers" } else { "keys/callers" };
    let pager = r.pager(path, &["key", "secret", "instance"], &next);
    let mut page = Page::new(t!("access-who"), t!("access-who-summary"));
    page.parent = Some(policies::back(&target));
    page.cards.push(Card::new("", [table, pager]));
    Ok(page.into())
}
